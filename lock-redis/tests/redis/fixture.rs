//! Servers, proxies and clients for the tests.

use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::Backend;
use lock_core::{Lease, Locks, Options};
use lock_redis::lab::{self, Scripts};
use lock_redis::{Connection, ConnectionOptions, Fair, FairOptions, Reentrant, ReentrantOptions, Token, TokenOptions};
use lock_testkit::RedisServer;
use lock_testkit::fault::{Proxy, Request};
use lock_testkit::support::TEST_LIMIT;

/// A server, a proxy in front of it, and clients that connect through the proxy.
pub(crate) struct Fixture {
    pub(crate) server: RedisServer,
    pub(crate) proxy: Proxy,
}

impl Fixture {
    pub(crate) fn new() -> Self {
        let server = RedisServer::start().unwrap();
        let proxy = Proxy::start(server.addr()).unwrap();
        Self { server, proxy }
    }

    pub(crate) fn proxy_url(&self) -> String {
        self.server.url_at(self.proxy.addr())
    }

    /// A client that connects through the proxy, with a request limit of `limit`.
    pub(crate) async fn token(&self, limit: Duration) -> Arc<dyn Backend> {
        Arc::new(Token::from_connection(open(&self.proxy_url(), limit).await, TokenOptions::new()).await.unwrap())
    }

    pub(crate) async fn reentrant(&self, limit: Duration) -> Arc<dyn Backend> {
        Arc::new(
            Reentrant::from_connection(open(&self.proxy_url(), limit).await, ReentrantOptions::new()).await.unwrap(),
        )
    }

    pub(crate) async fn fair(&self, limit: Duration) -> Arc<dyn Backend> {
        // The key of a `Token` with the same name would be the same lock.
        self.fair_with(limit, FairOptions::new().with_prefix("fair:")).await
    }

    pub(crate) async fn fair_with(&self, limit: Duration, options: FairOptions) -> Arc<dyn Backend> {
        Arc::new(Fair::from_connection(open(&self.proxy_url(), limit).await, options).await.unwrap())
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

/// How many connections the server has accepted so far. This call opens one more.
pub(crate) fn connections(server: &RedisServer) -> u64 {
    let info: String = server.command(&["INFO", "stats"]).unwrap();
    let count = info.lines().find_map(|line| line.strip_prefix("total_connections_received:"));
    count.unwrap().trim().parse().unwrap()
}

pub(crate) async fn open(url: &str, limit: Duration) -> Connection {
    Connection::connect_with(url, ConnectionOptions::new().with_request_limit(limit)).await.unwrap()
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
        _ => lab::TOKEN_SCRIPTS,
    };
    texts.map(script)
}
