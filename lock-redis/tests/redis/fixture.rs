//! Servers, proxies and clients for the tests.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use lock_core::backend::Backend;
use lock_core::{Lease, LockGuard, Locks, Moment, Options, Result};
use lock_redis::lab::{self, Scripts};
use lock_redis::{
    Connection, ConnectionOptions, Fair, FairOptions, Reentrant, ReentrantOptions, Risk, Token, TokenOptions,
};
use lock_testkit::fault::{Proxy, Request};
use lock_testkit::support::{TEST_LIMIT, eventually};
use lock_testkit::{RedisCluster, RedisSentinel, RedisServer};
use redis::FromRedisValue;
use redis::aio::{ConnectionManager, ConnectionManagerConfig};

/// The timeout for a test in which some requests must time out, and others must succeed on a machine that stalls.
pub(crate) const SHORT_LIMIT: Duration = Duration::from_secs(3);

/// The ttl for a test that waits for a renewal or an expiry. A renewal may be late by [`SHORT_LIMIT`].
pub(crate) const SHORT_TTL: Duration = Duration::from_secs(5);

/// A time that outlasts every test.
pub(crate) const LONG: Duration = Duration::from_secs(600);

/// A server, a proxy in front of it, and clients that connect through the proxy.
pub(crate) struct Fixture {
    pub(crate) server: RedisServer,
    pub(crate) proxy: Proxy,
}

impl Fixture {
    /// How many requests have passed the proxy. The question for the role does not count, because it travels with one.
    pub(crate) fn sent(&self) -> u64 {
        self.proxy.counts().iter().filter(|(command, _)| *command != "HELLO").map(|(_, count)| count).sum()
    }

    pub(crate) fn new() -> Self {
        let server = RedisServer::start().unwrap();
        let proxy = Proxy::start(server.addr()).unwrap();
        Self { server, proxy }
    }

    pub(crate) fn proxy_url(&self) -> String {
        self.server.url_at(self.proxy.addr())
    }

    /// A client that connects through the proxy, with a request timeout of `limit`.
    pub(crate) async fn token(&self, limit: Duration) -> Arc<dyn Backend> {
        let connection = open(&self.proxy_url(), limit).await;
        Arc::new(in_time(|| Token::from_connection(connection.clone(), TokenOptions::new())).await)
    }

    pub(crate) async fn reentrant(&self, limit: Duration) -> Arc<dyn Backend> {
        let connection = open(&self.proxy_url(), limit).await;
        Arc::new(in_time(|| Reentrant::from_connection(connection.clone(), ReentrantOptions::new())).await)
    }

    pub(crate) async fn fair(&self, limit: Duration) -> Arc<dyn Backend> {
        // The key of a `Token` with the same name would be the same lock.
        self.fair_with(limit, FairOptions::new().with_prefix("fair:")).await
    }

    pub(crate) async fn fair_with(&self, limit: Duration, options: FairOptions) -> Arc<dyn Backend> {
        let connection = open(&self.proxy_url(), limit).await;
        Arc::new(in_time(|| Fair::from_connection(connection.clone(), options.clone())).await)
    }

    /// A client of each strategy.
    pub(crate) async fn each(&self, limit: Duration) -> [Arc<dyn Backend>; 3] {
        [self.token(limit).await, self.reentrant(limit).await, self.fair(limit).await]
    }

    /// A client that connects to the server directly.
    pub(crate) async fn direct(&self) -> Arc<dyn Backend> {
        Arc::new(Token::from_connection(open(&self.server.url(), TEST_LIMIT).await, TokenOptions::new()).await.unwrap())
    }

    /// All keys except those of the constructors' test locks, which expire.
    pub(crate) fn keys(&self) -> Vec<String> {
        let keys = self.server.command::<Vec<String>>(&["KEYS", "*"]).unwrap().into_iter();
        keys.filter(|key| !key.contains("hasp-probe-")).collect()
    }

    pub(crate) fn exists(&self, key: &str) -> bool {
        self.server.command(&["EXISTS", key]).unwrap()
    }

    pub(crate) fn pttl(&self, key: &str) -> i64 {
        self.server.command(&["PTTL", key]).unwrap()
    }
}

/// Plays a test that waits with all strategies at once, each on its own server.
#[allow(clippy::future_not_send, reason = "a test is not spawned")]
pub(crate) async fn with_each_strategy(limit: Duration, play: impl AsyncFn(&Fixture, Arc<dyn Backend>)) {
    let [a, b, c] = [(); 3].map(|()| Fixture::new());
    let clients = [(&a, a.token(limit).await), (&b, b.reentrant(limit).await), (&c, c.fair(limit).await)];
    join_all(clients.map(|(fixture, backend)| play(fixture, backend))).await;
}

/// A cluster that fails over only if the test asks for it.
pub(crate) fn start_cluster() -> RedisCluster {
    let cluster = RedisCluster::start().unwrap();
    cluster.set_automatic_failover(false).unwrap();
    cluster
}

/// Sentinels that fail over only if the test asks for it.
pub(crate) fn start_sentinel() -> RedisSentinel {
    let redis = RedisSentinel::start().unwrap();
    redis.set_automatic_failover(false).unwrap();
    redis
}

/// Lets the sentinels replace the first master, which is killed or stopped.
pub(crate) async fn replace_master(redis: &RedisSentinel) {
    redis.set_automatic_failover(true).unwrap();
    until_promoted(redis).await;
    redis.set_automatic_failover(false).unwrap();
}

