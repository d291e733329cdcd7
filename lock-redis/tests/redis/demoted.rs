//! The address stays the same, and its server is demoted while connections are open. This is the failover of hosted
//! Redis, of a load balancer, and of a Kubernetes Service.

use std::sync::Arc;

use lock_core::backend::{Backend, Renew};
use lock_core::{ErrorKind, LockGuard, Mode, Release};
use lock_redis::{Connection, Fair, FairOptions, Reentrant, ReentrantOptions, Token, TokenOptions, Unlock};
use lock_testkit::fault::{Proxy, WrongAddress};
use lock_testkit::support::{TEST_LIMIT, acquire, acquire_with_retries, eventually, fixed_claim, soon};
use lock_testkit::{RedisSentinel, RedisServer};
use tokio::task::JoinHandle;

use crate::fixture::{
    SHORT_TTL, connections, long_limit, millis, open, pool, reentrant_at, renewed, start_cluster, start_sentinel,
    token_at, until_renewed,
};
use crate::holds::{self, permit};

/// A master and its replica, and an address that leads to the master.
struct Pair {
    master: RedisServer,
    replica: RedisServer,
    address: Proxy,
}

impl Pair {
    async fn new() -> Self {
        let at_once = || RedisServer::builder().config("repl-diskless-sync-delay", "0");
        let master = at_once().start().unwrap();
        let replica = at_once().config("replicaof", &format!("127.0.0.1 {}", master.port())).start().unwrap();
        eventually("the replica has copied the data", async || message(&replica, "master_link_status:up")).await;
        let address = Proxy::start(master.addr()).unwrap();
        Self { master, replica, address }
    }

    fn url(&self) -> String {
        format!("redis://{}", self.address.addr())
    }

    /// Promotes the replica. The old master keeps its open connections.
    fn fail_over(&self) {
        self.replica.command::<()>(&["REPLICAOF", "NO", "ONE"]).unwrap();
        self.address.set_server(self.replica.addr());
        self.master.command::<()>(&["REPLICAOF", "127.0.0.1", &self.replica.port().to_string()]).unwrap();
    }
}

fn message(server: &RedisServer, what: &str) -> bool {
    server.command::<String>(&["INFO", "replication"]).unwrap().contains(what)
}

