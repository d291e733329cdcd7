use std::io;
use std::time::Duration;

use lock_core::{Effect, Error, ErrorKind, LockKey};
use redis::{ErrorKind as Kind, RedisError, ServerErrorKind};

/// Maps an error of the client library, from a request to `server`, to an [`Error`].
pub(crate) fn from_redis(source: RedisError, server: &str, strategy: &str, operation: &'static str) -> Error {
    let source = if is_truncated(&source) {
        io::Error::new(io::ErrorKind::UnexpectedEof, "inside a reply").into()
    } else {
        without_arguments(source)
    };
    let Diagnosis { kind, effect, problem, advice } = classify(&source, server);
    // While connecting, no request about a lock has been sent.
    let effect = if operation == "connect" { Effect::None } else { effect };
    let is_full = matches!(source.code(), Some("OOM" | "MISCONF"));
    let error = Error::new(kind, effect, strategy, operation, format!("{problem}; {advice}")).with_source(source);
    if is_full { error.temporary() } else { error }
}

/// Whether the connection has ended inside a reply. Only the parser's text tells this from a reply that is not RESP.
pub(crate) fn is_truncated(error: &RedisError) -> bool {
    error.kind() == Kind::Parse && error.to_string().contains("\nUnexpected end of input")
}

/// Removes the arguments that Redis quotes when it does not know a command: those of HELLO and AUTH are credentials.
fn without_arguments(error: RedisError) -> RedisError {
    match error.detail().and_then(|detail| detail.split_once(", with args beginning with")) {
        Some((message, _)) => (Kind::Server(ServerErrorKind::ResponseError), "refused", message.to_owned()).into(),
        None => error,
    }
}

/// Returns an error if the URL is invalid, or if the client library would silently misread it. The error quotes no
/// part of the URL, which may contain a password.
pub(crate) fn wrong_url(url: &str, strategy: &str) -> Option<Error> {
    let (_, rest) = url.split_once("://").unwrap_or_default();
    let end = rest.find(['/', '?', '#']).unwrap_or(rest.len());
    let message = if !url.starts_with("unix") && !url.starts_with("redis+unix") && rest[end..].contains('@') {
        "the URL has an `@` after its first `/`, `?` or `#`, so the password seems to contain one of these characters; \
         percent-encode the password: `%23` for `#`, `%2F` for `/`, `%3F` for `?`, `%40` for `@`"
    } else if redis::parse_redis_url(url).is_none() {
        "the URL is invalid, or its port is not a number; use a URL such as `redis://user:password@host:6379/0`, and \
         percent-encode `#` (`%23`), `/` (`%2F`) and `@` (`%40`) in the password"
    } else {
        return None;
    };
    Some(Error::new(ErrorKind::InvalidInput, Effect::None, strategy, "connect", message))
}

/// Whether the server refused the command because the key has another type.
pub(crate) fn is_wrong_type(error: &Error) -> bool {
    let source = std::error::Error::source(error).and_then(|source| source.downcast_ref::<RedisError>());
    source.and_then(RedisError::code) == Some("WRONGTYPE")
}

/// Whether the server has refused a request because of its own state, so that another server might accept it.
pub(crate) fn is_server_fault(error: &RedisError) -> bool {
    !matches!(error.code(), None | Some("NOPERM" | "WRONGTYPE"))
}

/// Whether the server has refused the user or the password.
pub(crate) fn is_refused_login(error: &RedisError) -> bool {
    error.code().map_or_else(|| error.kind() == Kind::AuthenticationFailed, |code| code == "WRONGPASS")
}

/// The error of a refused login that newer secrets may repair.
pub(crate) fn outdated_secrets(server: &str, strategy: &str, operation: &'static str) -> Error {
    let message = format!("{server} refused the credentials; give the `Secrets` a login that is valid for this server");
    Error::new(ErrorKind::Unavailable, Effect::None, strategy, operation, message)
}

