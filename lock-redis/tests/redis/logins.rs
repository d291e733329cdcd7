//! Servers that log clients in slowly, or not at all, and servers that keep refusing requests.

#![allow(clippy::future_not_send, reason = "a test is not spawned")]

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use lock_core::ErrorKind;
use lock_core::backend::{Backend, Grant, Renew};
use lock_redis::{Connection, ConnectionOptions, Credentials, Token, TokenOptions};
use lock_testkit::fault::{Proxy, Request, WrongAddress};
use lock_testkit::support::{TEST_LIMIT, acquire_with_retries, eventually, fixed_claim, soon};
use lock_testkit::{RedisCluster, RedisSentinel, RedisServer};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;
use tokio::time::sleep;

use crate::fixture::{Fixture, in_time, long_limit, millis, open, pool, start_cluster, start_sentinel, token_at};
use crate::server::{bulk, responder};

const LIMIT: Duration = Duration::from_millis(600);

const TTL: Duration = Duration::from_secs(120);

fn options() -> ConnectionOptions {
    ConnectionOptions::new().with_request_limit(LIMIT)
}

/// The way from one client to its servers: a proxy for each, which delays each login.
struct Network {
    proxies: Vec<Proxy>,
    /// The port of each server, and that of its proxy.
    ports: HashMap<u16, u16>,
}

impl Network {
    fn to<'a>(servers: impl IntoIterator<Item = &'a RedisServer>, login: Duration) -> Self {
        let mut network = Self { proxies: Vec::new(), ports: HashMap::new() };
        for server in servers {
            let proxy = Proxy::start(server.addr()).unwrap();
            proxy.set_connect_delay(login);
            network.ports.insert(server.port(), proxy.addr().port());
            network.proxies.push(proxy);
        }
        network
    }

    fn url(&self, server: &RedisServer) -> String {
        format!("redis://127.0.0.1:{}", self.ports[&server.port()])
    }

    fn options(&self) -> ConnectionOptions {
        let ports = self.ports.clone();
        options().with_address_map(move |host, port| (host.to_owned(), ports[&port]))
    }

    fn each(&self, fault: fn(&Proxy)) {
        self.proxies.iter().for_each(fault);
    }
}

/// A client that holds a lock.
struct Holder {
    way: &'static str,
    network: Network,
    backend: Token,
    grant: Grant,
}

impl Holder {
    async fn new(
        way: &'static str,
        network: Network,
        connect: impl AsyncFn(&Network) -> lock_core::Result<Connection>,
        options: TokenOptions,
    ) -> Self {
        let backend = in_time(async || Token::from_connection(connect(&network).await?, options.clone()).await).await;
        let grant = acquire_with_retries(&backend, &fixed_claim(way, TTL)).await;
        Self { way, network, backend, grant }
    }

    /// A holder for each way to connect with our own connections.
    async fn each(sentinel: &RedisSentinel, cluster: &RedisCluster, login: Duration) -> [Self; 4] {
        let master = sentinel.master().unwrap();
        let direct = async |way, options| {
            let network = Network::to([master], login);
            let connect =
                async |network: &Network| Connection::connect_with(&network.url(master), network.options()).await;
            Self::new(way, network, connect, options).await
        };
        let under_sentinel = async {
            let network = Network::to(sentinel.servers().iter().chain(sentinel.sentinels()), login);
            let urls: Vec<_> = sentinel.sentinels().iter().map(|sentinel| network.url(sentinel)).collect();
            let name = format!("redis://{}", RedisSentinel::NAME);
            let connect = async |network: &Network| Connection::connect_sentinel(&urls, &name, network.options()).await;
            Self::new("sentinel", network, connect, TokenOptions::new()).await
        };
        let in_cluster = async {
            let network = Network::to(cluster.iter(), login);
            let connect = async |network: &Network| {
                Connection::connect_cluster([network.url(&cluster[0])], network.options()).await
            };
            Self::new("cluster", network, connect, TokenOptions::new()).await
        };
        let with_replica = direct("min-replicas", TokenOptions::new().with_min_replicas(1, LIMIT));
        tokio::join!(direct("direct", TokenOptions::new()), with_replica, under_sentinel, in_cluster).into()
    }

    async fn renews(&self) -> bool {
        self.backend.renew(&[Renew::new(&self.grant, TTL)]).await.remove(0).is_ok()
    }

    async fn until_renewed(&self) {
        eventually(&format!("the lock `{}` is renewed", self.way), async || self.renews().await).await;
    }

