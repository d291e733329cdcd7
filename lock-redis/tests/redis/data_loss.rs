//! The server loses its data: holders find out at once, and new grants wait for the lock delay. Only these tests do not
//! accept that risk.
//!
//! The leases are so long that no ordinary renewal reveals a loss. A delayed grant is recognised by its renewal.

#![allow(clippy::future_not_send, reason = "each test runs on one thread")]

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use lock_core::backend::{Backend, Stop};
use lock_core::{Error, ErrorKind, LockGuard, LossReason, Moment};
use lock_redis::{Connection, ConnectionOptions, Fair, FairOptions, Reentrant, ReentrantOptions, Token, TokenOptions};
use lock_testkit::fault::{Proxy, Request};
use lock_testkit::support::{TEST_LIMIT, acquire, acquire_with_retries, block_until, eventually, fixed_claim, soon};
use lock_testkit::{RedisCluster, RedisSentinel, RedisServer};

use crate::failovers::count;
use crate::fixture::{
    Fixture, LONG, command_after_failover, fixed, key_of, millis, renewed, requests, start_cluster, start_sentinel,
    until_renewed,
};

const LOCK_DELAY: Duration = Duration::from_secs(2);
const MARKER: &str = "hasp-fence:data-loss";

/// The default options, except for the request timeout, which a busy machine exceeds.
fn defaults() -> ConnectionOptions {
    ConnectionOptions::new().with_request_limit(TEST_LIMIT)
}

async fn connect(url: &str) -> Connection {
    Connection::connect_with(url, defaults()).await.unwrap()
}

async fn token(connection: Connection) -> Arc<dyn Backend> {
    Arc::new(Token::from_connection(connection, TokenOptions::new()).await.unwrap())
}

async fn each(connection: Connection) -> [Arc<dyn Backend>; 3] {
    let fair = Fair::from_connection(connection.clone(), FairOptions::new().with_prefix("fair:")).await.unwrap();
    let reentrant = Reentrant::from_connection(connection.clone(), ReentrantOptions::new()).await.unwrap();
    [token(connection).await, Arc::new(reentrant), Arc::new(fair)]
}

/// A renewed lease and a fixed one of each backend, and a permit.
async fn hold(backends: &[Arc<dyn Backend>; 3]) -> Vec<LockGuard> {
    let mut guards = vec![renewed(&backends[0], LONG).semaphore("permits", 1).unwrap().acquire().await.unwrap()];
    for backend in backends {
        guards.push(renewed(backend, LONG).lock("a").unwrap().acquire().await.unwrap());
        guards.push(fixed(backend, LONG).lock("b").unwrap().acquire().await.unwrap());
    }
    guards
}

async fn all_are_lost(guards: &[LockGuard]) {
    for guard in guards {
        assert_eq!(soon(guard.lost()).await, LossReason::NotHeld, "{guard:?}");
    }
}

/// Each backend gets the lock `a`, but not before the lock delay has passed since `event`.
async fn each_waits(backends: &[Arc<dyn Backend>], event: Moment) {
    join_all(backends.iter().map(async |backend| {
        acquire_with_retries(&**backend, &fixed_claim("a", LONG)).await;
        assert_has_waited(event, backend.name());
    }))
    .await;
}

fn assert_has_waited(event: Moment, who: &str) {
    // The server's clock counts whole milliseconds.
    let waited = Moment::now().saturating_duration_since(event) + millis(2);
    assert!(waited >= LOCK_DELAY, "{who} has waited only {waited:?}");
}

fn seen(proxy: &Proxy, request: &Request) -> usize {
    proxy.recent().iter().filter(|arguments| request.matches(arguments)).count()
}

fn flush(server: &RedisServer) -> Moment {
    let before = Moment::now();
    server.command::<()>(&["FLUSHALL"]).unwrap();
    before
}

fn restart(server: &RedisServer) -> Moment {
    let before = Moment::now();
    server.restart().unwrap();
    before
}

#[tokio::test]
async fn after_a_restart_or_a_flush_holders_stop_and_running_clients_wait() {
    join_all([restart, flush].map(async |event| {
        let server = RedisServer::start().unwrap();
        let (holders, rivals) = (each(connect(&server.url()).await).await, each(connect(&server.url()).await).await);
        let guards = hold(&holders).await;
        let at = event(&server);
        tokio::join!(all_are_lost(&guards), each_waits(&rivals, at));
    }))
    .await;
}

