use std::io;
use std::sync::Arc;
use std::time::Duration;

use lock_core::ErrorKind;
use redis::{ErrorKind as Kind, RedisError};

use crate::error::*;

pub(super) fn reply(line: &str) -> RedisError {
    redis::parse_redis_value(format!("-{line}\r\n").as_bytes()).unwrap().extract_error().unwrap_err()
}

fn io_error(kind: io::ErrorKind) -> RedisError {
    RedisError::from(io::Error::from(kind))
}

#[test]
fn each_failure_has_its_kind_its_effect_and_a_remedy() {
    use lock_core::{Effect as E, ErrorKind as K};

    let in_script_of_6_2 = "ERR Error running script (call to f_ab12): @user_script:7: ";
    let table = [
        (Failure::from(Cause::Timeout(Duration::from_secs(1))), K::Unavailable, E::Unknown, "not answer within 1s"),
        (Cause::Pool("Pool has been closed".into()).into(), K::Unavailable, E::None, "the pool gave no connection"),
        (
            Cause::Master("the sentinels know no master named `a`".into()).into(),
            K::Unavailable,
            E::None,
            "its name in the URL",
        ),
        (Cause::Changed(5).into(), K::Unavailable, E::None, "try again"),
        (
            Failure::from(io_error(io::ErrorKind::ConnectionReset)).before_sending(),
            K::Unavailable,
            E::None,
            "see maxclients",
        ),
        (Failure::from(Cause::Timeout(Duration::from_secs(1))).before_sending(), K::Unavailable, E::None, "not answer"),
        (Failure::from(reply("NOPROTO sorry")).in_handshake(), K::Unsupported, E::None, "from_pool"),
        (Failure::from(reply("ERR invalid command HELLO")).in_handshake(), K::Unsupported, E::None, "from_pool"),
        (reply("ERR unknown command 'EVALSHA'").into(), K::Unsupported, E::None, "lacks this command"),
        (io_error(io::ErrorKind::ConnectionRefused).into(), K::Unavailable, E::None, "refused the connection"),
        (io_error(io::ErrorKind::NotFound).into(), K::Unavailable, E::None, "there is no socket"),
        (io_error(io::ErrorKind::BrokenPipe).into(), K::Unavailable, E::Unknown, "closed the connection"),
        (io_error(io::ErrorKind::ConnectionReset).into(), K::Unavailable, E::Unknown, "closed the connection"),
        (io_error(io::ErrorKind::UnexpectedEof).into(), K::Unavailable, E::Unknown, "closed the connection"),
        (io_error(io::ErrorKind::TimedOut).into(), K::Unavailable, E::Unknown, "not answer within"),
        (
            RedisError::from(io::Error::other("failed to lookup address information: Name or service not known"))
                .into(),
            K::Unavailable,
            E::None,
            "the host name of 10.0.0.7:6379 cannot be resolved",
        ),
        (
            RedisError::from(io::Error::new(io::ErrorKind::InvalidInput, "No address found for host")).into(),
            K::Unavailable,
            E::None,
            "the host name of",
        ),
        (
            RedisError::from((Kind::InvalidClientConfig, "No address found for host")).into(),
            K::Unavailable,
            E::None,
            "the host name of",
        ),
        (
            RedisError::from(io::Error::new(io::ErrorKind::InvalidData, "received corrupt message")).into(),
            K::Backend,
            E::None,
            "use redis:// instead of rediss://",
        ),
        (
            RedisError::from(io::Error::other("received fatal alert: CertificateRequired")).into(),
            K::Rejected,
            E::None,
            "demands a client certificate",
        ),
        (RedisError::from((Kind::Parse, "no")).into(), K::Backend, E::Unknown, "rediss://"),
        (
            RedisError::from(io::Error::new(io::ErrorKind::InvalidData, "invalid peer certificate: Expired")).into(),
            K::Rejected,
            E::None,
            "trust the server's CA",
        ),
        (reply("LOADING Redis is loading").into(), K::Unavailable, E::None, "loading its data"),
        (reply("READONLY You can't write").into(), K::Unavailable, E::None, "connect to the master"),
        (reply("MASTERDOWN Link with MASTER").into(), K::Unavailable, E::None, "connect to the master"),
        (reply("BUSY Redis is busy running a script").into(), K::Unavailable, E::None, "SCRIPT KILL"),
        (reply("TRYAGAIN Multiple keys").into(), K::Unavailable, E::None, "try again"),
        (reply("CLUSTERDOWN The cluster is down").into(), K::Unavailable, E::None, "try again"),
        (reply("NOREPLICAS Not enough good replicas").into(), K::Unavailable, E::None, "min-replicas-to-write"),
        (reply("ERR max number of clients reached").into(), K::Unavailable, E::None, "maxclients"),
        (reply("OOM command not allowed").into(), K::Rejected, E::None, "raise maxmemory"),
        (reply("MISCONF Redis is configured to save").into(), K::Rejected, E::None, "its disk"),
        (reply("NOPERM this user has no permissions").into(), K::Rejected, E::None, "grant the user"),
        (reply("NOAUTH Authentication required.").into(), K::Rejected, E::None, "user and password"),
        (reply("WRONGPASS invalid username-password pair").into(), K::Rejected, E::None, "user and password"),
        (reply("WRONGTYPE Operation against a key").into(), K::Rejected, E::None, "another name or prefix"),
        (reply(&format!("{in_script_of_6_2}WRONGTYPE Operation")).into(), K::Rejected, E::None, "another name"),
        (reply(&format!("{in_script_of_6_2}-OOM command not")).into(), K::Rejected, E::None, "raise maxmemory"),
        (
            reply("ERR The user executing the script can't run this command or subcommand script: 9f, on ...").into(),
            K::Rejected,
            E::None,
            "grant the user",
        ),
        (
            reply("ERR ACL failure in script: User app has no permissions to run the 'publish' command").into(),
            K::Rejected,
            E::None,
            "grant the user",
        ),
        // What `redis.pcall` returns to a script in Redis 6.2.
        (
            reply("@user_script: 5: The user executing the script can't run this command or subcommand").into(),
            K::Rejected,
            E::None,
            "grant the user",
        ),
        (reply("@user_script: 5: -READONLY You can't write").into(), K::Unavailable, E::None, "connect to the master"),
        (reply("MOVED 3999 127.0.0.1:6381").into(), K::Unsupported, E::None, "Connection::connect_cluster"),
        (reply("CROSSSLOT Keys in request").into(), K::Unsupported, E::None, "Connection::connect_cluster"),
        (
            reply("ERR This instance has cluster support disabled").into(),
            K::Unsupported,
            E::None,
            "`Connection::connect`",
        ),
        (Cause::ConnectTimeout(Duration::from_secs(10)).into(), K::Unavailable, E::None, "raise the connect timeout"),
        (reply("DENIED Running in protected mode because it is").into(), K::Rejected, E::None, "protected mode; it"),
        (reply("REDIRECT 10.0.0.8:6379").into(), K::Unavailable, E::None, "connect to the master"),
        (reply("UNBLOCKED force unblock from blocking").into(), K::Unavailable, E::None, "connect to the master"),
        (reply("ERR WAIT cannot be used with replica instances").into(), K::Unavailable, E::None, "to the master"),
        (reply("ERR max number of clients + cluster connections").into(), K::Unavailable, E::None, "maxclients"),
        (reply("ERR Script attempted to access a slot being trimmed").into(), K::Unavailable, E::None, "try again"),
        (reply("ERR Script attempted to access a non local key in").into(), K::Unavailable, E::None, "try again"),
        (reply("ERR Unknown command called from script").into(), K::Unsupported, E::None, "lacks this command"),
        (reply("ERR unknown subcommand 'SHARDNUMSUB'").into(), K::Unsupported, E::None, "lacks this command"),
        (reply("ERR DB index is out of range").into(), K::Rejected, E::None, "number of the database"),
        (reply("EXECABORT Transaction discarded because of: LOADING a").into(), K::Unavailable, E::None, "loading"),
        (reply("upstream failure").into(), K::Unavailable, E::Unknown, "behind the proxy"),
        (reply("no upstream host").into(), K::Unavailable, E::None, "behind the proxy"),
        (reply("ERR something new").into(), K::Backend, E::None, "report it"),
        (RedisError::from((Kind::AuthenticationFailed, "no")).into(), K::Rejected, E::None, "user and password"),
        (RedisError::from((Kind::RESP3NotSupported, "no")).into(), K::Unsupported, E::None, "6.0 or newer"),
        (RedisError::from((Kind::UnexpectedReturnType, "no")).into(), K::Backend, E::Unknown, "report it"),
    ];
    let server: Arc<str> = "10.0.0.7:6379".into();
    for (failure, kind, effect, message) in table {
        let failure = failure.at(&server);
        let error = explain(&failure, "redis", "acquire");
        assert_eq!((error.kind(), error.effect()), (kind, effect), "{failure:?}");
        let text = error.to_string();
        assert!(text.contains(message), "{text}");
        assert!(text.contains("10.0.0.7:6379") || matches!(failure.cause, Cause::Master(_)), "{text}");
        let is_full = text.contains("OOM") || text.contains("MISCONF");
        assert_eq!(error.is_temporary(), is_full || kind == K::Unavailable, "{text}");
        // Code that quotes several failures cuts the error off at this semicolon.
        let (problem, remedy) = text.rsplit_once("; ").expect("there is a remedy");
        assert_eq!(problem, format!("redis: acquire: {}", failure.problem()));
        assert!(!remedy.is_empty(), "{text}");
        // Opening a connection sends no request for a lock.
        assert_eq!(explain(&failure, "redis", CONNECT).effect(), E::None, "{failure:?}");
    }
}

