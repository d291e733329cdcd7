//! How waiters are woken, and how many requests and subscriptions they need.

use std::sync::Arc;

use futures_util::future::join_all;
use lock_core::backend::wait::{FLOOR, WakeSource};
use lock_core::backend::{Backend, Stop, WakeUp};
use lock_core::{Moment, Release};
use lock_redis::{Channel, Connection, Token, TokenOptions, lab};
use lock_testkit::RedisServer;
use lock_testkit::fault::Request;
use lock_testkit::support::{TEST_LIMIT, Waiter, acquire, eventually, fixed_claim, soon};
use lock_testkit::tier::quick_or_full;

use crate::fixture::{
    Fixture, LONG, SHORT_TTL, long_limit, manager, manager_config, millis, open, pool, renewed, with_each_strategy,
};
use crate::idle::{calls, listen};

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
    let grant = acquire(&*holder, &fixed_claim("a", millis(60_000))).await;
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
        until_faster_than_the_floor(async |name| {
            acquire(&*backend, &fixed_claim(name, millis(100))).await;
            soon(backend.acquire(&fixed_claim(name, LONG), &Stop::new())).await.unwrap().unwrap();
        })
        .await;
    }
}

/// PTTL is 0 in the last millisecond of a lock. If a waiter took that for a lock without a ttl, it would sleep for a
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
async fn nothing_is_sent_after_many_cycles() {
    with_each_strategy(TEST_LIMIT, async |fixture, backend| {
        let locks = renewed(&backend, SHORT_TTL);
        for number in 0..quick_or_full(100, 1_000) {
            let guard = locks.lock(format!("{}", number % 7)).unwrap().acquire().await.unwrap();
            assert_eq!(guard.release().await.unwrap(), Release::Released);
        }
        let monitor = fixture.server.monitor().unwrap();
        // A renewal would be due in this time.
        tokio::time::sleep(SHORT_TTL / 2).await;
        assert_eq!(monitor.commands().unwrap(), []);
        assert!(locks.lock("a").unwrap().try_acquire().await.unwrap().is_some());
    })
    .await;
}

#[tokio::test]
async fn one_subscription_serves_all_waiters_of_a_key_and_ends_with_the_last() {
    let fixture = Fixture::new();
    let backend = fixture.token(TEST_LIMIT).await;
    acquire(&*backend, &fixed_claim("a", millis(60_000))).await;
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
    assert_eq!(fixture.proxy.count("SUBSCRIBE"), 2, "one for the test of the permissions, and one for all waiters");
}

#[tokio::test]
async fn a_client_that_waits_for_a_lock_again_and_again_subscribes_once() {
    let fixture = Fixture::new();
    let (holder, waiting) = (fixture.direct().await, fixture.token(TEST_LIMIT).await);
    let (began, before) = (std::time::Instant::now(), fixture.proxy.count("SUBSCRIBE"));
    for _ in 0..20 {
        let grant = acquire(&*holder, &fixed_claim("a", millis(60_000))).await;
        let waiter = Waiter::start(Arc::clone(&waiting), fixed_claim("a", millis(60_000))).await;
        assert_eq!(holder.release(&grant).await.unwrap(), Release::Released);
        assert_eq!(waiting.release(&waiter.granted().await).await.unwrap(), Release::Released);
    }
    // A subscription ends after a second without a waiter.
    assert!(fixture.proxy.count("SUBSCRIBE") - before <= 1 + began.elapsed().as_secs());
    eventually("no subscription is left", async || subscribers(&fixture, "a") == 0).await;
}

/// The server has ended the subscription, and the client does not know it yet. A release now sends no message.
#[tokio::test]
async fn a_waiter_that_comes_while_its_channel_is_unsubscribed_is_woken() {
    let fixture = Fixture::new();
    let connection = open(&fixture.proxy_url(), TEST_LIMIT).await;
    let unsubscribed = fixture.proxy.when(Request::command("UNSUBSCRIBE")).hold_reply();
    let channel = lab::channel_of("hasp:a");
    drop(listen(&connection, &channel).await);
    soon(unsubscribed.seen()).await;
    assert_eq!(subscribers(&fixture, "a"), 0);

    let next = connection.subscribe(&channel).unwrap();
    let woken = next.woken();
    unsubscribed.release();
    soon(woken).await;
    eventually("the channel is subscribed again", async || subscribers(&fixture, "a") == 1).await;
}

