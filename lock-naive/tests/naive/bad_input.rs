//! Wrong URLs, options and keys. Each gives an error that says what to do and contains no password, and leaves nothing
//! behind.

use std::time::Duration;

use lock_core::backend::Backend;
use lock_core::{Effect, ErrorKind, Lease, LockKey};
use lock_naive::{BlindDelete, GetSet, NaiveOptions, SetnxExpire};
use lock_testkit::RedisServer;
use lock_testkit::fault::{Proxy, Request, WrongAddress};
use lock_testkit::support::{acquire, eventually, fixed_claim};

use crate::fixture::{long_timeout, strategies};

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test]
async fn an_invalid_url_is_invalid_input() {
    for url in ["", "orders", "http://127.0.0.1", "amqp://user:secret@127.0.0.1", "redis://127.0.0.1/not-a-number"] {
        let error = SetnxExpire::connect(url).await.unwrap_err();
        assert_eq!((error.kind(), error.effect()), (ErrorKind::InvalidInput, Effect::None), "{url}: {error}");
        assert!(error.to_string().contains("use a URL such as"), "{error}");
        assert!(!format!("{error} {error:?}").contains("secret"), "{error:?}");
    }
}

#[tokio::test]
async fn a_missing_password_is_rejected_and_passwords_are_never_printed() {
    let server = RedisServer::builder().password("open-sesame").start().unwrap();
    // Without a password, the server refuses the first command. That may be the client crate's own, or our first
    // request.
    let error = match BlindDelete::connect_with(&format!("redis://{}", server.addr()), long_timeout()).await {
        Ok(backend) => backend.try_acquire(&fixed_claim("a", SECOND)).await.unwrap_err(),
        Err(error) => error,
    };
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Rejected, Effect::None), "{error}");

    for backend in strategies(&server.url()).await {
        assert!(backend.try_acquire(&fixed_claim("a", SECOND)).await.unwrap().is_some());
        assert!(!format!("{backend:?}").contains("open-sesame"), "{backend:?}");
    }
}

#[tokio::test]
async fn a_key_of_another_type_is_an_error_and_not_a_lock() {
    let server = RedisServer::start().unwrap();
    for backend in strategies(&server.url()).await {
        let wire_key = format!("hasp:{}:a", backend.name());
        server.command::<()>(&["RPUSH", &wire_key, "not", "a", "lock"]).unwrap();
        let error = backend.try_acquire(&fixed_claim("a", SECOND)).await.unwrap_err();
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Rejected, Effect::None), "{error}");
        assert!(error.to_string().contains("delete it, or set another prefix"), "{error}");
        assert_eq!(server.command::<u64>(&["LLEN", &wire_key]).unwrap(), 3);
        assert_eq!(backend.list("").await.unwrap(), []);
    }
}

#[tokio::test]
async fn invalid_options_are_refused() {
    let options = NaiveOptions::new;
    for (options, message) in [
        (options().with_request_limit(Duration::ZERO), "`request_limit` is zero"),
        (options().with_prefix("a\nb"), "control character"),
    ] {
        let error = BlindDelete::connect_with("redis://127.0.0.1:1", options).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidInput, "{error}");
        assert!(error.to_string().contains(message), "{error}");
    }
}

#[tokio::test]
async fn getset_refuses_a_value_without_an_expiry_time() {
    let server = RedisServer::start().unwrap();
    let backend = GetSet::connect_with(&server.url(), long_timeout()).await.unwrap();
    server.command::<()>(&["SET", "hasp:naive-getset:a", "another program's"]).unwrap();
    let error = backend.try_acquire(&fixed_claim("a", SECOND)).await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Rejected, Effect::None), "{error}");
    assert_eq!(server.command::<String>(&["GET", "hasp:naive-getset:a"]).unwrap(), "another program's");
}

#[tokio::test]
async fn a_ttl_out_of_range_is_refused_before_anything_is_sent() {
    let server = RedisServer::start().unwrap();
    for backend in strategies(&server.url()).await {
        let before = server.commands_processed().unwrap();
        let least = backend.guarantees().min_ttl;
        for ttl in
            [Duration::ZERO, least - Duration::from_nanos(1), Lease::MAX_TTL + Duration::from_nanos(1), Duration::MAX]
        {
            let error = backend.try_acquire(&fixed_claim("a", ttl)).await.unwrap_err();
            assert_eq!((error.kind(), error.effect()), (ErrorKind::InvalidInput, Effect::None), "{error}");
        }
        assert_eq!(server.commands_processed().unwrap(), before);
    }
}