#[tokio::test]
async fn after_a_restart_or_a_flush_a_new_client_waits_in_its_constructor() {
    join_all([(false, false), (false, true), (true, false), (true, true)].map(async |(is_flush, is_quick)| {
        let fixture = Fixture::new();
        let guard = renewed(&token(connect(&fixture.server.url()).await).await, LONG).lock("a").unwrap();
        let guard = guard.acquire().await.unwrap();
        let at = if is_flush { flush(&fixture.server) } else { restart(&fixture.server) };
        soon(guard.lost()).await;
        if is_flush {
            eventually("the holder has written the marker", async || fixture.exists(MARKER)).await;
        }
        let connection = Connection::connect_with(&fixture.proxy_url(), defaults().with_quick_start(is_quick)).await;
        let new = token(connection.unwrap()).await;
        assert_has_waited(at, "the constructor");
        let before = fixture.sent();
        acquire(&*new, &fixed_claim("a", LONG)).await;
        assert_eq!(fixture.sent() - before, 1, "the first lock is not delayed");
    }))
    .await;
}

/// The address leads to a server that has run for long, so only its run id and the marker show the loss.
#[tokio::test]
async fn after_a_promotion_holders_stop_and_all_clients_wait() {
    let (promoted, fixture) = (RedisServer::start().unwrap(), Fixture::new());
    let (url, _is_old) = (fixture.proxy_url(), token(connect(&promoted.url()).await).await);
    let (holders, rivals) = (each(connect(&url).await).await, each(connect(&url).await).await);
    let guards = hold(&holders).await;
    let at = Moment::now();
    fixture.proxy.set_server(promoted.addr());
    fixture.server.kill().unwrap();
    tokio::join!(all_are_lost(&guards), each_waits(&rivals, at), async {
        eventually("the marker is there", async || promoted.command(&["EXISTS", MARKER]).unwrap()).await;
        token(connect(&url).await).await;
        assert_has_waited(at, "a new client");
    });
}

/// Holders cannot confirm their locks at a server that refuses them.
#[tokio::test]
async fn the_lock_delay_counts_from_the_end_of_the_refusals() {
    let server = RedisServer::start().unwrap();
    let backend = token(connect(&server.url()).await).await;
    server.command::<()>(&["REPLICAOF", "127.0.0.1", &server.port().to_string()]).unwrap();
    backend.try_acquire(&fixed_claim("a", LONG)).await.unwrap_err();
    tokio::time::sleep(LOCK_DELAY / 4).await;
    let at = Moment::now();
    server.command::<()>(&["REPLICAOF", "NO", "ONE"]).unwrap();
    each_waits(&[backend], at).await;
}

#[tokio::test]
async fn under_sentinel_a_flush_and_a_failover_delay_grants() {
    let redis = start_sentinel();
    let master = format!("redis://{}", RedisSentinel::NAME);
    let connect = async || Connection::connect_sentinel(redis.urls(), &master, defaults()).await.unwrap();
    let (holders, rivals) = (each(connect().await).await, each(connect().await).await);
    let guards = hold(&holders).await;
    let at = flush(&redis.servers()[0]);
    tokio::join!(all_are_lost(&guards), each_waits(&rivals, at));

    redis.servers()[0].kill().unwrap();
    redis.set_automatic_failover(true).unwrap();
    let mut at = Moment::now();
    eventually("the replica is promoted", async || {
        let asked_at = Moment::now();
        let info: String = command_after_failover(&redis.servers()[1], &["INFO", "replication"]).await;
        let is_promoted = info.contains("role:master");
        at = if is_promoted { at } else { asked_at };
        is_promoted
    })
    .await;
    acquire_with_retries(&*rivals[0], &fixed_claim("c", LONG)).await;
    assert_has_waited(at, "a running client");
}

#[tokio::test]
async fn in_a_cluster_a_flush_delays_the_grants_of_all_clients() {
    let cluster = start_cluster();
    let connect = async || Connection::connect_cluster(cluster.urls(), defaults()).await.unwrap();
    let (holders, rivals) = (each(connect().await).await, each(connect().await).await);
    // Only a client that is connected to a node learns of its flush.
    for guard in hold(&rivals).await {
        guard.release().await.unwrap();
    }
    let guards = hold(&holders).await;
    let at = Moment::now();
    for node in cluster.iter() {
        let _a_replica_refuses = node.command::<()>(&["FLUSHALL"]);
    }
    tokio::join!(all_are_lost(&guards), each_waits(&rivals, at), async {
        let master = &cluster[cluster.master_of(cluster.slot("hasp:new").unwrap()).unwrap()];
        let markers = || master.command::<Vec<String>>(&["KEYS", "hasp-fence:{hasp-probe-?}"]).unwrap();
        eventually("the marker is there", async || !markers().is_empty()).await;
        acquire(&*token(connect().await).await, &fixed_claim("new", LONG)).await;
        assert_has_waited(at, "a new client");
    });
}