/// Holds a lock, renews it and waits for it through a failover.
async fn assert_survives_failover(pair: &Pair, backend: Arc<dyn Backend>) {
    let locks = renewed(&backend, SHORT_TTL * 2);
    let held = locks.lock("held").unwrap().acquire().await.unwrap();
    eventually("the replica has the lock", async || pair.replica.command(&["EXISTS", "hasp:held"]).unwrap()).await;
    let waiting = renewed(&backend, SHORT_TTL * 2);
    let waiter = tokio::spawn(async move { waiting.lock("held").unwrap().acquire().await });
    // The connections must be older than a second, because the client keeps newer ones even to a replica.
    tokio::time::sleep(millis(1_100)).await;
    pair.fail_over();
    let guard = soon(locks.lock("new").unwrap().acquire()).await.unwrap();
    assert_eq!(guard.release().await.unwrap(), Release::Released);
    until_renewed(&held).await;
    assert_eq!(held.release().await.unwrap(), Release::Released);
    drop(soon(waiter).await.unwrap().unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pool_reconnects_when_its_master_is_demoted() {
    let play = async |has_pubsub: bool| {
        let pair = Pair::new().await;
        let pool = pool(&pair.url());
        let mut connection = Connection::from_pool(pool, long_limit()).await.unwrap();
        if has_pubsub {
            connection = connection.with_pubsub(redis::Client::open(pair.url()).unwrap());
        }
        assert_survives_failover(
            &pair,
            Arc::new(Token::from_connection(connection, TokenOptions::new()).await.unwrap()),
        )
        .await;
    };
    tokio::join!(play(false), play(true));
}

#[tokio::test]
async fn a_server_that_stays_a_replica_gets_at_most_one_reconnect_per_second() {
    let pair = Pair::new().await;
    let backend = token_at(&pair.url()).await.unwrap();
    pair.master.command::<()>(&["REPLICAOF", "127.0.0.1", &pair.replica.port().to_string()]).unwrap();
    tokio::time::sleep(millis(1_100)).await;
    let (before, began) = (connections(&pair.master), std::time::Instant::now());
    for _ in 0..200 {
        let error = backend.try_acquire(&fixed_claim("a", millis(500))).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Unavailable);
        assert!(error.to_string().contains("it is a replica, so connect to the master"), "{error}");
    }
    // Each query of the number opens a connection as well.
    let allowed = began.elapsed().as_secs() + 3;
    assert!(connections(&pair.master) - before <= allowed, "{} for 200 requests", connections(&pair.master) - before);
}

/// The master may have a lock that the replica does not have yet.
#[tokio::test]
async fn a_replica_that_lags_does_not_report_a_lock_as_lost() {
    let pair = Pair::new().await;
    let closed = WrongAddress::closed().unwrap();
    pair.replica.command::<()>(&["REPLICAOF", "127.0.0.1", &closed.addr().port().to_string()]).unwrap();
    let pool = pool(&pair.url());
    let pooled = Connection::from_pool(pool, long_limit()).await.unwrap();
    for backend in [
        Arc::new(token_at(&pair.url()).await.unwrap()) as Arc<dyn Backend>,
        Arc::new(reentrant_at(&pair.url()).await.unwrap()),
        Arc::new(Token::from_connection(pooled, TokenOptions::new().with_unlock(Unlock::Watch)).await.unwrap()),
    ] {
        let grant = acquire_with_retries(&*backend, &fixed_claim("a", millis(60_000))).await;
        pair.address.set_server(pair.replica.addr());
        pair.address.cut_connections();
        let is_replica = |error: lock_core::Error| error.to_string().contains("it is a replica");
        let asked = async {
            while !backend.renew(&[Renew::new(&grant, millis(60_000))]).await.remove(0).is_err_and(is_replica) {}
            assert!(is_replica(backend.release(&grant).await.unwrap_err()));
            assert!(is_replica(backend.force_release(&grant.claim.key).await.unwrap_err()));
        };
        soon(asked).await;
        pair.address.set_server(pair.master.addr());
        pair.address.cut_connections();
        let released = async {
            loop {
                if let Ok(release) = backend.release(&grant).await {
                    return release;
                }
            }
        };
        assert_eq!(soon(released).await, Release::Released);
    }
}

#[tokio::test]
async fn a_replica_reports_no_hold_as_lost_and_the_new_master_continues_the_group() {
    let pair = Pair::new().await;
    let fair = holds::fair(&pair.url()).await;
    let copied = [acquire(&fair, &permit(3)).await, acquire(&fair, &permit(3)).await];
    eventually("the replica has both holds", async || holds::end_of(&pair.replica, &copied[1].claim).is_some()).await;
    let closed = WrongAddress::closed().unwrap();
    pair.replica.command::<()>(&["REPLICAOF", "127.0.0.1", &closed.addr().port().to_string()]).unwrap();
    let missing = acquire(&fair, &permit(3)).await;
    let other = acquire(&fair, &fixed_claim("b", millis(60_000)).with_mode(Mode::Shared)).await;
    pair.address.set_server(pair.replica.addr());
    pair.address.cut_connections();
    let is_replica = |error: lock_core::Error| error.to_string().contains("it is a replica");
    for grant in [&copied[0], &missing, &other] {
        eventually("the renewal is refused", async || holds::renew(&fair, grant, 60_000).await.is_err_and(is_replica))
            .await;
        eventually("the release is refused", async || fair.release(grant).await.is_err_and(is_replica)).await;
    }

    pair.replica.command::<()>(&["REPLICAOF", "NO", "ONE"]).unwrap();
    eventually("the hold is renewed", async || holds::renew(&fair, &copied[0], 60_000).await.is_ok()).await;
    assert_eq!(holds::renew(&fair, &missing, 60_000).await.unwrap_err().kind(), ErrorKind::Lost);
    assert!(fair.try_acquire(&permit(2)).await.unwrap().is_none());
    assert_eq!(fair.release(&copied[1]).await.unwrap(), Release::Released);
    assert_eq!(acquire(&fair, &permit(2)).await.fencing_token, copied[0].fencing_token);
}

#[tokio::test]
async fn a_replica_is_refused_at_connect() {
    let pair = Pair::new().await;
    for read_only in ["yes", "no"] {
        for server in [&pair.master, &pair.replica] {
            server.command::<()>(&["CONFIG", "SET", "replica-read-only", read_only]).unwrap();
        }
        for error in [
            token_at(&pair.replica.url()).await.map(drop).unwrap_err(),
            reentrant_at(&pair.replica.url()).await.map(drop).unwrap_err(),
        ] {
            assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, lock_core::Effect::None));
            assert!(error.to_string().contains("it is a replica, so connect to the master"), "{error}");
        }
        token_at(&pair.master.url()).await.unwrap();
    }
}

