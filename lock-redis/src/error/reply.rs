//! The error replies of Redis 6.0 to 8.8, of Valkey up to 9.1, and of Envoy's Redis proxy.

use lock_core::cli::NO_DANGER;
use lock_core::{Advice, Error, ErrorKind, Remedy};
use redis::RedisError;

/// The code with which `reentrant/acquire.lua` refuses a hash that has no known format of a lock.
pub(crate) const UNKNOWN_HASH: &str = "UNKNOWNHASH";

pub(super) const REPLICA_ADVICE: &str = "it is a replica, so connect to the master, and if a redis:// URL leads to \
                                         servers under Sentinel, connect through the sentinels (redis-sentinel:// for \
                                         lock-any and hasp)";

/// The kind and the advice for an error reply, by its first word.
pub(super) fn diagnose_code(code: &str, detail: &str) -> (ErrorKind, Advice) {
    const REPLICA: (ErrorKind, &str) = (ErrorKind::Unavailable, REPLICA_ADVICE);
    const RECONFIGURED: (ErrorKind, &str) =
        (ErrorKind::Unavailable, "the cluster is down or being reconfigured, so try again");
    /// How a cluster refuses a command inside a script.
    const NOT_SERVED: [&str; 5] =
        ["non local key", "slot being trimmed", "slot not served", "the cluster is down", "rehashing of the slot"];

    let about = |kind, remedy, text| (kind, Advice::about(remedy, text));
    let (kind, text) = match code {
        "LOADING" => (ErrorKind::Unavailable, "it is still loading its data, so try again later"),
        "READONLY" | "REDIRECT" | "UNBLOCKED" => REPLICA,
        "ERR" if detail.contains("cannot be used with replica") => REPLICA,
        "MASTERDOWN" => (ErrorKind::Unavailable, "it is a replica without its master, so connect to the master"),
        "BUSY" | "UNKILLABLE" => (ErrorKind::Unavailable, "a long script blocks it, see SCRIPT KILL"),
        "TRYAGAIN" | "CLUSTERDOWN" => RECONFIGURED,
        "ERR" if NOT_SERVED.iter().any(|words| detail.contains(words)) => RECONFIGURED,
        "NOREPLICAS" => (ErrorKind::Unavailable, "too few replicas are connected to it, see min-replicas-to-write"),
        "ERR" if detail.contains("max number of clients") => {
            (ErrorKind::Unavailable, "it accepts no more connections, so raise maxclients or use fewer connections")
        }
        _ if is_proxy_outage(code, detail) => (
            ErrorKind::Unavailable,
            "check that the server behind the proxy is up, and answers within the proxy's timeout",
        ),
        "DENIED" => (
            ErrorKind::Rejected,
            "it accepts only clients on its own machine, so give it a password, or set protected-mode no",
        ),
        "ERR"
            if ["DB index is out of range", "SELECT is not allowed", "to access database"]
                .iter()
                .any(|words| detail.contains(words)) =>
        {
            (ErrorKind::Rejected, "check the number of the database in the URL, and the user's permission for it")
        }
        "OOM" => (
            ErrorKind::Rejected,
            "its memory is full, so raise maxmemory or free memory, and if you use many names, shorten the retention \
             of their fencing tokens (?retention=1h for lock-any and hasp)",
        ),
        "MISCONF" => (ErrorKind::Rejected, "it cannot save to its disk and refuses writes, see its log"),
        "NOPERM" => (ErrorKind::Rejected, "grant the user the missing permission (docs/stores/redis.md#permissions)"),
        "NOAUTH" | "WRONGPASS" => return about(ErrorKind::Rejected, Remedy::Login, "check user and password"),
        "WRONGTYPE" | UNKNOWN_HASH => (
            ErrorKind::Rejected,
            "the key holds data of another program, so use another name or prefix, or delete that key",
        ),
        "MOVED" | "ASK" | "CROSSSLOT" => {
            let text = "it is a node of a Redis Cluster, so use {`Connection::connect_cluster`, or with lock-any \
                        }redis-cluster://HOST,HOST";
            return about(ErrorKind::Unsupported, Remedy::Code, text);
        }
        "ERR" if is_unknown_command(detail) && detail.contains("SENTINEL") => (
            ErrorKind::Unsupported,
            "it is no sentinel, so name the addresses of the sentinels, usually with port 26379",
        ),
        "ERR" if is_unknown_command(detail) => (
            ErrorKind::Unsupported,
            "the server or a proxy in front of it lacks this command, so use one that has it, or if it is a sentinel, \
             connect through it (redis-sentinel:// for lock-any and hasp)",
        ),
        // Redis 6.0 refuses `ZADD GT`. This happens only if the user may not read the version.
        "ERR" if detail.starts_with("Error running script") && detail.contains("syntax error") => {
            (ErrorKind::Unsupported, "shared locks and semaphores need Redis 6.2 or newer, so upgrade it")
        }
        "ERR" if detail.contains("cluster support disabled") => {
            let text = "it is not a node of a Redis Cluster, so use {`Connection::connect` with }redis://HOST";
            return about(ErrorKind::Unsupported, Remedy::Code, text);
        }
        _ => (ErrorKind::Backend, "this reply is unexpected, so look it up, or report it as a bug"),
    };
    (kind, text.into())
}

