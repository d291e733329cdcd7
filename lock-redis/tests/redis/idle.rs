//! How many requests idle waiters send, and what they do when a message is lost.

use std::sync::Arc;

use futures_util::future::join_all;
use lock_core::backend::Backend;
use lock_core::backend::wait::{FLOOR, PROOF_INTERVAL, WakeSource};
use lock_core::{Moment, Release};
use lock_redis::{Connection, Listener};
use lock_testkit::RedisServer;
use lock_testkit::fault::Request;
use lock_testkit::support::{TEST_LIMIT, Waiter, acquire, eventually, fixed_claim, soon};

use crate::fixture::{Fixture, LONG, long_limit, manager, millis, open, start_cluster};
use crate::waiting::manager_with_pushes;

/// How often the server has received this command.
pub(crate) fn calls(server: &RedisServer, command: &str) -> u64 {
    let info: String = server.command(&["INFO", "commandstats"]).unwrap();
    let line = info.lines().find_map(|line| line.strip_prefix(&format!("cmdstat_{command}:calls=")));
    line.map_or(0, |line| line.split(',').next().unwrap().parse().unwrap())
}

/// A subscription that the server has confirmed. Its waiter may sleep for long as long as it has a proof.
pub(crate) async fn listen(connection: &Connection, channel: &str) -> Listener {
    let listener = connection.subscribe(channel).unwrap();
    eventually("the subscription is confirmed", async || listener.proven_until().is_some()).await;
    listener
}

/// `lock-core` tests the whole schedule, in virtual time.
#[tokio::test]
async fn an_idle_waiter_sleeps_longer_each_time() {
    let play = async |fixture: &Fixture, backend: Arc<dyn Backend>| {
        acquire(&*backend, &fixed_claim("a", LONG)).await;
        let (began, before) = (Moment::now(), fixture.proxy.count("EVALSHA"));
        let waiter = Waiter::start(backend, fixed_claim("a", LONG)).await;
        // Two attempts come before the first sleep, and one after each. The jitter takes up to a quarter.
        eventually("it has slept three times", async || fixture.proxy.count("EVALSHA") - before >= 2 + 3).await;
        assert!(Moment::now() >= began.saturating_add(FLOOR * (1 + 2 + 4) * 3 / 4));
        waiter.cancel();
    };
    let (of_token, of_reentrant) = (Fixture::new(), Fixture::new());
    let (token, reentrant) = (of_token.token(TEST_LIMIT).await, of_reentrant.reentrant(TEST_LIMIT).await);
    tokio::join!(play(&of_token, token), play(&of_reentrant, reentrant));
}

#[tokio::test]
async fn one_request_proves_a_connection_for_all_its_waiters() {
    let (cluster, servers) = (start_cluster(), [(); 3].map(|()| RedisServer::start().unwrap()));
    let (pushing, pushes) = manager_with_pushes(&servers[1]).await;
    let plain = Connection::from_manager(manager(&servers[2].url()).await, long_limit()).await.unwrap();
    let ways = [
        (&servers[..1], open(&servers[0].url(), TEST_LIMIT).await),
        (&servers[1..2], Connection::from_manager_with_pushes(pushing, pushes, long_limit()).await.unwrap()),
        (&servers[2..], plain.with_pubsub(redis::Client::open(servers[2].url()).unwrap())),
        (&cluster[..3], Connection::connect_cluster(&cluster.urls(), long_limit()).await.unwrap()),
    ];
    join_all(ways.map(async |(servers, connection)| {
        let listeners = join_all((0..50).map(async |number| listen(&connection, &format!("{number}")).await)).await;
        let began = std::time::Instant::now();
        servers.iter().for_each(|server| server.command(&["CONFIG", "RESETSTAT"]).unwrap());
        let latest = listeners.iter().map(Listener::proven_until).max().unwrap();
        eventually("all have a new proof", async || listeners.iter().all(|one| one.proven_until() > latest)).await;
        for server in servers {
            // A connection is checked with PING, HELLO, or both.
            let checks = calls(server, "ping").max(calls(server, "hello"));
            assert!(checks <= began.elapsed().as_secs() / PROOF_INTERVAL.as_secs() + 2, "{checks}: {connection:?}");
        }
    }))
    .await;
}

