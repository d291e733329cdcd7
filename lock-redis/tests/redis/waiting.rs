//! How waiters are woken, and how many requests and subscriptions they need.

use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::wait::FLOOR;
use lock_core::backend::{Backend, Stop, WakeUp};
use lock_core::{Lease, Locks, Moment, Options, Release};
use lock_redis::{Connection, ConnectionOptions, Token, TokenOptions, lab};
use lock_testkit::RedisServer;
use lock_testkit::fault::Request;
use lock_testkit::support::{TEST_LIMIT, Waiter, acquire_with_retries, eventually, fixed_claim, soon};

use crate::fixture::{Fixture, millis, renewed};

/// How many clients are subscribed to the channel of a token lock.
pub(crate) fn subscribers(fixture: &Fixture, name: &str) -> u64 {
    let channel = format!("hasp-released:{{hasp:{name}}}");
    fixture.server.command::<(String, u64)>(&["PUBSUB", "NUMSUB", &channel]).unwrap().1
}

#[tokio::test]
async fn a_waiter_whose_connection_is_killed_still_acquires() {
    let fixture = Fixture::new();
    let holder = fixture.direct().await;
    let waiting = fixture.token(TEST_LIMIT).await;
    let grant = acquire_with_retries(&*holder, &fixed_claim("a", millis(60_000))).await;
    let locks = renewed(&waiting, millis(5_000));
    let waiter = tokio::spawn(async move { locks.lock("a").unwrap().acquire().await });
    eventually("the waiter is subscribed", async || subscribers(&fixture, "a") == 1).await;
    let killed: u64 = fixture.server.command(&["CLIENT", "KILL", "TYPE", "pubsub"]).unwrap();
    assert_eq!(killed, 1);
    eventually("the waiter is subscribed again", async || subscribers(&fixture, "a") == 1).await;
    assert_eq!(holder.release(&grant).await.unwrap(), Release::Released);
    drop(soon(waiter).await.unwrap().unwrap());
}

#[tokio::test]
async fn the_end_of_a_crashed_holders_lease_is_noticed() {
    let fixture = Fixture::new();
    for backend in fixture.each(TEST_LIMIT).await {
        let ttl = millis(100);
        let mut late = Vec::new();
        for _ in 0..5 {
            acquire_with_retries(&*backend, &fixed_claim("a", ttl)).await;
            let ended_by = Moment::now().saturating_add(ttl);
            let guard = soon(renewed(&backend, millis(5_000)).lock("a").unwrap().acquire()).await.unwrap();
            late.push(Moment::now().saturating_duration_since(ended_by));
            assert_eq!(guard.release().await.unwrap(), Release::Released);
        }
        late.sort();
        // A waiter that only slept for its floor would be half a second late or more.
        assert!(late[2] < millis(350), "{late:?}");
    }
}

/// PTTL is 0 in the last millisecond of a lock. If a waiter took that for a lock without an end, it would sleep for a
/// whole heartbeat.
#[test]
fn a_fair_lock_that_is_about_to_end_has_time_left() {
    let server = RedisServer::start().unwrap();
    let mut ask = vec!["EVAL", lab::FAIR_SCRIPTS.acquire, "4", "lock", "fence", "queue", "alive"];
    ask.extend(["ours", "entry", "60000", "PUBLISH", "hasp-granted:", "3000", "30000", "15000", ""]);
    for _ in 0..200 {
        server.command::<()>(&["SET", "lock", "another client's", "PX", "2"]).unwrap();
        // The answer to a busy lock begins with a zero, and then has the remaining time.
        while let [0, remaining, ..] = server.command::<Vec<i64>>(&ask).unwrap()[..] {
            assert!(remaining > 0, "{remaining}");
        }
        server.command::<()>(&["DEL", "lock"]).unwrap();
    }
}