#[tokio::test]
async fn a_client_leaves_a_master_that_has_become_a_writable_replica() {
    for is_cut in [false, true] {
        let pair = Pair::new().await;
        pair.master.command::<()>(&["CONFIG", "SET", "replica-read-only", "no"]).unwrap();
        let backend = token_at(&pair.url()).await.unwrap();
        pair.fail_over();
        pair.address.set_server(pair.master.addr());
        if is_cut {
            pair.address.cut_connections();
        } else {
            // The client relies on the role for a second.
            tokio::time::sleep(millis(1_000)).await;
        }
        let attempt = async || backend.try_acquire(&fixed_claim("a", millis(60_000))).await.unwrap_err().to_string();
        eventually("the role is refused", async || attempt().await.contains("has the role `replica`")).await;

        pair.address.set_server(pair.replica.addr());
        acquire_with_retries(&backend, &fixed_claim("b", millis(60_000))).await;
        assert!(pair.replica.command::<bool>(&["EXISTS", "hasp:b"]).unwrap());
    }
}

async fn fair(connection: Connection) -> Arc<dyn Backend> {
    // No heartbeat is due during a test.
    let options = FairOptions::new().with_prefix("fair:").with_heartbeat(millis(600_000));
    Arc::new(Fair::from_connection(connection, options).await.unwrap())
}

fn acquiring(backend: &Arc<dyn Backend>) -> JoinHandle<LockGuard> {
    let lock = renewed(backend, millis(600_000)).lock("{a}").unwrap();
    tokio::spawn(async move { lock.acquire_within(TEST_LIMIT * 2).await.unwrap() })
}

/// How many channels have a subscriber of ours at this server.
fn channels(server: &RedisServer) -> usize {
    let of_kind = |kind| server.command::<Vec<String>>(&["PUBSUB", kind, "[hr]*"]).unwrap().len();
    of_kind("CHANNELS") + of_kind("SHARDCHANNELS")
}

async fn until_queued(server: &RedisServer, waiters: u64) {
    eventually("the waiters are in the queue", async || {
        let queue = server.command::<Vec<String>>(&["KEYS", "hasp-queue:*{a}*"]).unwrap().pop();
        queue.is_some_and(|queue| server.command::<u64>(&["ZCARD", &queue]).unwrap() == waiters)
    })
    .await;
}

/// The old master forwards messages to the waiters, and the new one does not count them as receivers.
#[tokio::test]
async fn a_hand_over_right_after_a_failover_makes_one_holder() {
    let pair = Pair::new().await;
    let client = async || fair(open(&pair.url(), TEST_LIMIT).await).await;
    let held = acquire(&*client().await, &fixed_claim("{a}", millis(600_000))).await;
    let waiters = [acquiring(&client().await), acquiring(&client().await)];
    until_queued(&pair.replica, 2).await;
    pair.fail_over();
    eventually("the old master follows", async || message(&pair.master, "master_link_status:up")).await;
    client().await.release(&held).await.unwrap();
    let (first, _, mut others) = soon(futures_util::future::select_all(waiters)).await;
    let first = first.unwrap();
    let token = first.fencing_token();
    assert_eq!(first.release().await.unwrap(), Release::Released);
    assert!(soon(others.remove(0)).await.unwrap().fencing_token() > token);
}

