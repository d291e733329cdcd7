//! A separate connection for pub/sub, added to a pool or a manager. The poll interval is a minute here, so a waiter
//! that is not woken by a message is late.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use lock_core::backend::{Backend, WakeUp};
use lock_core::{ErrorKind, Release};
use lock_redis::{Connection, ConnectionOptions, Credentials, Token, TokenOptions};
use lock_testkit::RedisServer;
use lock_testkit::fault::WrongAddress;
use lock_testkit::support::{TEST_LIMIT, Waiter, acquire, eventually, fixed_claim, soon};

use crate::fixture::{Fixture, LONG, SHORT_LIMIT, manager_config, millis, pool, renewed, requests, without_lock_delay};
use crate::waiting::{assert_woken_by_push, subscribers};

fn options(limit: Duration) -> ConnectionOptions {
    without_lock_delay().with_request_limit(limit).with_poll_interval(TEST_LIMIT)
}

fn client(url: &str, protocol: &str) -> redis::Client {
    redis::Client::open(format!("{url}?protocol={protocol}")).unwrap()
}

async fn token(connection: Connection) -> Arc<dyn Backend> {
    Arc::new(Token::from_connection(connection, TokenOptions::new()).await.unwrap())
}

async fn managed(url: &str, protocol: &str, limit: Duration) -> Connection {
    let manager = client(url, protocol).get_connection_manager_with_config(manager_config()).await.unwrap();
    Connection::from_manager(manager, options(limit)).await.unwrap()
}

async fn over_a_manager(url: &str, protocol: &str, limit: Duration) -> Arc<dyn Backend> {
    token(managed(url, protocol, limit).await.with_pubsub(client(url, protocol))).await
}

async fn pooled(url: &str) -> Connection {
    Connection::from_pool(pool(url), options(TEST_LIMIT)).await.unwrap()
}

#[tokio::test]
async fn waiters_over_a_pool_and_over_managers_are_woken_by_push() {
    let fixture = Fixture::new();
    let url = fixture.server.url();
    for (connection, backend) in [
        ("a pool", token(pooled(&url).await.with_pubsub(client(&url, "resp3"))).await),
        ("a RESP2 manager", over_a_manager(&url, "resp2", TEST_LIMIT).await),
        ("a RESP3 manager", over_a_manager(&url, "resp3", TEST_LIMIT).await),
    ] {
        assert_eq!(backend.guarantees().wake_up, WakeUp::Push, "{connection}");
        assert_woken_by_push(&fixture, backend).await;
    }
}

#[tokio::test]
async fn a_killed_pubsub_connection_is_replaced() {
    let fixture = Fixture::new();
    let holder = fixture.direct().await;
    let url = fixture.server.url();
    let waiting = token(pooled(&url).await.with_pubsub(client(&url, "resp2"))).await;
    let grant = acquire(&*holder, &fixed_claim("a", Duration::from_secs(300))).await;
    let locks = renewed(&waiting, millis(5_000));
    let waiter = tokio::spawn(async move { locks.lock("a").unwrap().acquire().await });
    eventually("the waiter is subscribed", async || subscribers(&fixture, "a") == 1).await;
    // This also kills the connection of the holder, because it has tested the permission to subscribe.
    fixture.server.command::<u64>(&["CLIENT", "KILL", "TYPE", "pubsub"]).unwrap();
    eventually("the waiter is subscribed again", async || subscribers(&fixture, "a") == 1).await;
    assert_eq!(holder.release(&grant).await.unwrap(), Release::Released);
    drop(soon(waiter).await.unwrap().unwrap());
}

/// The connection for requests is alive, but the one with the subscription is silent.
#[tokio::test]
async fn a_silent_pubsub_connection_is_replaced() {
    let fixture = Fixture::new();
    let holder = fixture.direct().await;
    let connection = managed(&fixture.server.url(), "resp2", SHORT_LIMIT).await;
    let waiting = token(connection.with_pubsub(client(&fixture.proxy_url(), "resp2"))).await;
    let grant = acquire(&*holder, &fixed_claim("a", Duration::from_secs(300))).await;
    let locks = renewed(&waiting, millis(5_000));
    let waiter = tokio::spawn(async move { locks.lock("a").unwrap().acquire().await });
    eventually("the waiter is subscribed", async || subscribers(&fixture, "a") == 1).await;
    fixture.proxy.silence_connections();
    eventually("the client reconnects", async || fixture.proxy.connections() == 2).await;
    eventually("the waiter is subscribed on the new connection", async || subscribers(&fixture, "a") == 2).await;
    assert_eq!(holder.release(&grant).await.unwrap(), Release::Released);
    drop(soon(waiter).await.unwrap().unwrap());
}