#[tokio::test]
async fn nothing_is_sent_after_a_thousand_cycles() {
    let fixture = Fixture::new();
    for backend in fixture.each(TEST_LIMIT).await {
        let ttl = millis(300);
        let locks = renewed(&backend, ttl);
        for number in 0..1_000 {
            let guard = locks.lock(format!("{}", number % 7)).unwrap().acquire().await.unwrap();
            assert_eq!(guard.release().await.unwrap(), Release::Released);
        }
        let monitor = fixture.server.monitor().unwrap();
        tokio::time::sleep(ttl * 3).await;
        assert_eq!(monitor.commands().unwrap(), []);
        assert!(locks.lock("a").unwrap().try_acquire().await.unwrap().is_some());
    }
}

#[tokio::test]
async fn one_subscription_serves_all_waiters_of_a_key_and_ends_with_the_last() {
    let fixture = Fixture::new();
    let backend = fixture.token(TEST_LIMIT).await;
    acquire_with_retries(&*backend, &fixed_claim("a", millis(60_000))).await;
    let stops = [Stop::new(), Stop::new(), Stop::new()];
    let waiters = stops.clone().map(|stop| {
        let backend = Arc::clone(&backend);
        tokio::spawn(async move { backend.acquire(&fixed_claim("a", millis(500)), &stop).await.map(|_| ()) })
    });
    eventually("all have found the lock busy", async || stops.iter().all(Stop::is_waiting)).await;
    eventually("the waiters are subscribed", async || subscribers(&fixture, "a") == 1).await;
    let mut left = waiters.len();
    for waiter in waiters {
        assert_eq!(subscribers(&fixture, "a"), 1, "{left} waiters are left");
        waiter.abort();
        assert!(waiter.await.unwrap_err().is_cancelled());
        left -= 1;
    }
    eventually("no subscription is left", async || subscribers(&fixture, "a") == 0).await;
    assert_eq!(fixture.proxy.count("SUBSCRIBE"), 2, "one for the test of the rights, and one for all waiters");
}

#[tokio::test]
async fn a_client_that_waits_for_a_lock_again_and_again_subscribes_once() {
    let fixture = Fixture::new();
    let (holder, waiting) = (fixture.direct().await, fixture.token(TEST_LIMIT).await);
    let subscribed_before = fixture.proxy.count("SUBSCRIBE");
    for _ in 0..20 {
        let grant = acquire_with_retries(&*holder, &fixed_claim("a", millis(60_000))).await;
        let waiter = Waiter::start(Arc::clone(&waiting), fixed_claim("a", millis(60_000))).await;
        assert_eq!(holder.release(&grant).await.unwrap(), Release::Released);
        assert_eq!(waiting.release(&waiter.granted().await).await.unwrap(), Release::Released);
    }
    assert_eq!(fixture.proxy.count("SUBSCRIBE") - subscribed_before, 1);
    eventually("no subscription is left", async || subscribers(&fixture, "a") == 0).await;
}

/// The server has ended the subscription, and the client does not know it yet. A release now sends no message.
#[tokio::test]
async fn a_waiter_that_comes_while_its_channel_is_unsubscribed_is_woken() {
    let fixture = Fixture::new();
    let (holder, waiting) = (fixture.direct().await, fixture.token(TEST_LIMIT).await);
    let grant = acquire_with_retries(&*holder, &fixed_claim("a", millis(60_000))).await;
    let first = Waiter::start(Arc::clone(&waiting), fixed_claim("a", millis(60_000))).await;
    eventually("the first waiter is subscribed", async || subscribers(&fixture, "a") == 1).await;
    let unsubscribed = fixture.proxy.when(Request::command("UNSUBSCRIBE")).hold_reply();
    first.stop();
    assert!(first.ended().await.unwrap().is_none());
    soon(unsubscribed.seen()).await;
    assert_eq!(subscribers(&fixture, "a"), 0);
    let attempts = fixture.proxy.count("EVALSHA");
    let next = tokio::spawn(async move { waiting.acquire(&fixed_claim("a", millis(60_000)), &Stop::new()).await });
    eventually("the next waiter has tried", async || fixture.proxy.count("EVALSHA") > attempts).await;
    assert_eq!(holder.release(&grant).await.unwrap(), Release::Released);
    let since = Moment::now();
    unsubscribed.release();
    assert!(soon(next).await.unwrap().unwrap().is_some());
    let waited = Moment::now().saturating_duration_since(since);
    assert!(waited < FLOOR / 2, "the waiter slept for its floor: {waited:?}");
}