/// Waits until every sentinel names the second server as the master.
pub(crate) async fn until_promoted(redis: &RedisSentinel) {
    let second = &redis.servers()[1];
    let url = second.tls_url().unwrap_or_else(|| second.url());
    let ask = ["SENTINEL", "GET-MASTER-ADDR-BY-NAME", RedisSentinel::NAME];
    for sentinel in redis.sentinels() {
        let master = || sentinel.command::<Vec<String>>(&ask).unwrap().join(":");
        eventually("the replica is the master", async || url.ends_with(&master())).await;
    }
}

/// Sends a command until it is answered. A sentinel that demotes a former master closes all its connections.
pub(crate) async fn command_after_failover<T: FromRedisValue>(server: &RedisServer, arguments: &[&str]) -> T {
    let mut reply = None;
    eventually("the server keeps a connection open", async || {
        match server.command(arguments) {
            Err(error) if error.is_connection_dropped() => {}
            answer => reply = Some(answer.unwrap()),
        }
        reply.is_some()
    })
    .await;
    reply.unwrap()
}

/// How many connections the server has accepted so far. This call opens one more.
pub(crate) fn connections(server: &RedisServer) -> u64 {
    let info: String = server.command(&["INFO", "stats"]).unwrap();
    let count = info.lines().find_map(|line| line.strip_prefix("total_connections_received:"));
    count.unwrap().trim().parse().unwrap()
}

pub(crate) async fn open(url: &str, limit: Duration) -> Connection {
    in_time(|| Connection::connect_with(url, without_lock_delay().with_request_limit(limit))).await
}

/// Calls a constructor until it meets the short request timeout that its test needs later. Any other error panics.
pub(crate) async fn in_time<T, F: Future<Output = Result<T>>>(connect: impl Fn() -> F) -> T {
    let end = Moment::now().saturating_add(TEST_LIMIT);
    loop {
        match connect().await {
            Err(error) if error.to_string().contains(" within ") && Moment::now() < end => {
                lock_testkit::repetition::report("a constructor with a short timeout", error);
            }
            connected => return connected.unwrap(),
        }
    }
}

/// The default options for a server that has just started.
pub(crate) fn without_lock_delay() -> ConnectionOptions {
    ConnectionOptions::new().with_accepted(Risk::DataLoss)
}

/// The same, except for the request timeout, which a busy machine exceeds.
pub(crate) fn long_limit() -> ConnectionOptions {
    without_lock_delay().with_request_limit(TEST_LIMIT)
}

/// As `Token::connect`, with [`long_limit`].
pub(crate) async fn token_at(url: &str) -> Result<Token> {
    Token::from_connection(Connection::connect_with(url, long_limit()).await?, TokenOptions::new()).await
}

/// As `Reentrant::connect`, with [`long_limit`].
pub(crate) async fn reentrant_at(url: &str) -> Result<Reentrant> {
    Reentrant::from_connection(Connection::connect_with(url, long_limit()).await?, ReentrantOptions::new()).await
}

/// As `Fair::connect`, with [`long_limit`].
pub(crate) async fn fair_at(url: &str) -> Result<Fair> {
    Fair::from_connection(Connection::connect_with(url, long_limit()).await?, FairOptions::new()).await
}

/// A pool without the short limits of the redis crate.
pub(crate) fn pool(url: &str) -> deadpool_redis::Pool {
    let config = redis::AsyncConnectionConfig::new().set_connection_timeout(None).set_response_timeout(None);
    let manager = deadpool_redis::Manager::new_with_config(url, config).unwrap();
    deadpool_redis::Pool::builder(manager).max_size(4).build().unwrap()
}

/// The options of a manager without the short limits of the redis crate.
pub(crate) fn manager_config() -> ConnectionManagerConfig {
    ConnectionManagerConfig::new().set_connection_timeout(None).set_response_timeout(None)
}

pub(crate) async fn manager(url: &str) -> ConnectionManager {
    redis::Client::open(url).unwrap().get_connection_manager_with_config(manager_config()).await.unwrap()
}

/// Waits until the next renewal is confirmed. The lock must stay held.
pub(crate) async fn until_renewed(guard: &LockGuard) {
    let deadline = guard.deadline();
    eventually("the lock is renewed", async || guard.deadline() > deadline || !guard.is_held()).await;
    assert!(guard.is_held());
}

/// The key of a lock.
pub(crate) fn key_of(backend: &dyn Backend, name: &str) -> String {
    match backend.name() {
        "redis-reentrant" => name.to_owned(),
        "redis-fair" => format!("fair:{name}"),
        _ => format!("hasp:{name}"),
    }
}

pub(crate) fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub(crate) fn renewed(backend: &Arc<dyn Backend>, ttl: Duration) -> Locks {
    Locks::with_options(Arc::clone(backend), Options::new().with_lease(Lease::renewed(ttl)))
}

pub(crate) fn fixed(backend: &Arc<dyn Backend>, ttl: Duration) -> Locks {
    Locks::with_options(Arc::clone(backend), Options::new().with_lease(Lease::fixed(ttl)))
}

/// Matches the requests that run this script.
pub(crate) fn script(source: &str) -> Request {
    Request::command("EVALSHA").with_argument(redis::Script::new(source).get_hash())
}

/// Matches the requests that run the scripts of this strategy.
pub(crate) fn requests(backend: &dyn Backend) -> Scripts<Request> {
    let texts = match backend.name() {
        "redis-reentrant" => lab::REENTRANT_SCRIPTS,
        "redis-fair" => lab::FAIR_SCRIPTS,
        _ => {
            let Scripts { acquire, release, .. } = lab::TOKEN_SCRIPTS;
            let (acquire, release) = (lab::ACQUIRE_SHORTCUT.alone(acquire), lab::RELEASE_SHORTCUT.alone(release));
            return Scripts { acquire: script(&acquire), release: script(&release), ..lab::TOKEN_SCRIPTS.map(script) };
        }
    };
    texts.map(script)
}