/// The error of a request that has timed out.
pub(crate) fn timed_out(max_wait: Duration, server: &str, strategy: &str, operation: &'static str) -> Error {
    let message = format!(
        "{server} did not answer within {max_wait:?}; check that it is up and reachable, and that a Redis server \
         listens on this port"
    );
    let effect = if operation == "connect" { Effect::None } else { Effect::Unknown };
    Error::new(ErrorKind::Unavailable, effect, strategy, operation, message)
}

/// The error for a key whose value this strategy did not write.
pub(crate) fn foreign(wire_key: &str, holds: &str, strategy: &str, operation: &'static str) -> Error {
    let message = format!("the key `{wire_key}` holds {holds}, not a lock; delete it, or set another prefix");
    Error::new(ErrorKind::Rejected, Effect::None, strategy, operation, message)
}

/// The error of a renewal that found no entry.
pub(crate) fn lost(key: &LockKey, strategy: &str) -> Error {
    let message = "the lock's key no longer exists: it expired or was deleted; stop the work that the lock guards";
    Error::new(ErrorKind::Lost, Effect::None, strategy, "renew", message).with_key(key)
}

/// What an error of the client library means.
struct Diagnosis {
    kind: ErrorKind,
    effect: Effect,
    problem: String,
    advice: &'static str,
}

fn classify(error: &RedisError, server: &str) -> Diagnosis {
    // Since version 1.8.4 of the redis crate, a refused AUTH has a code as well. That code decides only if the server
    // is unavailable or protected, because such a server refuses AUTH whatever the password is.
    if let Some(code) = error.code()
        && let (kind, advice) = refused(code, error.detail().unwrap_or_default())
        && (error.kind() != Kind::AuthenticationFailed || kind == ErrorKind::Unavailable || code == "DENIED")
    {
        if may_be_applied(code) {
            let problem = format!("the proxy {server} got no result from its server ({error})");
            return Diagnosis { kind, effect: Effect::Unknown, problem, advice };
        }
        // Each request is one command, and a refused command has no effect.
        return Diagnosis { kind, effect: Effect::None, problem: format!("{server} refused: {error}"), advice };
    }
    // An error of the resolver can be recognised only by its text.
    let text = error.to_string();
    let is_unresolved = ["failed to lookup address", "No address found"].iter().any(|message| text.contains(message));
    match error.kind() {
        _ if is_unresolved => Diagnosis {
            kind: ErrorKind::Unavailable,
            effect: Effect::None,
            problem: format!("the host name of {server} cannot be resolved ({error})"),
            advice: "check its spelling and the DNS server",
        },
        Kind::Io if error.is_connection_refusal() => Diagnosis {
            kind: ErrorKind::Unavailable,
            effect: Effect::None,
            problem: format!("{server} refused the connection ({error})"),
            advice: "check that the server is up and that the address is right",
        },
        Kind::Io if error.is_timeout() => Diagnosis {
            kind: ErrorKind::Unavailable,
            effect: Effect::Unknown,
            problem: format!("{server} did not answer in time ({error})"),
            advice: "check that it is up and reachable, and that a Redis server listens on this port",
        },
        Kind::Io => Diagnosis {
            kind: ErrorKind::Unavailable,
            effect: Effect::Unknown,
            problem: format!("the connection to {server} was lost ({error})"),
            advice: "check the network, that a Redis server listens on this port, and its `maxclients` and \
                     `protected-mode`",
        },
        Kind::AuthenticationFailed => Diagnosis {
            kind: ErrorKind::Rejected,
            effect: Effect::None,
            problem: format!("{server} refused the credentials ({error})"),
            advice: "check user and password",
        },
        Kind::InvalidClientConfig => Diagnosis {
            kind: ErrorKind::InvalidInput,
            effect: Effect::None,
            problem: format!("the URL is invalid ({error})"),
            advice: "use a URL such as `redis://user:password@host:6379/0`",
        },
        _ => Diagnosis {
            kind: ErrorKind::Backend,
            effect: Effect::Unknown,
            problem: format!("{server} sent an unexpected reply"),
            advice: "check that a Redis server listens on this port",
        },
    }
}

