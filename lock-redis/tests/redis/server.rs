//! Servers that are too old, lack commands, or may evict locks.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;

use lock_core::backend::{Backend, Grant};
use lock_core::{ErrorKind, Mode, Moment};
use lock_redis::{Call, Connection, Fair, FairOptions, Script, Token, TokenOptions, Unlock};
use lock_testkit::RedisServer;
use lock_testkit::support::{acquire, fixed_claim};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tracing::Level;

use crate::fixture::{LONG, long_limit, manager, millis, pool, reentrant_at, token_at};
use crate::log::Log;

/// Simulates a server. It answers each command with the text from `script`, and with `+OK` if there is none. An entry
/// may also name the command's first argument.
pub(crate) async fn responder(script: &[(&'static str, &str)]) -> SocketAddr {
    let script: Arc<HashMap<_, _>> =
        Arc::new(script.iter().map(|(command, answer)| (*command, (*answer).to_owned())).collect());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            tokio::spawn(answer(stream, Arc::clone(&script)));
        }
    });
    addr
}

async fn answer(stream: TcpStream, script: Arc<HashMap<&'static str, String>>) -> Option<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let mut words = Vec::new();
        for _ in 0..number(&mut stream, '*').await? {
            let mut word = vec![0; number(&mut stream, '$').await? + 2];
            stream.read_exact(&mut word).await.ok()?;
            word.truncate(word.len() - 2);
            words.push(String::from_utf8_lossy(&word).into_owned());
        }
        let command = words[0].to_uppercase();
        let exact = words.get(1).and_then(|argument| script.get(&*format!("{command} {argument}")));
        let answer = exact.or_else(|| script.get(&*command)).map_or("+OK\r\n", String::as_str);
        stream.write_all(answer.as_bytes()).await.ok()?;
    }
}

async fn number(stream: &mut BufReader<TcpStream>, sign: char) -> Option<usize> {
    let mut line = String::new();
    stream.read_line(&mut line).await.ok()?;
    line.strip_prefix(sign)?.trim().parse().ok()
}

pub(crate) fn bulk(text: &str) -> String {
    format!("${}\r\n{text}\r\n", text.len())
}

pub(crate) const HELLO: &str = "%1\r\n$5\r\nproto\r\n:3\r\n";

#[tokio::test]
async fn a_server_without_resp3_is_refused() {
    let addr = responder(&[("HELLO", "-ERR unknown command `HELLO`, with args beginning with: `3`,\r\n")]).await;
    let error = token_at(&format!("redis://{addr}")).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unsupported, "{error}");
    assert!(error.to_string().contains("does not speak RESP3"), "{error}");
    assert!(error.to_string().contains("6.0 or newer"), "{error}");
}

#[tokio::test]
async fn a_server_that_is_too_old_or_no_redis_is_refused_by_name() {
    let garnet = "%2\r\n$14\r\ngarnet_version\r\n$5\r\n1.0.0\r\n$5\r\nproto\r\n:3\r\n";
    for (hello, info, name) in [
        (HELLO, &*bulk("redis_version:5.0.14"), "Redis 5.0.14, and 6.0 or newer is needed"),
        (HELLO, &bulk("garnet_version:1.0.0\r\nredis_version:7.4.3"), "Garnet 1.0.0"),
        (garnet, "-NOPERM this user has no permissions to run the command\r\n", "Garnet 1.0.0"),
        (HELLO, &bulk("kvrocks_version:2.15.0\r\nredis_version:7.0.0"), "Kvrocks 2.15.0"),
        (HELLO, &bulk("redis_version:7.4.0\r\nrole:master\r\ncrdt_config_version:1"), "an Active-Active database"),
    ] {
        let url = format!("redis://{}", responder(&[("HELLO", hello), ("INFO", info)]).await);
        let quick = Connection::connect_with(&url, long_limit().with_quick_start(true)).await.unwrap();
        let quick = Token::from_connection(quick, TokenOptions::new()).await;
        for error in [quick.unwrap_err(), reentrant_at(&url).await.unwrap_err()] {
            assert!(error.kind() == ErrorKind::Unsupported && error.to_string().contains(name), "{error}");
        }
    }
}

/// An active replica of KeyDB accepts writes, and so does its master.
#[tokio::test]
async fn any_role_but_master_is_refused() {
    let hello = format!("%1\r\n{}{}", bulk("role"), bulk("active-replica"));
    for (hello, info) in [(HELLO, "role:active-replica"), (&hello, "")] {
        let url = format!("redis://{}", responder(&[("HELLO", hello), ("INFO", &bulk(info))]).await);
        let error = token_at(&url).await.unwrap_err();
        assert!(error.kind() == ErrorKind::Unavailable && error.to_string().contains("`active-replica`"), "{error}");
    }
}