#[tokio::test]
async fn a_lost_message_only_delays_the_waiter() {
    let fixture = Fixture::new();
    let (holder, waiting) = (fixture.direct().await, fixture.token(TEST_LIMIT).await);
    let lost = fixture.proxy.when_pushed(Request::command("message")).discard();
    let grant = acquire(&*holder, &fixed_claim("a", LONG)).await;
    let before = calls(&fixture.server, "evalsha");
    let waiter = Waiter::start(waiting, fixed_claim("a", LONG)).await;
    eventually("it has subscribed and tried again", async || calls(&fixture.server, "evalsha") >= before + 2).await;

    assert_eq!(holder.release(&grant).await.unwrap(), Release::Released);
    soon(lost.seen()).await;
    waiter.granted().await;
    assert_eq!(fixture.proxy.connections(), 1, "the connection was not lost");
}

#[tokio::test]
async fn a_silent_connection_is_noticed_without_an_attempt_of_its_waiter() {
    let (fixture, limit) = (Fixture::new(), millis(500));
    let listener = listen(&open(&fixture.proxy_url(), limit).await, "a").await;
    let (woken, connections) = (listener.woken(), fixture.proxy.connections());
    fixture.proxy.silence_connections();
    assert!(listener.proven_until() <= Some(Moment::now().saturating_add(PROOF_INTERVAL + limit)));
    soon(woken).await;
    eventually("the client reconnects", async || fixture.proxy.connections() > connections).await;
}

#[tokio::test]
async fn a_connection_that_answers_no_request_is_replaced_although_messages_arrive() {
    let fixture = Fixture::new();
    let _listener = listen(&open(&fixture.proxy_url(), millis(500)).await, "a").await;
    let connections = fixture.proxy.connections();
    let _stuck = fixture.proxy.when(Request::any()).hold_request();
    eventually("the client reconnects", async || {
        fixture.server.command::<()>(&["PUBLISH", "a", "0"]).unwrap();
        fixture.proxy.connections() > connections
    })
    .await;
}

/// The connection is alive, but the subscription has ended, because the user has lost the permission.
#[tokio::test]
async fn a_live_connection_without_the_subscription_proves_nothing() {
    let server = RedisServer::builder().config("user", "app on >secret ~* &* +@all").start().unwrap();
    let connection = open(&format!("redis://app:secret@{}", server.addr()), TEST_LIMIT).await;
    let (revoked, kept) = (listen(&connection, "revoked").await, listen(&connection, "kept").await);
    server.command::<()>(&["ACL", "SETUSER", "app", "resetchannels", "&kept"]).unwrap();
    // The server closes the connection. The first proof is the new subscription, and the second one a check.
    for _ in 0..2 {
        let last = kept.proven_until();
        eventually("the other channel has a new proof", async || kept.proven_until() > last).await;
    }
    assert_eq!(revoked.proven_until(), None);
}

/// The connection and the subscription are alive, but the task that receives the pushes has ended.
#[test]
fn a_live_connection_without_a_receiver_for_pushes_proves_nothing() {
    let runtime = || tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let (first, second) = (runtime(), runtime());
    let server = RedisServer::start().unwrap();
    let (manager, pushes) = second.block_on(manager_with_pushes(&server));
    let connection = first.block_on(Connection::from_manager_with_pushes(manager, pushes, long_limit())).unwrap();
    let listener = second.block_on(listen(&connection, "a"));
    drop(first);
    // In this time the client subscribes again, and checks the connection.
    std::thread::sleep(PROOF_INTERVAL + FLOOR);
    assert_eq!(listener.proven_until(), None);
}