/// Whether the request may be applied although it got this error reply. Envoy sends `upstream failure` if its timeout
/// is over or its connection has ended. For DEL it sends `finished with 1 error(s)` instead.
fn may_be_applied(code: &str) -> bool {
    matches!(code, "upstream" | "finished")
}

/// The kind and the advice for an error reply, by its first word.
fn refused(code: &str, detail: &str) -> (ErrorKind, &'static str) {
    match code {
        "LOADING" | "MASTERDOWN" | "READONLY" | "REDIRECT" | "BUSY" | "TRYAGAIN" | "CLUSTERDOWN" | "NOREPLICAS" => {
            (ErrorKind::Unavailable, "it cannot serve the request now, so try again later")
        }
        "ERR" if detail.contains("max number of clients") => {
            (ErrorKind::Unavailable, "it accepts no more connections, so raise `maxclients`")
        }
        // If SELECT fails during a login, the redis crate replaces the first word of Envoy's reply with `ERR`.
        _ if may_be_applied(code) || matches!((code, detail), ("ERR", "failure") | ("no" | "ERR", "upstream host")) => {
            (
                ErrorKind::Unavailable,
                "check that the server behind the proxy is up, and answers within the proxy's timeout",
            )
        }
        "DENIED" => (ErrorKind::Rejected, "it is in protected mode, so give it a password, or set `protected-mode no`"),
        "ERR"
            if ["DB index is out of range", "SELECT is not allowed", "to access database"]
                .iter()
                .any(|words| detail.contains(words)) =>
        {
            (ErrorKind::Rejected, "check the number of the database in the URL, and the user's permission for it")
        }
        "NOAUTH" | "WRONGPASS" => (ErrorKind::Rejected, "check user and password"),
        "NOPERM" => (ErrorKind::Rejected, "allow the user to run the strategy's commands on keys with the prefix"),
        "WRONGTYPE" => (ErrorKind::Rejected, "the key is not a lock, so delete it, or set another prefix"),
        "OOM" => (ErrorKind::Rejected, "it is out of memory, so raise `maxmemory`"),
        "MISCONF" => (ErrorKind::Rejected, "it refuses writes, so look for the reason in its log"),
        "MOVED" | "ASK" | "CROSSSLOT" => {
            (ErrorKind::Unsupported, "these strategies need a single server, so do not use them with a cluster")
        }
        "ERR" if detail.starts_with("unknown command") && detail.contains("GETDEL") => {
            (ErrorKind::Unsupported, "this needs Redis 6.2 or newer, so upgrade it, or delete the key with DEL")
        }
        _ => (ErrorKind::Backend, "check that the server is Redis 6.2 or newer, and look the message up"),
    }
}

#[cfg(test)]
mod tests {
    use std::error::Error as _;

    use super::*;