#[tokio::test]
async fn subscriptions_that_end_together_share_a_round_trip() {
    let fixture = Fixture::new();
    let connection = open(&fixture.proxy_url(), TEST_LIMIT * 2).await;
    let _first_reply = fixture.proxy.when(Request::command("UNSUBSCRIBE")).hold_reply();
    drop(join_all((0..200).map(async |number| listen(&connection, &format!("{number}")).await)).await);
    // Each is kept for a second. This blocks the client until all are due.
    std::thread::sleep(millis(1_100));
    let channels = || fixture.server.command::<Vec<String>>(&["PUBSUB", "CHANNELS"]).unwrap();
    eventually("no subscription is left", async || channels().is_empty()).await;
}

#[tokio::test]
async fn a_waiter_over_a_manager_with_pushes_is_woken_by_push() {
    let fixture = Fixture::new();
    let (manager, pushes) = manager_with_pushes(&fixture.server).await;
    let connection = Connection::from_manager_with_pushes(manager, pushes, long_limit()).await.unwrap();
    let backend = Token::from_connection(connection, TokenOptions::new()).await.unwrap();
    assert_woken_by_push(&fixture, Arc::new(backend)).await;
}

#[tokio::test]
async fn waiters_over_a_manager_or_a_pool_without_pushes_poll() {
    let fixture = Fixture::new();
    let config = long_limit().with_poll_interval(millis(20));
    let manager = manager(&fixture.server.url()).await;
    let pool = pool(&fixture.server.url());
    for connection in [
        Connection::from_manager(manager, config.clone()).await.unwrap(),
        Connection::from_pool(pool, config).await.unwrap(),
    ] {
        let backend = Token::from_connection(connection, TokenOptions::new()).await.unwrap();
        assert_eq!(backend.guarantees().wake_up, WakeUp::Poll);
        // A release over such a connection still wakes waiters that are subscribed.
        let polling: Arc<dyn Backend> = Arc::new(backend);
        let subscribing = fixture.direct().await;
        let grant = acquire(&*polling, &fixed_claim("a", millis(60_000))).await;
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

pub(crate) async fn manager_with_pushes(
    server: &RedisServer,
) -> (redis::aio::ConnectionManager, tokio::sync::mpsc::UnboundedReceiver<redis::PushInfo>) {
    let (sender, pushes) = tokio::sync::mpsc::unbounded_channel();
    let client = redis::Client::open(format!("{}?protocol=resp3", server.url())).unwrap();
    (client.get_connection_manager_with_config(manager_config().set_push_sender(sender)).await.unwrap(), pushes)
}

pub(crate) async fn assert_woken_by_push(fixture: &Fixture, backend: Arc<dyn Backend>) {
    let holder = fixture.direct().await;
    until_faster_than_the_floor(async |name| {
        let grant = acquire(&*holder, &fixed_claim(name, LONG)).await;
        let before = calls(&fixture.server, "evalsha");
        let waiter = Waiter::start(Arc::clone(&backend), fixed_claim(name, LONG)).await;
        eventually("it has subscribed and tried again", async || calls(&fixture.server, "evalsha") >= before + 2).await;
        assert_eq!(holder.release(&grant).await.unwrap(), Release::Released);
        waiter.granted().await;
    })
    .await;
}

/// Plays waits for new locks, until one ends sooner than a waiter that only sleeps can ever try again. No option makes
/// that sleep longer. A slow wait proves nothing, because the machine may be busy.
#[allow(clippy::future_not_send, reason = "the test awaits it on its own thread")]
async fn until_faster_than_the_floor(wait: impl AsyncFn(&str)) {
    eventually("a wait ends before the floor", async || {
        let floor = Moment::now().saturating_add(FLOOR * 3 / 4);
        wait(&fastrand::u64(..).to_string()).await;
        let is_early = Moment::now() < floor;
        if !is_early {
            lock_testkit::repetition::report("a wait for a wake-up", "it was no faster than polling");
        }
        is_early
    })
    .await;
}

#[tokio::test]
async fn a_release_counts_each_waiter_on_its_own_connection_and_no_unused_subscription() {
    let server = RedisServer::start().unwrap();
    let connection = open(&server.url(), TEST_LIMIT).await;
    let waiters = || [0, 1, 2, 3, 7].map(|answer| Channel::waiters(&connection, "a", answer));
    let listener = connection.subscribe("a").unwrap();
    eventually("the client is subscribed", async || listener.proven_until().is_some()).await;
    assert_eq!(waiters(), [0, 0, 0, 1, 5]);
    let second = connection.subscribe("a");
    assert_eq!(waiters(), [0, 0, 0, 2, 6]);
    drop((listener, second));
    assert_eq!(waiters(), [0, 0, 0, 0, 4]);
}
