//! Bad input: it must return a typed error with advice, and leave nothing behind.

use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::{Backend, Renew};
use lock_core::{Effect, ErrorKind, LockKey, Release};
use lock_redis::{Connection, Reentrant, ReentrantOptions, Token, TokenOptions, Unlock};
use lock_testkit::RedisServer;
use lock_testkit::support::{TEST_LIMIT, acquire, fixed_claim};

use crate::fixture::{Fixture, key_of, long_limit, manager, millis, pool, token_at, without_lock_delay};

#[tokio::test]
async fn an_unknown_scheme_is_refused_with_the_valid_ones() {
    for url in ["http://localhost", "localhost", "", "redis//localhost"] {
        let error = Token::connect(url).await.unwrap_err();
        assert_eq!((error.kind(), error.effect()), (ErrorKind::InvalidInput, Effect::None));
        assert!(error.to_string().contains("rediss:// (TLS)"), "{error}");
    }
    #[cfg(not(feature = "tls"))]
    {
        let error = Token::connect("rediss://localhost").await.unwrap_err();
        assert!(error.to_string().contains("enable the feature `tls`"), "{error}");
    }
}

#[tokio::test]
async fn a_missing_password_is_rejected() {
    let server = RedisServer::builder().password("right").start().unwrap();
    let error = token_at(&format!("redis://{}", server.addr())).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Rejected, "{error}");
    assert!(error.to_string().contains("NOAUTH"), "{error}");
}

#[tokio::test]
async fn debug_shows_no_password() {
    let server = RedisServer::builder().password("hunter2").start().unwrap();

    let manager = manager(&server.url()).await;
    let connections = [
        Connection::connect_with(&server.url(), long_limit()).await.unwrap().with_pool(pool(&server.url())),
        Connection::from_manager(manager, long_limit()).await.unwrap(),
        Connection::from_pool(pool(&server.url()), long_limit()).await.unwrap(),
    ];
    for connection in connections {
        let token = Token::from_connection(connection.clone(), TokenOptions::new()).await.unwrap();
        let reentrant = Reentrant::from_connection(connection.clone(), ReentrantOptions::new()).await.unwrap();
        let shown = format!("{connection:?}{connection:#?}{token:?}{token:#?}{reentrant:?}{reentrant:#?}");
        assert!(!shown.contains("hunter2"), "{shown}");
    }
}

#[tokio::test]
async fn a_key_of_another_type_is_an_error_and_not_contention() {
    let fixture = Fixture::new();
    for backend in fixture.each(TEST_LIMIT).await {
        let key = key_of(&*backend, "a");
        fixture.server.command::<()>(&["LPUSH", &key, "theirs"]).unwrap();
        let claim = fixed_claim("a", millis(30_000));
        let grant = lock_core::backend::Grant::new(claim.clone(), lock_core::Moment::now(), millis(30_000));
        let errors = [
            backend.try_acquire(&claim).await.map(drop).unwrap_err(),
            backend.acquire(&claim, &lock_core::backend::Stop::new()).await.map(drop).unwrap_err(),
            backend.inspect(&claim.key).await.map(drop).unwrap_err(),
            backend.force_release(&claim.key).await.map(drop).unwrap_err(),
        ];
        for error in errors {
            assert_eq!((error.kind(), error.effect()), (ErrorKind::Rejected, Effect::None), "{error}");
            assert!(error.to_string().contains("use another name or prefix, or delete that key"), "{error}");
            assert_eq!(error.key().map(LockKey::as_str), Some("a"));
        }
        // For an earlier holder the lock is lost.
        let renewed = backend.renew(&[Renew::new(&grant, millis(30_000))]).await.remove(0);
        assert_eq!(renewed.unwrap_err().kind(), ErrorKind::Lost);
        assert_eq!(backend.release(&grant).await.unwrap(), Release::NotHeld);
        backend.abandon(&claim).await.unwrap();
        // There is no additional key, and the data is unchanged.
        assert_eq!(fixture.keys(), [key.as_str()]);
        assert_eq!(fixture.server.command::<Vec<String>>(&["LRANGE", &key, "0", "-1"]).unwrap(), ["theirs"]);
        fixture.server.command::<()>(&["DEL", &key]).unwrap();
    }
}