#[tokio::test]
async fn each_error_of_connecting_names_the_server() {
    let protected = RedisServer::builder().password("open-sesame").start().unwrap();
    // This server does not know HELLO, and quotes the arguments of unknown commands in its error.
    let old = RedisServer::builder().config("rename-command", "HELLO \"\"").start().unwrap();
    let (closed, silent) = (WrongAddress::closed().unwrap(), WrongAddress::silent().unwrap());
    let table = [
        (format!("redis://:secret@{closed}"), ErrorKind::Unavailable, format!("{closed} refused the connection")),
        (format!("redis://:secret@{silent}"), ErrorKind::Unavailable, format!("{silent} did not answer")),
        // The empty label fails without a query, so no name server can delay the answer.
        (
            "redis://:secret@no..host.invalid:7000".to_owned(),
            ErrorKind::Unavailable,
            "the host name of no..host.invalid:7000".to_owned(),
        ),
        (format!("redis://:secret@{}", protected.addr()), ErrorKind::Rejected, protected.addr().to_string()),
        (format!("redis://:secret@{}?protocol=3", old.addr()), ErrorKind::Backend, old.addr().to_string()),
        ("redis://:secret#x@127.0.0.1:1".to_owned(), ErrorKind::InvalidInput, "`%23` for `#`".to_owned()),
        ("redis://:secret/x@127.0.0.1:1".to_owned(), ErrorKind::InvalidInput, "`%2F` for `/`".to_owned()),
        ("redis://127.0.0.1:secret".to_owned(), ErrorKind::InvalidInput, "its port is not a number".to_owned()),
    ];
    for (url, kind, message) in table {
        let limit = if message.ends_with("did not answer") { SECOND } else { SECOND * 10 };
        let error = BlindDelete::connect_with(&url, NaiveOptions::new().with_connect_limit(limit)).await.unwrap_err();
        check(&error, kind, Effect::None, &message);
    }
}

#[tokio::test]
async fn a_read_whose_reply_is_lost_has_no_effect() {
    let server = RedisServer::start().unwrap();
    let proxy = Proxy::start(server.addr()).unwrap();
    let connect = async || BlindDelete::connect_with(&server.url_at(proxy.addr()), long_timeout()).await.unwrap();
    let (inspecting, listing) = (connect().await, connect().await);
    let held = acquire(&inspecting, &fixed_claim("a", SECOND * 600)).await;
    let _lost = ["PTTL", "SCAN"].map(|command| proxy.when(Request::command(command)).lose_reply());
    for error in [inspecting.inspect(&held.claim.key).await.unwrap_err(), listing.list("").await.unwrap_err()] {
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::None), "{error}");
    }
}

/// Checks an error and the words that its text must contain. No text may contain the password, or repeat its prefix or
/// its advice.
fn check(error: &lock_core::Error, kind: ErrorKind, effect: Effect, message: &str) {
    let text = error.to_string();
    assert_eq!((error.kind(), error.effect()), (kind, effect), "{text}");
    assert!(text.contains(message), "`{message}` is missing: {text}");
    assert!(!format!("{text} {error:?}").contains("secret"), "{text}");
    assert_eq!(text.matches("naive-blind-delete: ").count(), 1, "{text}");
    assert_eq!(text.matches("; ").count(), 1, "the text gives advice once: {text}");
}

/// The redis crate's manager does not reconnect after such a refusal.
#[tokio::test]
async fn a_client_reconnects_to_a_server_that_has_refused_it() {
    let server = RedisServer::start().unwrap();
    for backend in strategies(&server.url()).await {
        server.command::<()>(&["CONFIG", "SET", "requirepass", "changed"]).unwrap();
        server.command::<u64>(&["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"]).unwrap();
        let key = LockKey::new("a").unwrap();
        eventually("the server refuses the client", async || {
            backend.inspect(&key).await.is_err_and(|error| error.kind() == ErrorKind::Rejected)
        })
        .await;
        server.command::<()>(&["CONFIG", "SET", "requirepass", ""]).unwrap();
        backend.inspect(&key).await.unwrap();
    }
}

#[tokio::test]
async fn a_key_that_another_program_has_replaced_is_not_deleted() {
    let server = RedisServer::start().unwrap();
    for backend in strategies(&server.url()).await {
        let wire_key = format!("hasp:{}:a", backend.name());
        let grant = acquire(&*backend, &fixed_claim("a", SECOND * 60)).await;
        server.command::<()>(&["DEL", &wire_key]).unwrap();
        server.command::<()>(&["RPUSH", &wire_key, "theirs"]).unwrap();
        let error = backend.force_release(&grant.claim.key).await.unwrap_err();
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Rejected, Effect::None), "{error}");
        backend.abandon(&grant.claim).await.unwrap();
        if backend.guarantees().release_check != lock_core::backend::OwnerCheck::None {
            assert_eq!(backend.release(&grant).await.unwrap(), lock_core::Release::NotHeld);
        }
        assert!(server.command::<bool>(&["EXISTS", &wire_key]).unwrap(), "{}", backend.name());
    }
}

#[tokio::test]
async fn a_forced_release_of_getset_spares_a_text_without_a_stamp() {
    let server = RedisServer::start().unwrap();
    let backend = strategies(&server.url()).await.into_iter().find(|backend| backend.name() == "naive-getset").unwrap();
    server.command::<()>(&["SET", "hasp:naive-getset:a", "theirs"]).unwrap();
    let error = backend.force_release(&LockKey::new("a").unwrap()).await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Rejected, Effect::None), "{error}");
    assert!(server.command::<bool>(&["EXISTS", "hasp:naive-getset:a"]).unwrap());
}
