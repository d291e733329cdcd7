//! Missing permissions and unknown commands. They are reported at connect if possible, are named in the error, and
//! never cost a lock.

use std::sync::Arc;

use lock_core::backend::{Backend, WakeUp};
use lock_core::{Effect, ErrorKind, LockKey, Release};
use lock_redis::{Connection, Token, TokenOptions, Unlock};
use lock_testkit::RedisServer;
use lock_testkit::fault::{Direction, Proxy, Request};
use lock_testkit::support::{acquire, eventually, fixed_claim, soon};

use crate::fixture::{key_of, long_limit, millis, pool, reentrant_at, renewed, token_at};

/// A server with a user `app` with these permissions.
pub(crate) fn server_for(permissions: &str) -> (RedisServer, String) {
    let server = RedisServer::builder().config("user", &format!("app on >secret {permissions}")).start().unwrap();
    let url = format!("redis://app:secret@{}", server.addr());
    (server, url)
}

async fn both(url: &str) -> [Arc<dyn Backend>; 2] {
    [Arc::new(token_at(url).await.unwrap()), Arc::new(reentrant_at(url).await.unwrap())]
}

/// The message to the waiters is only a hint. The lock must be released even if the user may no longer publish.
#[tokio::test]
async fn a_refused_notification_does_not_prevent_the_release() {
    for refusal in ["-publish", "resetchannels"] {
        let (server, url) = server_for("~* &* +@all");
        let mut backends = both(&url).await.to_vec();
        let by_watch = TokenOptions::new().with_unlock(Unlock::Watch);
        let connection = Connection::from_pool(pool(&url), long_limit()).await.unwrap();
        backends.push(Arc::new(Token::from_connection(connection, by_watch).await.unwrap()));
        let mut grants = Vec::new();
        for (at, backend) in backends.iter().enumerate() {
            grants.push(acquire(&**backend, &fixed_claim(&format!("{at}"), millis(30_000))).await);
            acquire(&**backend, &fixed_claim(&format!("forced-{at}"), millis(30_000))).await;
        }
        server.command::<()>(&["ACL", "SETUSER", "app", refusal]).unwrap();
        for (at, backend) in backends.iter().enumerate() {
            assert_eq!(backend.release(&grants[at]).await.unwrap(), Release::Released, "{} {refusal}", backend.name());
            let forced = LockKey::new(format!("forced-{at}")).unwrap();
            assert_eq!(backend.force_release(&forced).await.unwrap(), Release::Released, "{}", backend.name());
            assert!(!server.command::<bool>(&["EXISTS", &key_of(&**backend, &format!("{at}"))]).unwrap());
        }
    }
}

#[tokio::test]
async fn each_missing_command_is_named_at_connect() {
    let of_token = ["eval", "get", "set", "del", "pttl", "pexpire", "time"];
    let of_reentrant = ["hset", "hmget", "pttl", "pexpire", "time", "set"];
    for (commands, is_reentrant) in [(&of_token[..], false), (&of_reentrant[..], true)] {
        for command in commands {
            let (server, url) = server_for(&format!("~* &* +@all -{command}"));
            // Each strategy needs its own server. Otherwise the server may already have the scripts, and EVAL is not
            // used.
            let connected =
                if is_reentrant { reentrant_at(&url).await.map(drop) } else { token_at(&url).await.map(drop) };
            let error = connected.expect_err(command);
            assert_eq!((error.kind(), error.effect()), (ErrorKind::Rejected, Effect::None), "{error}");
            assert!(error.to_string().to_lowercase().contains(command), "{command} is missing: {error}");
            let left: Vec<String> = server.command(&["KEYS", "*"]).unwrap();
            for key in left {
                assert!(server.command::<i64>(&["PTTL", &key]).unwrap() != -1, "{key} has no ttl without {command}");
            }
        }
    }
}

#[tokio::test]
async fn a_reentrant_lock_needs_only_the_documented_permissions() {
    let permissions = "+hello +select +info +client +evalsha +eval +get +set +del +time +pttl +pexpire +hset +hmget \
                       +hdel +ping +publish +subscribe +unsubscribe";
    let keys = "~jobs:* ~hasp-fence:* ~hasp-probe-* resetchannels &redisson_lock__channel:*";
    let (_server, url) = server_for(&format!("{keys} {permissions}"));
    let backend: Arc<dyn Backend> = Arc::new(reentrant_at(&url).await.unwrap());
    assert_eq!(backend.guarantees().wake_up, WakeUp::Push);
    let lock = renewed(&backend, millis(5_000)).lock("jobs:1").unwrap().with_owner(&lock_core::Owner::random());
    let [outer, inner] = [lock.acquire().await.unwrap(), lock.acquire().await.unwrap()];
    for guard in [inner, outer] {
        guard.extend(millis(10_000)).await.unwrap();
        assert_eq!(guard.release().await.unwrap(), Release::Released);
    }
}

#[tokio::test]
async fn a_missing_key_pattern_is_named() {
    let (_server, url) = server_for("~hasp:* &* +@all");
    let error = token_at(&url).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Rejected);
    assert!(error.to_string().contains("the key `hasp-fence:{hasp:hasp-probe-"), "{error}");

    // Without a prefix, the user may have permissions for the keys of the locks and not to the test key.
    let (_server, url) = server_for("~job ~hasp-fence:* &* +@all");
    let plain = TokenOptions::new().with_prefix("");
    let token =
        Token::from_connection(Connection::connect_with(&url, long_limit()).await.unwrap(), plain).await.unwrap();
    let grant = acquire(&token, &fixed_claim("job", millis(30_000))).await;
    assert_eq!(token.release(&grant).await.unwrap(), Release::Released);

    // `Reentrant` has no prefix.
    let (_server, url) = server_for("~jobs:* &* +@all");
    let reentrant = reentrant_at(&url).await.unwrap();
    for (name, key) in [("orders", "`orders`, `hasp-fence:{orders}`"), ("jobs:1", "the key `hasp-fence:{jobs:1}`")] {
        let error = reentrant.try_acquire(&fixed_claim(name, millis(500))).await.unwrap_err();
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Rejected, Effect::None), "{error}");
        assert!(error.to_string().contains(key), "{error}");
    }
}