#[test]
fn a_pubsub_connection_is_replaced_when_its_runtime_has_ended() {
    let runtime = || tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let (first, second) = (runtime(), runtime());
    let fixture = Fixture::new();
    let url = fixture.server.url();
    let connection = second.block_on(managed(&url, "resp2", TEST_LIMIT)).with_pubsub(client(&url, "resp2"));
    let backend = first.block_on(token(connection));
    // The first runtime also runs the owner of the subscriptions.
    first.block_on(assert_woken_by_push(&fixture, Arc::clone(&backend)));
    drop(first);
    second.block_on(assert_woken_by_push(&fixture, backend));
}

#[tokio::test]
async fn waiters_poll_without_the_permission_to_subscribe_or_if_the_servers_differ() {
    let another = RedisServer::start().unwrap();
    for (channels, other_url, wake_up) in [
        ("allchannels", None, WakeUp::Push),
        ("resetchannels", None, WakeUp::Poll),
        ("allchannels", Some(another.url()), WakeUp::Poll),
    ] {
        let permissions = format!("app on >secret ~* {channels} +@all");
        let server = RedisServer::builder().config("user", &permissions).start().unwrap();
        let url = format!("redis://app:secret@{}", server.addr());
        let count_channels = client(other_url.as_ref().unwrap_or(&url), "resp2");
        let backend = token(pooled(&url).await.with_pubsub(count_channels)).await;
        assert_eq!(backend.guarantees().wake_up, wake_up, "{channels}, {other_url:?}");
    }
}

/// Waiters wait for a permit without a timeout, and not for a connection of the pool, which has one.
#[tokio::test]
async fn a_crowd_of_waiters_leaves_a_connection_of_the_pool_free() {
    let fixture = Fixture::new();
    let pool = pool(&fixture.proxy_url());
    let connection = Connection::from_pool(pool.clone(), options(LONG)).await.unwrap();
    let backend = token(connection.with_pubsub(client(&fixture.server.url(), "resp3"))).await;
    let held = acquire(&*backend, &fixed_claim("a", LONG)).await;
    let waiters = join_all((0..300).map(|_| Waiter::start(Arc::clone(&backend), fixed_claim("a", LONG)))).await;

    let attempts = fixture.proxy.when(requests(&*backend).acquire).every_time().hold_request();
    fixture.server.command::<()>(&["PUBLISH", "hasp-released:{hasp:a}", ""]).unwrap();
    eventually("the waiters try again", async || attempts.times_seen() + 1 >= pool.status().max_size as u64).await;
    assert_eq!(pool.status().waiting, 0);
    assert_eq!(soon(backend.release(&held)).await.unwrap(), Release::Released);
    waiters.into_iter().for_each(Waiter::cancel);
}

#[tokio::test]
async fn a_pubsub_connection_uses_the_credentials_provider() {
    let server = RedisServer::builder().config("requirepass", "secret").start().unwrap();
    let manager = client(&format!("redis://:secret@{}", server.addr()), "resp3")
        .get_connection_manager_with_config(manager_config())
        .await
        .unwrap();
    let options = options(TEST_LIMIT).with_credentials(Credentials::new("default", "secret"));
    let connection = Connection::from_manager(manager, options).await.unwrap();
    let backend = token(connection.with_pubsub(client(&format!("redis://{}", server.addr()), "resp2"))).await;
    assert_eq!(backend.guarantees().wake_up, WakeUp::Push);
}

#[tokio::test]
async fn an_unreachable_pubsub_server_is_an_error() {
    let fixture = Fixture::new();
    let closed = WrongAddress::closed().unwrap();
    let connection = pooled(&fixture.server.url()).await.with_pubsub(client(&format!("redis://{closed}"), "resp2"));
    let error = Token::from_connection(connection, TokenOptions::new()).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
    assert!(error.to_string().contains(&closed.to_string()), "{error}");
}