#[test]
fn a_combined_failure_names_each_problem_and_prefers_a_lasting_kind() {
    let at = |server: &str, failure: Failure| failure.at(&server.into());
    let refused = at("a:1", io_error(io::ErrorKind::ConnectionRefused).into());
    let silent = at("b:2", Cause::Timeout(Duration::from_secs(1)).into());
    let wrong = at("c:3", reply("WRONGPASS invalid username-password pair").into());
    let error = explain(&Failure::combined(vec![refused, silent, wrong]).unwrap(), "redis", CONNECT);
    assert_eq!(error.kind(), ErrorKind::Rejected);
    assert_eq!(
        error.to_string(),
        "redis: connect: c:3 refused: WRONGPASS invalid username-password pair, a:1 refused the connection, \
         b:2 did not answer within 1s; check user and password"
    );
    assert!(Failure::combined(Vec::new()).is_none());
}

/// From Redis 7.2 on, the text contains the user's name.
#[test]
fn a_refusal_is_recognized_in_every_version_whatever_the_users_name_is() {
    for (message, key, script) in [
        ("this user has no permissions to run the 'evalsha' command", false, false),
        ("this user has no permissions to access one of the keys used as arguments", true, false),
        ("The user executing the script can't run this command or subcommand script: 1f", false, true),
        ("The user executing the script can't access at least one of the keys mentioned in the command", true, true),
        ("User accessor-of-keys has no permissions to run the 'evalsha' command", false, false),
        ("User transcript has no permissions to run the 'evalsha' command", false, false),
        ("No permissions to access a key", true, false),
        ("ACL failure in script: User monkey has no permissions to run the 'set' command", false, true),
        ("ACL failure in script: No permissions to access a key", true, true),
    ] {
        assert_eq!((is_about_key(message), is_in_script(message)), (key, script), "{message}");
    }
}

#[test]
fn twemproxy_is_named() {
    // It closes the connection when it gets HELLO.
    let closed = Failure::from(io_error(io::ErrorKind::UnexpectedEof)).before_sending();
    let closed = explain(&closed, "redis", "connect");
    assert!(closed.kind() == ErrorKind::Unavailable && closed.to_string().contains("twemproxy"), "{closed}");
}