#[tokio::test]
async fn an_outage_behind_envoy_is_reported_by_a_login_a_pipeline_and_a_manager() {
    let failed = ["SELECT", "WATCH", "EVAL"].map(|command| (command, "-upstream failure\r\n"));
    let others = [("HELLO", HELLO), ("PING", "+PONG\r\n"), ("PUBLISH", ":0\r\n")];
    let url = format!("redis://{}", responder(&[failed, others].concat()).await);
    let quick = long_limit().with_quick_start(true);
    let pooled = Connection::from_pool(pool(&url), quick.clone()).await.unwrap();
    let watching = Token::from_connection(pooled, TokenOptions::new().with_unlock(Unlock::Watch)).await.unwrap();
    let released = watching.release(&Grant::new(fixed_claim("a", LONG), Moment::now(), LONG)).await;
    let managed = Connection::from_manager(manager(&format!("{url}?protocol=resp3")).await, quick).await.unwrap();
    let run = async || managed.run_script::<()>("test", &Script::new(""), &Call { keys: &[], args: &[] }).await;
    for answer in [token_at(&format!("{url}/1")).await.map(drop), released.map(drop), run().await, run().await] {
        let error = answer.unwrap_err();
        assert!(error.kind() == ErrorKind::Unavailable && error.to_string().contains("behind the proxy"), "{error}");
    }
}

/// `INFO` and the usual test channel always reach the same shards.
#[tokio::test]
async fn a_client_connects_through_envoy_unless_all_shards_have_failed() {
    for outage in ["-upstream failure\r\n", "-no upstream host\r\n"] {
        for (other_shards, expected) in [(":0\r\n", Ok(())), (outage, Err(ErrorKind::Unavailable))] {
            let answers = [
                ("HELLO", HELLO),
                ("INFO", outage),
                ("PUBLISH hasp-released:{hasp:probe}", outage),
                ("PUBLISH hasp-released:{hasp:probe-0}", outage),
                ("PUBLISH", other_shards),
                ("SUBSCRIBE", "-ERR unknown command 'SUBSCRIBE'\r\n"),
                ("UNSUBSCRIBE", "-ERR unknown command 'UNSUBSCRIBE'\r\n"),
            ];
            let url = format!("redis://{}", responder(&answers).await);
            Connection::connect_with(&url, long_limit()).await.unwrap();
            let quick = Connection::connect_with(&url, long_limit().with_quick_start(true)).await.unwrap();
            let token = Token::from_connection(quick, TokenOptions::new()).await;
            assert_eq!(token.map(drop).map_err(|error| error.kind()), expected, "{outage}");
        }
    }
}

#[tokio::test]
async fn redis_6_0_has_only_exclusive_locks() {
    let syntax = "-ERR Error running script (call to f_1): @user_script:9: ERR syntax error\r\n";
    let denied = "-NOPERM this user has no permissions to run this command\r\n";
    for (info, is_known) in [(&*bulk("redis_version:6.0.14\r\n"), true), (denied, false)] {
        let script = [("HELLO", HELLO), ("INFO", info), ("EVAL", syntax), ("EVALSHA", syntax)];
        let script = [&script[..], &["PUBLISH", "SUBSCRIBE", "UNSUBSCRIBE"].map(|command| (command, denied))].concat();
        let url = format!("redis://{}", responder(&script).await);
        let connection = Connection::connect_with(&url, long_limit().with_quick_start(true)).await.unwrap();
        let token = Token::from_connection(connection.clone(), TokenOptions::new()).await.unwrap();
        let fair = Fair::from_connection(connection, FairOptions::new()).await.unwrap();
        for (backend, mode) in [(&token as &dyn Backend, Mode::permit(2).unwrap()), (&fair, Mode::Shared)] {
            assert_eq!((backend.supports(Mode::Exclusive), backend.supports(mode)), (true, !is_known));
            let error = backend.try_acquire(&fixed_claim("a", millis(5_000)).with_mode(mode)).await.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Unsupported, "{error}");
        }
    }
}

#[tokio::test]
async fn a_server_without_scripts_is_refused() {
    let info = bulk("# Server\r\nredis_version:7.4.0\r\n");
    let unknown = "-ERR unknown command 'EVALSHA'\r\n";
    let script =
        [("HELLO", HELLO), ("INFO", &info), ("PUBLISH", ":0\r\n"), ("SUBSCRIBE", unknown), ("EVALSHA", unknown)];
    let error = token_at(&format!("redis://{}", responder(&script).await)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unsupported, "{error}");
    assert!(
        error.to_string().contains("'EVALSHA'; the server or a proxy in front of it lacks this command"),
        "{error}"
    );
}

#[tokio::test]
async fn a_server_of_another_protocol_is_an_error() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.unwrap();
        }
    });
    let error = token_at(&format!("redis://{addr}")).await.unwrap_err();
    assert!(matches!(error.kind(), ErrorKind::Backend | ErrorKind::Unavailable), "{error:?}");
}

#[tokio::test]
async fn a_policy_that_may_evict_locks_is_warned_about_once() {
    for (policy, warned) in [("noeviction", 0), ("volatile-lru", 1), ("allkeys-random", 1), ("volatile-ttl", 1)] {
        let server = RedisServer::builder().config("maxmemory-policy", policy).start().unwrap();
        let log = Log::new(Level::WARN);
        let _until_the_end = log.start();
        let backend = token_at(&server.url()).await.unwrap();
        acquire(&backend, &fixed_claim("a", millis(500))).await;
        let warnings = log.lines();
        let about_it: Vec<_> = warnings.iter().filter(|text| text.contains("may evict locks")).collect();
        assert_eq!(about_it.len(), warned, "{policy}: {warnings:?}");
        assert!(about_it.iter().all(|text| text.contains(policy)), "{about_it:?}");
    }
}