    /// Makes the connections silent until the client has noticed it.
    async fn stall(&self) {
        self.network.each(Proxy::black_hole);
        for _ in 0..3 {
            assert!(!self.renews().await, "{}", self.way);
        }
        self.network.each(Proxy::heal);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_that_was_silent_renews_again_if_the_server_accepts_no_other() {
    let (sentinel, cluster) = (start_sentinel(), start_cluster());
    let holders = Holder::each(&sentinel, &cluster, Duration::ZERO).await;
    join_all(holders.iter().map(async |holder| {
        // The sentinels stay reachable, because they must confirm the master.
        let is_sentinel = |proxy: &&Proxy| sentinel.sentinels().iter().any(|one| one.addr() == proxy.server());
        holder.network.proxies.iter().filter(|proxy| !is_sentinel(proxy)).for_each(Proxy::refuse_connections);
        holder.stall().await;
        holder.until_renewed().await;
    }))
    .await;
}

#[tokio::test]
async fn a_connection_that_was_silent_renews_again_if_its_password_has_expired() {
    let server = RedisServer::start().unwrap();
    server.command::<()>(&["ACL", "SETUSER", "app", "on", ">old", "~*", "&*", "+@all"]).unwrap();
    let network = Network::to([&server], Duration::ZERO);
    let options = options().with_credentials(Credentials::new("app", "old"));
    let connect = async |network: &Network| Connection::connect_with(&network.url(&server), options.clone()).await;
    let holder = Holder::new("credentials", network, connect, TokenOptions::new()).await;
    server.command::<()>(&["ACL", "SETUSER", "app", "resetpass", ">new"]).unwrap();
    holder.stall().await;
    holder.until_renewed().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_login_may_take_longer_than_a_request() {
    let (sentinel, cluster) = (start_sentinel(), start_cluster());
    let (master, login) = (sentinel.master().unwrap(), LIMIT + millis(100));
    let pooled = async {
        let network = Network::to([master], login);
        let connect = async |network: &Network| {
            let connection = Connection::from_pool(pool(&network.url(master)), options()).await?;
            Ok(connection.with_pubsub(redis::Client::open(network.url(master)).unwrap()))
        };
        Holder::new("pool", network, connect, TokenOptions::new()).await
    };
    let (holders, pooled) = tokio::join!(Holder::each(&sentinel, &cluster, login), pooled);
    join_all(holders.iter().chain([&pooled]).map(async |holder| {
        holder.network.each(Proxy::cut_connections);
        holder.until_renewed().await;
        acquire_with_retries(&holder.backend, &fixed_claim(&format!("next-{}", holder.way), TTL)).await;
    }))
    .await;
}

#[tokio::test]
async fn a_former_master_gets_no_request_over_a_connection_or_a_login_that_was_silent() {
    let naming = async |port: u16| {
        responder(&[("SENTINEL", &format!("*2\r\n{}{}", bulk("127.0.0.1"), bulk(&port.to_string())))]).await
    };
    let play = async |is_login: bool| {
        let (old, new) = (Fixture::new(), WrongAddress::closed().unwrap());
        let sentinel = Proxy::start(naming(old.proxy.addr().port()).await).unwrap();
        let sentinels = [format!("redis://{}", sentinel.addr())];
        let connection =
            in_time(async || Connection::connect_sentinel(&sentinels, "redis://master", options()).await).await;
        let backend = in_time(|| Token::from_connection(connection.clone(), TokenOptions::new())).await;
        let try_lock = async |name| backend.try_acquire(&fixed_claim(name, TTL)).await;
        let held = old.proxy.when(Request::command(if is_login { "ROLE" } else { "EVALSHA" })).every_time();
        let held = held.hold_request();
        if is_login {
            old.proxy.cut_connections();
        } else {
            old.proxy.refuse_connections();
        }
        for _ in 0..2 {
            try_lock("early").await.unwrap_err();
        }
        soon(held.seen()).await;
        sentinel.set_server(naming(new.addr().port()).await);
        sleep(LIMIT).await;
        // The former master answers before the sentinel does.
        let slow = sentinel.when(Request::command("SENTINEL")).every_time().hold_reply();
        held.release();
        try_lock("late").await.unwrap_err();
        slow.release();
        for _ in 0..3 {
            sleep(millis(100)).await;
            try_lock("late").await.unwrap_err();
        }
    };
    tokio::join!(play(false), play(true));
}

#[tokio::test]
async fn a_server_that_keeps_refusing_is_left() {
    let (old, new) = (Fixture::new(), RedisServer::start().unwrap());
    let pool = pool(&old.proxy_url());
    let mut backends = Vec::new();
    for connection in
        [open(&old.proxy_url(), TEST_LIMIT).await, Connection::from_pool(pool, long_limit()).await.unwrap()]
    {
        backends.push(Arc::new(Token::from_connection(connection, TokenOptions::new()).await.unwrap()));
    }
    old.server.command::<()>(&["CONFIG", "SET", "min-replicas-to-write", "1"]).unwrap();
    old.proxy.set_server(new.addr());
    join_all(backends.iter().map(|backend| {
        eventually("the other server answers", async || backend.try_acquire(&fixed_claim("a", TTL)).await.is_ok())
    }))
    .await;
}

/// Newer servers take every address of this machine for local, so the test says their words itself.
#[tokio::test]
async fn protected_mode_is_reported() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("redis://{}", listener.local_addr().unwrap());
    let refusing = async {
        let message =
            b"-DENIED Redis is running in protected mode because protected mode is enabled and no password\r\n";
        listener.accept().await.unwrap().0.write_all(message).await.unwrap();
    };
    let error = tokio::join!(token_at(&url), refusing).0.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Rejected, "{error}");
    assert!(error.to_string().contains("running in protected mode; it accepts only clients"), "{error}");
}