/// Whichever permission is revoked: every key has a ttl, and a failed acquisition leaves no lock.
#[tokio::test]
async fn a_revoked_permission_leaves_no_lock_behind() {
    let commands = ["get", "set", "del", "pttl", "pexpire", "time", "hset", "hmget", "hdel"];
    for command in commands {
        let (server, url) = server_for("~* &* +@all");
        for backend in both(&url).await {
            let owner = lock_core::Owner::random();
            let claim = |name: &str| {
                let lease = lock_core::Lease::fixed(millis(300));
                lock_core::backend::Claim::new(LockKey::new(name).unwrap(), owner, lease)
            };
            let held = backend.try_acquire(&claim("held")).await.unwrap().unwrap();
            server.command::<()>(&["ACL", "SETUSER", "app", &format!("-{command}")]).unwrap();
            let name = format!("{} without {command}", backend.name());
            if let Err(error) = backend.try_acquire(&claim("free")).await {
                assert_eq!((error.kind(), error.effect()), (ErrorKind::Rejected, Effect::None), "{name}: {error}");
                assert!(error.to_string().to_lowercase().contains(command), "{name}: {error}");
                assert!(!server.command::<bool>(&["EXISTS", &key_of(&*backend, "free")]).unwrap(), "{name}");
            }
            if backend.guarantees().reentrant && backend.try_acquire(&claim("held")).await.is_err() {
                // The lease may have ended on a slow machine.
                let holds = server.holds("held").unwrap();
                assert!(holds.iter().all(|holds| *holds == 1), "{name}: {holds:?}");
            }
            let _refused = backend.release(&held).await;
            for key in server.command::<Vec<String>>(&["KEYS", "*"]).unwrap() {
                assert_ne!(server.command::<i64>(&["PTTL", &key]).unwrap(), -1, "{name}: {key} has no ttl");
            }
            server.command::<()>(&["ACL", "SETUSER", "app", "+@all"]).unwrap();
            server.command::<()>(&["FLUSHALL"]).unwrap();
        }
    }
}

#[tokio::test]
async fn commands_that_a_lock_does_not_need_are_not_required() {
    for command in ["INFO", "SCRIPT", "PUBLISH", "SUBSCRIBE"] {
        let server = RedisServer::builder().config("rename-command", &format!("{command} \"\"")).start().unwrap();
        for backend in both(&server.url()).await {
            let wake_up =
                if command.ends_with("BLISH") || command == "SUBSCRIBE" { WakeUp::Poll } else { WakeUp::Push };
            assert_eq!(backend.guarantees().wake_up, wake_up, "{command}");
            let grant = acquire(&*backend, &fixed_claim("a", millis(30_000))).await;
            let waiting = renewed(&backend, millis(5_000));
            let waiter = tokio::spawn(async move { waiting.lock("a").unwrap().acquire().await });
            eventually("the waiter has started", async || !waiter.is_finished()).await;
            assert_eq!(backend.release(&grant).await.unwrap(), Release::Released, "{command}");
            drop(soon(waiter).await.unwrap().unwrap());
        }
    }
    for command in ["EVAL", "EVALSHA", "TIME"] {
        let server = RedisServer::builder().config("rename-command", &format!("{command} \"\"")).start().unwrap();
        let error = token_at(&server.url()).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Unsupported, "{error}");
        assert!(error.to_string().contains(command), "{error}");
        assert!(error.to_string().contains("lacks this command"), "{error}");
    }
}

/// If DEL were sent together with a MULTI that is refused, it would delete a lock that another client has acquired
/// meanwhile.
#[tokio::test]
async fn unlocking_by_watch_deletes_nothing_if_multi_is_refused() {
    let (server, _) = server_for("~* &* +@all");
    let proxy = Proxy::start(server.addr()).unwrap();
    let url = format!("redis://app:secret@{}", proxy.addr());
    let by_watch = TokenOptions::new().with_unlock(Unlock::Watch);
    let connection = Connection::from_pool(pool(&url), long_limit()).await.unwrap();
    let backend = Arc::new(Token::from_connection(connection, by_watch.clone()).await.unwrap());
    let grant = acquire(&*backend, &fixed_claim("a", millis(30_000))).await;
    server.command::<()>(&["ACL", "SETUSER", "app", "-multi"]).unwrap();
    let transaction = proxy.when(Request::command("MULTI")).hold_request();
    let unlocking = tokio::spawn({
        let backend = Arc::clone(&backend);
        async move { backend.release(&grant).await }
    });
    soon(transaction.seen()).await;
    server.command::<()>(&["SET", "hasp:a", "another's", "PX", "60000"]).unwrap();
    transaction.release();
    let error = soon(unlocking).await.unwrap().unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Rejected, Effect::None), "{error}");
    assert!(error.to_string().contains("'multi'"), "{error}");
    assert!(server.command::<bool>(&["EXISTS", "hasp:a"]).unwrap());

    let connection = Connection::from_pool(pool(&url), long_limit()).await.unwrap();
    // The test lock must outlast round trips that are longer than the shortest ttl.
    proxy.set_delay(Direction::ToClient, Token::GUARANTEES.min_ttl);
    let error = Token::from_connection(connection, by_watch).await.unwrap_err();
    assert!(error.to_string().contains("'multi'"), "the constructor reports the missing permission: {error}");
}