    #[test]
    fn each_client_error_has_a_kind_an_effect_and_advice() {
        let refused = || io::Error::from(io::ErrorKind::ConnectionRefused).into();
        let reset = || io::Error::from(io::ErrorKind::ConnectionReset).into();
        let reply = |line: &str| {
            redis::parse_redis_value(format!("-{line}\r\n").as_bytes())
                .map_or_else(|error| error, |value| value.extract_error().expect_err("an error reply"))
        };
        let table: Vec<(RedisError, ErrorKind, Effect, &str)> = vec![
            (refused(), ErrorKind::Unavailable, Effect::None, "check that the server is up"),
            (reset(), ErrorKind::Unavailable, Effect::Unknown, "was lost"),
            (
                io::Error::other("failed to lookup address information: Name or service not known").into(),
                ErrorKind::Unavailable,
                Effect::None,
                "the host name of 10.0.0.7:6379",
            ),
            ((Kind::AuthenticationFailed, "no").into(), ErrorKind::Rejected, Effect::None, "password"),
            ((Kind::InvalidClientConfig, "no").into(), ErrorKind::InvalidInput, Effect::None, "use a URL"),
            ((Kind::UnexpectedReturnType, "no").into(), ErrorKind::Backend, Effect::Unknown, "unexpected reply"),
            ((Kind::Parse, "no").into(), ErrorKind::Backend, Effect::Unknown, "unexpected reply"),
            (reply("LOADING wait"), ErrorKind::Unavailable, Effect::None, "try again"),
            (reply("MASTERDOWN wait"), ErrorKind::Unavailable, Effect::None, "try again"),
            (reply("READONLY replica"), ErrorKind::Unavailable, Effect::None, "try again"),
            (reply("BUSY script"), ErrorKind::Unavailable, Effect::None, "try again"),
            (reply("NOPERM no"), ErrorKind::Rejected, Effect::None, "allow the user"),
            (reply("NOAUTH no"), ErrorKind::Rejected, Effect::None, "password"),
            (reply("WRONGPASS no"), ErrorKind::Rejected, Effect::None, "password"),
            (reply("WRONGTYPE no"), ErrorKind::Rejected, Effect::None, "not a lock"),
            (reply("OOM full"), ErrorKind::Rejected, Effect::None, "maxmemory"),
            (reply("MISCONF disk"), ErrorKind::Rejected, Effect::None, "in its log"),
            (reply("NOREPLICAS few"), ErrorKind::Unavailable, Effect::None, "try again"),
            (reply("MOVED 1 host:1"), ErrorKind::Unsupported, Effect::None, "single server"),
            (reply("REDIRECT host:1"), ErrorKind::Unavailable, Effect::None, "try again"),
            (reply("ERR max number of clients reached"), ErrorKind::Unavailable, Effect::None, "maxclients"),
            (reply("DENIED Running in protected mode"), ErrorKind::Rejected, Effect::None, "protected-mode no"),
            (reply("ERR DB index is out of range"), ErrorKind::Rejected, Effect::None, "number of the database"),
            (reply("ERR unknown command"), ErrorKind::Backend, Effect::None, "Redis 6.2"),
            (reply("ERR unknown command `GETDEL`"), ErrorKind::Unsupported, Effect::None, "Redis 6.2"),
            (reply("upstream failure"), ErrorKind::Unavailable, Effect::Unknown, "behind the proxy"),
            (reply("finished with 1 error(s)"), ErrorKind::Unavailable, Effect::Unknown, "behind the proxy"),
            (reply("no upstream host"), ErrorKind::Unavailable, Effect::None, "behind the proxy"),
            (reply("ERR failure"), ErrorKind::Unavailable, Effect::None, "behind the proxy"),
            (reply("SURPRISE what"), ErrorKind::Backend, Effect::None, "Redis 6.2"),
        ];
        for (source, kind, effect, advice) in table {
            let is_about_the_url = kind == ErrorKind::InvalidInput;
            let error = from_redis(source, "10.0.0.7:6379", "naive", "acquire");
            assert_eq!((error.kind(), error.effect()), (kind, effect), "{error}");
            let text = error.to_string();
            assert!(text.contains(advice), "{text}");
            let is_full = text.contains("OOM") || text.contains("MISCONF");
            assert_eq!(error.is_temporary(), is_full || kind == ErrorKind::Unavailable, "{text}");
            assert!(text.contains("10.0.0.7:6379") || is_about_the_url, "{text}");
            assert_eq!(text.matches("; ").count(), 1, "the text gives advice once: {text}");
            assert!(error.source().is_some(), "{error}");
        }
    }

    #[test]
    fn a_request_without_an_answer_may_have_been_applied() {
        let error = timed_out(Duration::from_secs(1), "10.0.0.7:6379", "naive", "renew");
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::Unknown));
    }
}