/// Two names of locks that have different masters, each with the position of its master.
fn on_two_masters(cluster: &RedisCluster) -> [(&'static str, usize); 2] {
    let place = |name| (name, cluster.master_of(cluster.slot(&format!("hasp:{name}")).unwrap()).unwrap());
    let first = place("a");
    [first, ["b", "c", "d"].map(place).into_iter().find(|other| other.1 != first.1).unwrap()]
}

async fn in_cluster(cluster: &RedisCluster) -> Arc<dyn Backend> {
    token(Connection::connect_cluster(cluster.urls(), defaults()).await.unwrap()).await
}

/// No other client has reached the new master, so only its history shows the failover to a new client.
#[tokio::test]
async fn in_a_cluster_a_failover_delays_a_client_that_is_redirected_and_a_new_one() {
    let cluster = start_cluster();
    for ((name, master), is_running) in on_two_masters(&cluster).into_iter().zip([true, false]) {
        let running = is_running.then_some(in_cluster(&cluster).await);
        let at = Moment::now();
        cluster[master + 3].command::<()>(&["CLUSTER", "FAILOVER", "TAKEOVER"]).unwrap();
        // This blocks the thread, so that the running client cannot notice the failover yet.
        let role = || cluster[master].command::<String>(&["INFO", "replication"]).unwrap();
        block_until("the master has become a replica", || role().contains("role:slave"));
        let client = if let Some(running) = running { running } else { in_cluster(&cluster).await };
        acquire_with_retries(&*client, &fixed_claim(name, LONG)).await;
        assert_has_waited(at, if is_running { "a running client" } else { "a new client" });
    }
}

/// A node may have restarted long before its cluster serves again.
#[tokio::test]
async fn the_lock_delay_counts_from_the_end_of_a_clusters_outage() {
    let cluster = start_cluster();
    for ((name, master), is_running) in on_two_masters(&cluster).into_iter().zip([true, false]) {
        let (node, claim) = (&cluster[master], fixed_claim(name, LONG));
        let running = is_running.then_some(in_cluster(&cluster).await);
        if let Some(running) = &running {
            running.release(&acquire(&**running, &claim).await).await.unwrap();
        }
        let is_up = || node.command::<String>(&["CLUSTER", "INFO"]).unwrap().contains("cluster_state:ok");
        let slot = (cluster.slot(&format!("hasp:{name}")).unwrap() + 1).to_string();
        node.command::<()>(&["CLUSTER", "DELSLOTS", &slot]).unwrap();
        eventually("the node refuses", async || !is_up()).await;
        match &running {
            Some(running) => assert!(running.try_acquire(&claim).await.is_err()),
            None => assert!(node.command::<()>(&["GET", &format!("hasp:{name}")]).is_err()),
        }
        if let Some(running) = &running {
            let readings = || count(node, "cmdstat_info:calls=");
            let before = readings();
            assert!(running.try_acquire(&claim).await.is_err());
            assert_eq!(readings() - before, 1, "only this test sends INFO, because a refusal causes no reading");
        }
        // The outage goes on after the last refusal.
        tokio::time::sleep(LOCK_DELAY / 4).await;
        let at = Moment::now();
        node.command::<()>(&["CLUSTER", "ADDSLOTS", &slot]).unwrap();
        eventually("the node serves again", async || is_up()).await;
        let client = if let Some(running) = running { running } else { in_cluster(&cluster).await };
        acquire_with_retries(&*client, &claim).await;
        assert_has_waited(at, if is_running { "a running client" } else { "a new client" });
    }
}

/// The new client is the first to be served, so only the server's history shows that holders may not know yet.
#[tokio::test]
async fn the_first_client_of_a_former_replica_waits_and_later_ones_do_not() {
    let fixture = Fixture::new();
    let master = RedisServer::builder().config("repl-diskless-sync-delay", "0").start().unwrap();
    fixture.server.command::<()>(&["REPLICAOF", "127.0.0.1", &master.port().to_string()]).unwrap();
    let info = || fixture.server.command::<String>(&["INFO"]).unwrap();
    let is_young = || (0..3).any(|seconds| info().contains(&format!("uptime_in_seconds:{seconds}\r")));
    eventually("it has been a replica for long", async || info().contains("master_link_status:up") && !is_young())
        .await;
    let at = Moment::now();
    fixture.server.command::<()>(&["REPLICAOF", "NO", "ONE"]).unwrap();
    // A user who may only read the marker would wait in every process.
    fixture.server.command::<()>(&["ACL", "SETUSER", "app", "on", "nopass", "%R~*", "+@all"]).unwrap();
    let reader = connect(&format!("redis://app:any@{}", fixture.server.addr())).await;
    assert_eq!(reader.lock_delay("hasp:a").await.unwrap(), None);
    token(connect(&fixture.server.url()).await).await;
    assert_has_waited(at, "the first client");
    eventually("the marker is there", async || fixture.exists(MARKER)).await;
    token(connect(&fixture.proxy_url()).await).await;
    assert_eq!(seen(&fixture.proxy, &Request::command("SET").with_argument(MARKER)), 0);
}

/// The load ends between the client's first reading and its first lock, so no request for a lock is refused.
#[tokio::test]
async fn the_lock_delay_counts_from_the_end_of_a_load() {
    let builder = RedisServer::builder().config("enable-debug-command", "yes").config("rdbcompression", "no");
    let server = builder.config("loading-process-events-interval-bytes", "1024").start().unwrap();
    token(connect(&server.url()).await).await;
    server.command::<()>(&["DEBUG", "POPULATE", "600", "data", "2000"]).unwrap();
    server.command::<()>(&["CONFIG", "SET", "key-load-delay", "100000"]).unwrap();
    let mut reloading = redis::Client::open(server.url()).unwrap().get_connection().unwrap();
    let reload = tokio::task::spawn_blocking(move || redis::cmd("DEBUG").arg("RELOAD").exec(&mut reloading).unwrap());
    let info = || server.command::<String>(&["INFO"]).unwrap();
    eventually("the server loads", async || info().contains("\nloading:1")).await;
    let connection = connect(&server.url()).await;
    let at = Moment::now();
    server.command::<()>(&["CONFIG", "SET", "key-load-delay", "0"]).unwrap();
    reload.await.unwrap();
    token(connection).await;
    assert_has_waited(at, "the constructor");
}

#[tokio::test]
async fn clients_with_and_without_info_heed_each_others_marker() {
    join_all([("app", "default"), ("default", "app")].map(async |(running, new)| {
        let server = RedisServer::builder().config("user", "app on nopass ~* &* +@all -info").start().unwrap();
        // This waits until the uptime causes no delay.
        token(connect(&server.url()).await).await;
        let url = |user| format!("redis://{user}:any@{}", server.addr());
        let holder = renewed(&token(connect(&url(running)).await).await, LONG).lock("a").unwrap();
        let _guard = holder.acquire().await.unwrap();
        let at = flush(&server);
        eventually("the marker is there", async || server.command(&["EXISTS", MARKER]).unwrap()).await;
        token(connect(&url(new)).await).await;
        assert_has_waited(at, new);
    }))
    .await;
}

/// The idle client stands for a holder that has not written the marker yet.
#[tokio::test]
async fn a_new_client_that_comes_before_the_marker_of_a_flush_waits_unless_it_is_alone() {
    let fixture = Fixture::new();
    let idle = token(connect(&fixture.server.url()).await).await;
    let at = flush(&fixture.server);
    token(connect(&fixture.server.url()).await).await;
    assert_has_waited(at, "a new client");

    drop(idle);
    let clients = || fixture.server.command::<String>(&["INFO", "clients"]).unwrap();
    eventually("the clients have left", async || clients().contains("tracking_clients:0")).await;
    flush(&fixture.server);
    assert_eq!(connect(&fixture.server.url()).await.lock_delay("hasp:a").await.unwrap(), None);
}

/// The idle client stands for a holder that has not written the marker yet.
#[tokio::test]
async fn a_client_that_has_missed_a_flush_waits_after_it_reconnects() {
    let fixture = Fixture::new();
    let _idle = token(connect(&fixture.server.url()).await).await;
    let backend = token(connect(&fixture.proxy_url()).await).await;
    fixture.proxy.cut_connections();
    let clients = || fixture.server.command::<String>(&["INFO", "clients"]).unwrap();
    block_until("the client is disconnected", || clients().contains("tracking_clients:1"));
    each_waits(&[backend], flush(&fixture.server)).await;
}

/// Its grant comes over a dedicated socket, whose server may be new.
#[tokio::test]
async fn a_grant_that_waits_for_replicas_is_delayed_too() {
    let redis = start_sentinel();
    let master = &redis.servers()[0];
    let options = TokenOptions::new().with_min_replicas(1, TEST_LIMIT);
    let token = Token::from_connection(connect(&master.url()).await, options).await.unwrap();
    each_waits(&[Arc::new(token)], flush(master)).await;
}

#[tokio::test]
async fn a_restart_that_keeps_the_data_loses_no_lock() {
    let server = RedisServer::builder().config("appendonly", "yes").config("appendfsync", "always").start().unwrap();
    let proxy = Proxy::start(server.addr()).unwrap();
    let backend = token(connect(&server.url_at(proxy.addr())).await).await;
    let renewed = renewed(&backend, LONG).lock("a").unwrap().acquire().await.unwrap();
    let fixed = fixed(&backend, LONG).lock("b").unwrap().acquire().await.unwrap();
    let ends_at = || server.command::<i64>(&["PEXPIRETIME", "hasp:b"]).unwrap();
    let (deadline, end) = (fixed.deadline(), ends_at());
    server.restart().unwrap();
    until_renewed(&renewed).await;
    eventually("the fixed lease is confirmed", async || seen(&proxy, &Request::any().with_argument("hasp:b")) > 1)
        .await;
    assert!(fixed.is_held() && fixed.deadline() == deadline);
    assert!(ends_at() < end + 60_000, "the confirmation has restarted the ttl");
}

/// The server announces the flush of any database in the same way.
#[tokio::test]
async fn flushes_of_another_database_lose_no_lock_and_delay_grants_only_once() {
    let fixture = Fixture::new();
    let backend = token(connect(&format!("{}/1", fixture.proxy_url())).await).await;
    let guard = renewed(&backend, LONG).lock("held").unwrap().acquire().await.unwrap();
    let flush_another = || fixture.server.command::<()>(&["FLUSHDB"]).unwrap();
    flush_another();
    until_renewed(&guard).await;
    acquire(&*backend, &fixed_claim("first", LONG)).await;
    // The marker was written a moment after the flush.
    tokio::time::sleep(LOCK_DELAY).await;
    for name in ["b", "c", "d"] {
        // This flush is announced after the reading that travels with the request.
        let request = fixture.proxy.when(Request::any().with_argument(key_of(&*backend, name))).hold_request();
        let claim = fixed_claim(name, LONG);
        tokio::join!(acquire(&*backend, &claim), async {
            request.seen().await;
            flush_another();
            request.release();
        });
        assert_eq!(seen(&fixture.proxy, &requests(&*backend).renew.with_argument(key_of(&*backend, name))), 0);
    }
    assert!(guard.is_held());
}

#[tokio::test]
async fn a_short_lease_outlasts_the_lock_delay_and_a_waiter_that_gives_up_leaves_nothing() {
    let fixture = Fixture::new();
    let backend = token(connect(&fixture.server.url()).await).await;
    let at = flush(&fixture.server);
    let (claim, stop) = (fixed_claim("b", LONG), Stop::new());
    stop.fire();
    // On a machine that stalls, the delay may be over, and a short lease may end.
    match backend.acquire(&claim, &stop).await.unwrap() {
        Some(_) => assert_has_waited(at, "a waiter"),
        None => assert!(!fixture.exists("hasp:b")),
    }
    let ttl = LOCK_DELAY * 3 / 4;
    let grant = acquire_with_retries(&*backend, &fixed_claim("a", ttl)).await;
    assert!(grant.sent_at >= at.saturating_add(LOCK_DELAY - millis(2)), "the lease counts from the end of the delay");
}

fn is_lock_delay(error: &Error) -> bool {
    error.kind() == ErrorKind::Unavailable && error.to_string().contains("lock delay")
}

/// The first lock's delay takes most of the set's timeout, and the second lock has another master.
#[tokio::test]
async fn a_set_that_runs_out_of_time_names_the_lock_delay() {
    let cluster = start_cluster();
    let places = on_two_masters(&cluster);
    let locks = renewed(&in_cluster(&cluster).await, LONG);
    let set = locks.all(places.map(|(name, _)| locks.lock(name).unwrap())).unwrap();
    let flush_master = |place: usize| flush(&cluster[places[place].1]);
    // On a machine that stalls, the time may run out elsewhere.
    eventually("the lock delay is named", async || {
        drop(set.acquire().await);
        flush_master(0);
        let (acquired, _) = tokio::join!(set.acquire_within(LOCK_DELAY * 5 / 4), async {
            tokio::time::sleep(LOCK_DELAY * 3 / 4).await;
            flush_master(1)
        });
        acquired.is_err_and(|error| is_lock_delay(&error) && error.key().unwrap().as_str() == places[1].0)
    })
    .await;
}

#[tokio::test]
async fn a_timeout_during_the_lock_delay_is_an_outage_and_a_later_one_is_contention() {
    let fixture = Fixture::new();
    let locks = renewed(&token(connect(&fixture.proxy_url()).await).await, LONG);
    let lock = locks.lock("a").unwrap();
    // On a machine that stalls, the store may not answer in time, or the delay may be over.
    eventually("the lock delay is named", async || {
        flush(&fixture.server);
        lock.acquire_within(millis(500)).await.is_err_and(|error| is_lock_delay(&error))
    })
    .await;
    let _held = lock.acquire().await.unwrap();
    assert_eq!(lock.acquire_within(millis(10)).await.unwrap_err().kind(), ErrorKind::TimedOut);
}

#[tokio::test]
async fn a_lock_that_is_lost_during_the_lock_delay_is_not_granted() {
    let fixture = Fixture::new();
    let backend = token(connect(&fixture.proxy_url()).await).await;
    let renewal = fixture.proxy.when(requests(&*backend).renew).hold_request();
    let claim = fixed_claim("a", LONG);
    let grant = fixture.proxy.when(requests(&*backend).acquire).hold_request();
    let (answer, ()) = tokio::join!(backend.try_acquire(&claim), async {
        grant.seen().await;
        flush(&fixture.server);
        grant.release();
        renewal.seen().await;
        fixture.server.command::<()>(&["DEL", "hasp:a"]).unwrap();
        renewal.release();
    });
    assert_eq!(answer.unwrap_err().kind(), ErrorKind::Unavailable);
}

#[tokio::test]
async fn a_url_that_accepts_the_risk_has_no_lock_delay_and_no_marker() {
    let fixture = Fixture::new();
    let backend = token(connect(&format!("{}?accept=evictions,data-loss", fixture.proxy_url())).await).await;
    let guard = renewed(&backend, LONG).lock("held").unwrap().acquire().await.unwrap();
    flush(&fixture.server);
    soon(guard.lost()).await;
    let before = fixture.sent();
    acquire(&*backend, &fixed_claim("a", LONG)).await;
    assert_eq!(fixture.sent() - before, 1);
    assert_eq!(seen(&fixture.proxy, &Request::any().with_argument(MARKER)), 0);
}

#[tokio::test]
async fn the_first_request_of_a_connection_does_not_wait_for_the_reading() {
    let fixture = Fixture::new();
    let backend = token(connect(&fixture.proxy_url()).await).await;
    let guard = renewed(&backend, LONG).lock("a").unwrap().acquire().await.unwrap();
    let (renewal, info) = (requests(&*backend).renew, fixture.proxy.when(Request::command("INFO")).hold_reply());
    let before = seen(&fixture.proxy, &renewal);
    fixture.proxy.cut_connections();
    soon(info.seen()).await;
    eventually("the confirmation is sent", async || seen(&fixture.proxy, &renewal) > before).await;
    info.release();
    assert!(guard.is_held());
}

#[tokio::test]
async fn a_user_without_the_new_commands_and_the_marker_still_locks() {
    let user = "app on >secret ~hasp:* ~hasp-fence:{* &* +@all -client -info";
    let server = RedisServer::builder().config("user", user).start().unwrap();
    let backend = token(connect(&format!("redis://app:secret@{}", server.addr())).await).await;
    let guard = renewed(&backend, LONG).lock("a").unwrap().acquire().await.unwrap();
    restart(&server);
    assert_eq!(soon(guard.lost()).await, LossReason::NotHeld);
    acquire_with_retries(&*backend, &fixed_claim("a", LONG)).await;
}
