//! The connection to the master stalls or ends while the sentinels name no master.

use std::time::Duration;

use futures_util::future::join_all;
use lock_core::ErrorKind;
use lock_core::backend::{Backend, Grant, Renew};
use lock_redis::{Connection, ConnectionOptions, Token, TokenOptions};
use lock_testkit::fault::Proxy;
use lock_testkit::support::{acquire_with_retries, eventually, fixed_claim, soon};
use lock_testkit::{RedisSentinel, RedisServer};

use crate::failovers::name_master;
use crate::fixture::{LONG, in_time, long_limit, start_sentinel, without_lock_delay};
use crate::idle::listen;

const LIMIT: Duration = Duration::from_millis(600);

/// A client that holds a lock, with a proxy before its master and each sentinel.
struct Holder {
    master: Proxy,
    sentinels: Vec<Proxy>,
    connection: Connection,
    backend: Token,
    grant: Grant,
}

impl Holder {
    async fn new(redis: &RedisSentinel, name: &str, options: ConnectionOptions) -> Self {
        let master = Proxy::start(redis.servers()[0].addr()).unwrap();
        let sentinels = Vec::from_iter(redis.sentinels().iter().map(|one| Proxy::start(one.addr()).unwrap()));
        let urls = Vec::from_iter(sentinels.iter().map(|proxy| format!("redis://{}", proxy.addr())));
        let (from, to) = (master.server().port(), master.addr().port());
        let options = options.with_address_map(move |host, port| (host.into(), if port == from { to } else { port }));
        let url = format!("redis://{}", RedisSentinel::NAME);
        let connection = in_time(|| Connection::connect_sentinel(&urls, &url, options.clone())).await;
        let backend = in_time(|| Token::from_connection(connection.clone(), TokenOptions::new())).await;
        let grant = acquire_with_retries(&backend, &fixed_claim(name, LONG)).await;
        Self { master, sentinels, connection, backend, grant }
    }

    async fn renews(&self) -> bool {
        self.backend.renew(&[Renew::new(&self.grant, LONG)]).await.remove(0).is_ok()
    }

    /// Makes the master silent until the client has noticed it.
    async fn stall(&self) {
        self.master.black_hole();
        for _ in 0..2 {
            assert!(!self.renews().await);
        }
        self.master.heal();
    }

    async fn assert_stays(&self) {
        eventually("the lock is renewed", async || self.renews().await).await;
        acquire_with_retries(&self.backend, &fixed_claim(&format!("next-{}", self.grant.claim.key), LONG)).await;
    }

    async fn assert_does_not_reconnect(&self) {
        self.master.cut_connections();
        for _ in 0..3 {
            // Even a replica would answer this.
            let error = self.backend.list("").await.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
        }
    }

    /// Ends the connections to all servers, and shows that the client returns to its master without the sentinels.
    async fn lose_sentinels(&self) {
        self.sentinels.iter().for_each(shut);
        self.master.cut_connections();
        self.assert_stays().await;
    }

    async fn until_lost(&self) {
        soon(self.grant.loss.as_ref().unwrap().fired()).await;
    }
}

fn reports(server: &RedisServer, text: &str) -> bool {
    server.command::<String>(&["INFO", "replication"]).unwrap().contains(text)
}