#[tokio::test]
async fn a_waiter_over_a_manager_with_pushes_is_woken_by_push() {
    let fixture = Fixture::new();
    let (sender, pushes) = tokio::sync::mpsc::unbounded_channel();
    let client = redis::Client::open(format!("{}?protocol=resp3", fixture.server.url())).unwrap();
    let config = redis::aio::ConnectionManagerConfig::new().set_push_sender(sender);
    let manager = client.get_connection_manager_with_config(config).await.unwrap();
    let connection = Connection::from_manager_with_pushes(manager, pushes, ConnectionOptions::new()).await.unwrap();
    let backend = Token::from_connection(connection, TokenOptions::new()).await.unwrap();
    let hand_over = median_hand_over(&fixture, Arc::new(backend)).await;
    assert!(hand_over < millis(300), "{hand_over:?}");
}

#[tokio::test]
async fn waiters_over_a_manager_or_a_pool_without_pushes_poll() {
    let fixture = Fixture::new();
    let config = ConnectionOptions::new().with_poll_interval(millis(20));
    let manager = redis::Client::open(fixture.server.url()).unwrap().get_connection_manager().await.unwrap();
    let pool = deadpool_redis::Config::from_url(fixture.server.url());
    let pool = pool.create_pool(Some(deadpool_redis::Runtime::Tokio1)).unwrap();
    for connection in [
        Connection::from_manager(manager, config.clone()).await.unwrap(),
        Connection::from_pool(pool, config).await.unwrap(),
    ] {
        let backend = Token::from_connection(connection, TokenOptions::new()).await.unwrap();
        assert_eq!(backend.guarantees().wake_up, WakeUp::Poll);
        // A release over such a connection still wakes waiters that are subscribed.
        let polling: Arc<dyn Backend> = Arc::new(backend);
        let subscribing = fixture.direct().await;
        let grant = acquire_with_retries(&*polling, &fixed_claim("a", millis(60_000))).await;
        let locks = renewed(&subscribing, millis(5_000));
        let waiter = tokio::spawn(async move { locks.lock("a").unwrap().acquire().await });
        eventually("the waiter is subscribed", async || subscribers(&fixture, "a") == 1).await;
        assert_eq!(polling.release(&grant).await.unwrap(), Release::Released);
        let guard = soon(waiter).await.unwrap().unwrap();
        let waiting = renewed(&polling, millis(5_000));
        let waiter = tokio::spawn(async move { waiting.lock("a").unwrap().acquire().await });
        tokio::time::sleep(millis(60)).await;
        assert_eq!(guard.release().await.unwrap(), Release::Released);
        drop(soon(waiter).await.unwrap().unwrap());
        eventually("the lock is free again", async || !fixture.exists("hasp:a")).await;
    }
}

/// The median time from a release to the grant for one waiter. Without a push it is half the floor or more.
pub(crate) async fn median_hand_over(fixture: &Fixture, backend: Arc<dyn Backend>) -> Duration {
    let holder = fixture.direct().await;
    let options = Options::new().with_lease(Lease::renewed(Duration::from_secs(20)));
    let locks = Locks::with_options(backend, options);
    let mut times = Vec::new();
    for _ in 0..9 {
        let grant = acquire_with_retries(&*holder, &fixed_claim("h", millis(60_000))).await;
        let lock = locks.lock("h").unwrap();
        let waiter = tokio::spawn(async move {
            let guard = lock.acquire().await.unwrap();
            (Moment::now(), guard)
        });
        eventually("the waiter is subscribed", async || subscribers(fixture, "h") == 1).await;
        // In this time the waiter finishes its second attempt, and begins to sleep.
        tokio::time::sleep(millis(50)).await;
        let released_at = Moment::now();
        assert_eq!(holder.release(&grant).await.unwrap(), Release::Released);
        let (granted_at, guard) = soon(waiter).await.unwrap();
        times.push(granted_at.saturating_duration_since(released_at));
        assert_eq!(guard.release().await.unwrap(), Release::Released);
    }
    times.sort();
    times[times.len() / 2]
}