/// Whether Envoy says that it has no server, or has got no answer from it.
fn is_proxy_outage(code: &str, detail: &str) -> bool {
    // If SELECT fails during a login, the redis crate replaces the first word with `ERR`.
    matches!((code, detail), ("upstream", _) | ("ERR", "failure") | ("no" | "ERR", "upstream host"))
}

/// Whether `error` is such a reply.
pub(super) fn is_from_proxy(error: &RedisError) -> bool {
    server_code(error).is_some_and(|code| is_proxy_outage(code, error.detail().unwrap_or_default()))
}

/// Whether a proxy has failed to reach the server for one request. Its other shards may work.
pub(crate) fn blames_shard(error: &Error) -> bool {
    std::error::Error::source(error).and_then(|source| source.downcast_ref::<RedisError>()).is_some_and(is_from_proxy)
}

/// Whether the request may be applied although it got this error reply. Envoy sends `upstream failure` if its timeout
/// is over or its connection has ended, so the server may even apply the request later.
pub(super) fn may_be_applied(code: &str) -> bool {
    code == "upstream"
}

/// Whether the cause of a refusal lies in this server, so that another server might accept the request. That is every
/// cause except the user's permissions, and the command, script or key of the request.
pub(crate) fn blames_server(error: &RedisError) -> bool {
    match server_code(error) {
        None
        | Some("NOPERM" | "NOSCRIPT" | "WRONGTYPE" | UNKNOWN_HASH | "MOVED" | "ASK" | "TRYAGAIN" | "CROSSSLOT") => {
            false
        }
        Some(_) => !error.detail().is_some_and(is_unknown_command),
    }
}

/// Whether real locks may work although the test lock failed: later, or with another name.
pub(crate) fn is_acceptable(error: &Error, is_prefixed: bool) -> bool {
    let refusal = std::error::Error::source(error).and_then(|source| source.downcast_ref::<RedisError>());
    let is_forbidden_key = |error: &RedisError| error.detail().is_some_and(is_about_key);
    match refusal.and_then(server_code) {
        Some("OOM" | "MISCONF" | "NOREPLICAS") => true,
        // The user may still have permissions for the keys of real locks.
        Some("NOPERM") if !is_prefixed && refusal.is_some_and(is_forbidden_key) => {
            tracing::warn!(
                name: NO_DANGER,
                "the user's permissions were not tested, because they do not include the test key; grant ~hasp-probe-*"
            );
            true
        }
        // On a slow machine the test lock may expire before its renewal.
        _ => error.kind() == ErrorKind::Lost,
    }
}

/// Whether the text says that the user has no permission for a key or a channel. It covers the wording of every Redis
/// version. The text may begin with the user's name.
pub(crate) fn is_about_key(message: &str) -> bool {
    ["to access ", "can't access "].iter().any(|words| message.contains(words))
}

/// Whether the server refused a command inside a script, and not the script itself.
pub(crate) fn is_in_script(message: &str) -> bool {
    ["executing the script", "in script", "from script", "from Lua script"].iter().any(|words| message.contains(words))
}

/// Whether the text says that a command is unknown, in the wording of Redis, of its scripts, or of proxies.
pub(super) fn is_unknown_command(message: &str) -> bool {
    ["nknown command", "nknown subcommand", "nknown Redis command", "nsupported command"]
        .iter()
        .any(|words| message.contains(words))
}

/// The first word of an error reply. If a command inside a script failed, Redis 6.2 wraps its error in an `ERR`, and
/// this is the first word of the inner error.
pub(crate) fn server_code(error: &RedisError) -> Option<&str> {
    // Since redis 1.8.4 a refused AUTH has a code too, but it does not answer one of our requests.
    if error.kind() == redis::ErrorKind::AuthenticationFailed {
        // A server at `maxclients` or in protected mode refuses the first command, whatever the password is.
        let code = error.code()?;
        let detail = error.detail().unwrap_or_default();
        return (code == "DENIED" || diagnose_code(code, detail).0 == ErrorKind::Unavailable).then_some(code);
    }
    // The refusal of EXEC quotes its reason.
    if let Some(reason) = error.detail().and_then(|message| message.strip_prefix("Transaction discarded because of: "))
    {
        return reason.split(' ').next();
    }
    // In Redis 6.2, an error that a script returns from `redis.pcall` begins with the line number.
    let has_line = error.code() == Some("@user_script:");
    let code = if has_line { "ERR" } else { error.code()? };
    let Some(detail) = error.detail().filter(|_| code == "ERR") else { return Some(code) };
    // The user has no permission for a command inside the script: the wording up to Redis 7.0, and from 7.2 on.
    if detail.contains("The user executing the script can't") || detail.contains("ACL failure in script") {
        return Some("NOPERM");
    }
    if !has_line && !detail.starts_with("Error running script") {
        return Some(code);
    }
    let mut words = detail.split_ascii_whitespace().map(|word| word.trim_start_matches('-'));
    Some(words.find(|word| word.len() > 2 && word.bytes().all(|byte| byte.is_ascii_uppercase())).unwrap_or(code))
}