fn shut(proxy: &Proxy) {
    proxy.refuse_connections();
    proxy.cut_connections();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_client_stays_with_its_master_until_the_sentinels_name_another() {
    let (redis, other) = (start_sentinel(), RedisServer::start().unwrap());
    let cases: [(_, fn(&Proxy)); 2] = [("down", shut), ("silent", Proxy::black_hole)];
    let holders = join_all(cases.map(async |(name, fault)| {
        let holder = Holder::new(&redis, name, without_lock_delay().with_request_limit(LIMIT)).await;
        let _listener = listen(&holder.connection, name).await;
        holder.sentinels.iter().for_each(fault);
        holder.stall().await;
        holder.assert_stays().await;

        let before = holder.master.count("SUBSCRIBE");
        holder.master.cut_connections();
        eventually("the client subscribes again", async || holder.master.count("SUBSCRIBE") > before).await;
        eventually("the lock is renewed", async || holder.renews().await).await;
        holder
    }))
    .await;
    name_master(redis.sentinels(), &other);
    holders[0].sentinels.iter().for_each(|proxy| proxy.accept_connections().unwrap());
    holders[1].sentinels.iter().for_each(Proxy::heal);
    join_all(holders.iter().map(Holder::until_lost)).await;

    // The old master still acts as one, but the client knows that it has been replaced.
    holders[0].sentinels.iter().for_each(shut);
    other.kill().unwrap();
    holders[0].assert_does_not_reconnect().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_client_does_not_wait_until_silent_sentinels_have_timed_out() {
    let redis = start_sentinel();
    let options = without_lock_delay().with_request_limit(LIMIT).with_connect_limit(LONG * 100);
    let holder = Holder::new(&redis, "a", options).await;
    holder.sentinels.iter().for_each(Proxy::black_hole);
    let logins = holder.master.count("CLIENT");
    holder.master.cut_connections();
    // Each further request would start an attempt with a shorter timeout.
    for _ in 0..3 {
        holder.renews().await;
    }
    eventually("the client logs in", async || holder.master.count("CLIENT") > logins).await;
    holder.assert_stays().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_that_was_replaced_without_knowing_it_is_not_used() {
    let redis = start_sentinel();
    let [master, replica] = redis.servers() else { panic!("there are two") };
    let holder = Holder::new(&redis, "a", long_limit()).await;
    holder.lose_sentinels().await;
    // They would undo the promotion below.
    redis.sentinels().iter().for_each(|sentinel| sentinel.kill().unwrap());

    // To the master, this looks like a partition behind which the replica is promoted.
    replica.stop().unwrap();
    eventually("the replica is silent", async || !reports(master, "lag=0\r") && !reports(master, "lag=1\r")).await;
    holder.assert_does_not_reconnect().await;

    replica.cont().unwrap();
    replica.command::<()>(&["REPLICAOF", "NO", "ONE"]).unwrap();
    eventually("the replica has left", async || reports(master, "connected_slaves:0")).await;
    holder.assert_does_not_reconnect().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_that_the_sentinels_have_replaced_is_not_even_asked() {
    let (redis, unreachable) = (start_sentinel(), RedisServer::start().unwrap());
    let options = without_lock_delay().with_request_limit(LIMIT).with_connect_limit(LIMIT);
    let holder = Holder::new(&redis, "a", options).await;
    unreachable.kill().unwrap();
    name_master(redis.sentinels(), &unreachable);
    holder.until_lost().await;
    holder.sentinels.iter().for_each(shut);
    holder.assert_does_not_reconnect().await;
    let logins = holder.master.count("HELLO");
    holder.assert_does_not_reconnect().await;
    assert_eq!(holder.master.count("HELLO"), logins);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_that_has_restarted_is_not_used() {
    let redis = start_sentinel();
    let holder = Holder::new(&redis, "a", long_limit()).await;
    holder.lose_sentinels().await;
    redis.servers()[0].restart().unwrap();
    eventually("the replica is back", async || reports(&redis.servers()[0], "state=online")).await;
    holder.assert_does_not_reconnect().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_the_permission_for_info_only_the_sentinels_confirm_a_master() {
    let redis = start_sentinel();
    redis.servers()[0].command::<()>(&["ACL", "SETUSER", "default", "-info"]).unwrap();
    let holder = Holder::new(&redis, "a", long_limit()).await;
    holder.master.cut_connections();
    holder.assert_stays().await;
    holder.sentinels.iter().for_each(shut);
    holder.assert_does_not_reconnect().await;
}