/// Lets a waiter of each strategy sleep through a failover that loses no data and closes no connection.
async fn assert_subscriptions_move(
    connection: Connection,
    old: &RedisServer,
    new: &RedisServer,
    fail_over: impl AsyncFnOnce(),
) {
    let backends: [Arc<dyn Backend>; 3] = [
        Arc::new(Token::from_connection(connection.clone(), TokenOptions::new()).await.unwrap()),
        Arc::new(Reentrant::from_connection(connection.clone(), ReentrantOptions::new()).await.unwrap()),
        fair(connection).await,
    ];
    let mut waits = Vec::new();
    for backend in &backends {
        waits.push((acquiring(backend).await.unwrap(), acquiring(backend)));
    }
    until_queued(old, 1).await;
    eventually("all are subscribed", async || channels(old) == 3).await;
    let keys = |server: &RedisServer| server.command::<Vec<String>>(&["KEYS", "*{a}*"]).unwrap().len();
    eventually("the replica has the locks", async || keys(new) == keys(old)).await;
    fail_over().await;
    eventually("the subscriptions have moved", async || (channels(old), channels(new)) == (0, 3)).await;
    for (held, waiter) in waits {
        drop(held);
        assert!(soon(waiter).await.unwrap().is_held());
    }
}

#[tokio::test]
async fn subscriptions_leave_a_demoted_server() {
    let pair = Pair::new().await;
    let connection = open(&pair.url(), TEST_LIMIT).await;
    assert_subscriptions_move(connection, &pair.master, &pair.replica, async || pair.fail_over()).await;
}

#[tokio::test]
async fn subscriptions_beside_a_pool_leave_a_demoted_server() {
    let pair = Pair::new().await;
    let pool = pool(&pair.url());
    let connection = Connection::from_pool(pool.clone(), long_limit()).await.unwrap();
    let connection = connection.with_pubsub(redis::Client::open(pair.url()).unwrap());
    assert_subscriptions_move(connection, &pair.master, &pair.replica, async || {
        pair.fail_over();
        // The program replaces the connections of its pool, so none of our requests reaches the replica.
        pool.retain(|_, _| false);
    })
    .await;
}

#[tokio::test]
async fn subscriptions_under_sentinel_leave_a_demoted_server() {
    let redis = start_sentinel();
    let [old, new] = redis.servers() else { panic!("a master and its replica") };
    let master = format!("redis://{}", RedisSentinel::NAME);
    let connection = Connection::connect_sentinel(&redis.urls(), &master, long_limit()).await.unwrap();
    // A sentinel that fails over by itself closes the connections.
    assert_subscriptions_move(connection, old, new, async || {
        for sentinel in redis.sentinels() {
            sentinel.command::<()>(&["SENTINEL", "REMOVE", RedisSentinel::NAME]).unwrap();
        }
        old.command::<()>(&["FAILOVER"]).unwrap();
        eventually("the replica is promoted", async || message(new, "role:master")).await;
        let port = new.port().to_string();
        for sentinel in redis.sentinels() {
            sentinel.command::<()>(&["SENTINEL", "MONITOR", RedisSentinel::NAME, "127.0.0.1", &port, "2"]).unwrap();
        }
    })
    .await;
}

#[tokio::test]
async fn subscriptions_in_a_cluster_leave_a_demoted_node() {
    // Without INFO a client does not use sharded channels.
    for permission in ["+info", "-info"] {
        let cluster = start_cluster();
        for node in cluster.iter() {
            node.command::<()>(&["ACL", "SETUSER", "app", "on", ">secret", "~*", "&*", "+@all", permission]).unwrap();
        }
        let urls = cluster.iter().map(|node| format!("redis://app:secret@{}", node.addr()));
        let connection = Connection::connect_cluster(urls, long_limit()).await.unwrap();
        let old = &cluster[cluster.master_of(cluster.slot("a").unwrap()).unwrap()];
        let new = cluster.iter().find(|node| message(node, &format!("master_port:{}\r", old.port()))).unwrap();
        assert_subscriptions_move(connection, old, new, async || new.command(&["CLUSTER", "FAILOVER"]).unwrap()).await;
    }
}
