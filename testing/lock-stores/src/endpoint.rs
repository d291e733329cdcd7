//! The address of a strategy's store, and the timeouts of a client.

use std::collections::HashMap;
use std::fmt;
use std::time::Duration;

use lock_memory::Memory;

/// The addresses of a store, and the timeouts of a client.
#[derive(Clone)]
#[allow(clippy::exhaustive_structs, reason = "the caller decides every field")]
pub struct Endpoint {
    /// The addresses of the store's servers, or of proxies in front of them. One of etcd is
    /// `http://user:password@host:port/prefix`, and one of ZooKeeper `host:port/path`. For `local` it is the directory.
    pub urls: Vec<String>,
    /// The table of `memory`. Clients with the same table share their locks.
    pub memory: Memory,
    /// The longest time for one request. ZooKeeper's client uses it only if `session` is set.
    pub request_limit: Duration,
    /// Whether our strategies keep their own timeout instead, which grows while the store is slow.
    pub has_default_limit: bool,
    /// The session timeout of ZooKeeper, or how long a session of PostgreSQL may be idle; the default if none.
    pub session: Option<Duration>,
    /// How many replicas must confirm a lock, if the strategy supports that; no confirmation if none.
    pub replicas: Option<u32>,
    /// Whether the address is that of a pooler, which gives a session to a client for one transaction only.
    pub pooler: bool,
    /// Whether PostgreSQL has the tables, so that the client need not create them.
    pub is_migrated: bool,
    /// How a strategy of `lock-redis` connects.
    pub redis: RedisAccess,
    /// Whether our strategies wait after a Redis has started or lost its data, as they do by default.
    pub has_lock_delay: bool,
}

/// A way to connect to Redis. The maps lead from the ports that servers announce to those of their proxies, if any.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum RedisAccess {
    /// With a connection of its own.
    Direct,
    /// With a pool, and a connection for pub/sub.
    Pool,
    /// With a pool whose own timeouts are the request timeout, instead of the short ones of the redis crate.
    PatientPool {
        /// Whether it has a connection for pub/sub.
        has_pubsub: bool,
    },
    /// With a `ConnectionManager` whose own timeouts are the request timeout.
    Manager {
        /// Whether it passes its pushes on.
        has_pushes: bool,
    },
    /// To the master that the sentinels at these URLs name.
    Sentinel(Vec<String>, HashMap<u16, u16>),
    /// To a cluster.
    Cluster(HashMap<u16, u16>),
}

impl Endpoint {
    /// These addresses, and a request timeout of one second.
    #[must_use]
    pub fn new(urls: Vec<String>, memory: &Memory) -> Self {
        let request_limit = Duration::from_secs(1);
        Self {
            urls,
            memory: memory.clone(),
            request_limit,
            has_default_limit: false,
            session: None,
            replicas: None,
            pooler: false,
            is_migrated: false,
            redis: RedisAccess::Direct,
            has_lock_delay: false,
        }
    }

    /// Gives `options` the request timeout, unless they keep their own.
    pub(crate) fn limited<O>(&self, options: O, with_limit: fn(O, Duration) -> O) -> O {
        if self.has_default_limit { options } else { with_limit(options, self.request_limit) }
    }

    /// The first address, or an empty string.
    #[must_use]
    pub fn url(&self) -> &str {
        self.urls.first().map_or("", String::as_str)
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Without the URLs, which may contain passwords.
        f.debug_struct("Endpoint").field("request_limit", &self.request_limit).finish_non_exhaustive()
    }
}