/// The keys of `Reentrant` have no prefix, so a name may belong to data of the application.
#[tokio::test]
async fn a_forced_release_does_not_delete_a_hash_that_is_not_a_lock() {
    let fixture = Fixture::new();
    let backend = fixture.reentrant(TEST_LIMIT).await;
    let orders = LockKey::new("orders").unwrap();
    for fields in [&["total", "3"][..], &["total", "3", "open", "1"]] {
        fixture.server.command::<()>(&[&["HSET", "orders"], fields].concat()).unwrap();
        let error = backend.force_release(&orders).await.unwrap_err();
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Rejected, Effect::None), "{error}");
        assert!(error.to_string().contains("This hash is not a lock"), "{error}");
        assert!(fixture.exists("orders"));
    }
    fixture.server.command::<()>(&["DEL", "orders"]).unwrap();
    acquire(&*backend, &fixed_claim("orders", millis(30_000))).await;
    assert_eq!(backend.force_release(&orders).await.unwrap(), Release::Released);
    fixture.server.command::<()>(&["HSET", "orders", "2b3c8f0e-6f0f-4b0e-9a3b-1c2d3e4f5a6b:47", "1"]).unwrap();
    assert_eq!(backend.force_release(&orders).await.unwrap(), Release::Released, "a lock of Redisson");
}

#[tokio::test]
async fn a_fence_of_another_type_leaves_no_lock_behind() {
    let fixture = Fixture::new();
    for backend in fixture.each(TEST_LIMIT).await {
        let key = key_of(&*backend, "a");
        let fence = format!("hasp-fence:{{{key}}}");
        fixture.server.command::<()>(&["LPUSH", &fence, "theirs"]).unwrap();
        let error = backend.try_acquire(&fixed_claim("a", millis(30_000))).await.unwrap_err();
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Rejected, Effect::None), "{error}");
        assert!(!fixture.exists(&key));
    }
}

#[tokio::test]
async fn invalid_options_are_refused_at_connect() {
    let fixture = Fixture::new();
    let connection = Connection::connect_with(&fixture.server.url(), long_limit()).await.unwrap();
    let watch = TokenOptions::new().with_unlock(Unlock::Watch);
    let error = Token::from_connection(connection.clone(), watch).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unsupported);
    assert!(error.to_string().contains("needs a pool"), "{error}");
    let error = Token::from_connection(connection, TokenOptions::new().with_prefix("a\n")).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidInput);
    for (config, message) in [
        (without_lock_delay().with_request_limit(Duration::ZERO), "is zero"),
        (long_limit().with_poll_interval(Duration::ZERO), "is zero"),
        (long_limit().with_pinned_connections(0), "is zero"),
        (long_limit().with_client_name("two words"), "without spaces"),
    ] {
        let error = Connection::connect_with(&fixture.server.url(), config).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidInput);
        assert!(error.to_string().contains(message), "{error}");
    }
}

#[tokio::test]
async fn a_name_that_is_reserved_for_the_fence_of_another_lock_is_refused() {
    let fixture = Fixture::new();
    let connection = Connection::connect_with(&fixture.server.url(), long_limit()).await.unwrap();
    let token: Arc<dyn Backend> =
        Arc::new(Token::from_connection(connection.clone(), TokenOptions::new().with_prefix("")).await.unwrap());
    let reentrant: Arc<dyn Backend> =
        Arc::new(Reentrant::from_connection(connection, ReentrantOptions::new()).await.unwrap());
    for backend in [token, reentrant] {
        let error = backend.try_acquire(&fixed_claim("hasp-fence:{a}", millis(30_000))).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidInput);
        assert!(error.to_string().contains("reserved"), "{error}");
        // A name that is only similar is valid.
        let grant = acquire(&*backend, &fixed_claim("hasp-fences", millis(30_000))).await;
        assert_eq!(backend.release(&grant).await.unwrap(), Release::Released);
    }
}
