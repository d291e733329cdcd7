//! The stores of a run: private servers, or the user's own.

use std::collections::HashMap;
use std::fmt;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use lock_lab::deployment::Deployment;
use lock_lab::driver::Driver;
use lock_lab::existing::ExistingServers;
use lock_lab::failure::Failure;
use lock_lab::strategy::Strategy;
use lock_lab::strategy::endpoint::{Endpoint, RedisAccess};
use lock_lab::strategy::kind::Store;
use lock_memory::Memory;
use lock_stores::adapter::{OnDemand, Requests, Running, Settings};
use lock_stores::client;
use lock_testkit::fault::{Direction, Proxy};
use lock_testkit::{RedisCluster, RedisServer};
use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use tokio::sync::Mutex;

use crate::data::{Durability, StoreInfo};
use crate::timed_driver::TimedDriver;
use crate::variant::CLUSTER;

/// The stores of a run. Private servers start on first use. Clones share them, and they stop when the last clone is
/// dropped.
#[derive(Clone)]
pub struct Stores {
    servers: Arc<Inner>,
    has_long_limits: bool,
}

struct Inner {
    existing: ExistingServers,
    has_redis: bool,
    /// The drivers that run on these servers, by name.
    drivers: Mutex<HashMap<String, Arc<TimedDriver>>>,
    private: OnDemand,
    cluster: OnceLock<RedisCluster>,
}

/// A store behind proxies, one in front of each server.
#[derive(Debug)]
pub(crate) struct Proxied {
    /// The addresses of the proxies.
    pub(crate) endpoint: Endpoint,
    pub(crate) proxies: Vec<Proxy>,
}

impl Stores {
    /// Uses these servers, and private ones for all other stores. Without `has_redis`, nothing is measured on Redis.
    pub fn new(existing: ExistingServers, has_redis: bool) -> Self {
        let (drivers, private, cluster) = (Mutex::default(), OnDemand::default(), OnceLock::new());
        let servers = Arc::new(Inner { existing, has_redis, drivers, private, cluster });
        Self { servers, has_long_limits: false }
    }

    /// The same stores. With long timeouts, their clients wait for the replies of a busy machine.
    pub(crate) fn with_long_limits(&self, has_long_limits: bool) -> Self {
        Self { has_long_limits, ..self.clone() }
    }

    /// Whether the run can use this store.
    pub(crate) fn has(&self, store: Store) -> bool {
        store != Store::Redis || self.servers.has_redis
    }

    /// Whether a private cluster can be started. A user with an own Redis may have none installed, and it needs Redis 7.
    pub(crate) fn has_cluster(&self) -> bool {
        let is_old = |redis: &RedisServer| {
            redis.command::<String>(&["INFO", "server"]).is_ok_and(|info| info.contains("redis_version:6."))
        };
        !self.servers.existing.contains(Store::Redis)
            && self.private(Store::Redis).is_ok()
            && !self.private_redis(Store::Redis).is_some_and(is_old)
    }

    fn cluster(&self) -> io::Result<&RedisCluster> {
        if let Some(cluster) = self.servers.cluster.get() {
            return Ok(cluster);
        }
        let cluster = RedisCluster::start()?;
        cluster.set_automatic_failover(false).map_err(io::Error::other)?;
        Ok(self.servers.cluster.get_or_init(|| cluster))
    }

    fn private(&self, store: Store) -> io::Result<&dyn Running> {
        let settings =
            Settings { is_durable: true, counts_requests: true, connections: Some(500), ..Settings::default() };
        self.servers.private.or_start(store, || (store.adapter().start)(&settings))
    }

    /// The server of this store, if that is one private Redis.
    pub(crate) fn private_redis(&self, store: Store) -> Option<&RedisServer> {
        self.servers.private.started(store)?.downcast()
    }

    fn deployment(&self, store: Store) -> io::Result<Deployment> {
        self.servers.existing.deployment(store).map_or_else(|| Ok(self.private(store)?.deployment()), Ok)
    }

    /// The addresses of a store's servers. Clients with the same `memory` share the locks in it.
    ///
    /// # Errors
    ///
    /// If the servers cannot be started.
    pub(crate) fn endpoint(&self, store: Store, memory: &Memory) -> io::Result<Endpoint> {
        Ok(self.endpoint_at(store, self.deployment(store)?.urls(), memory))
    }

    /// As [`endpoint`](Self::endpoint), but through new proxies.
    ///
    /// # Errors
    ///
    /// If the servers or the proxies cannot be started.
    pub(crate) fn proxied(&self, store: Store, memory: &Memory) -> io::Result<Proxied> {
        let deployment = self.deployment(store)?;
        let proxies = deployment.proxies()?;
        Ok(Proxied { endpoint: self.endpoint_at(store, deployment.urls_through(&proxies), memory), proxies })
    }

    /// As [`endpoint`](Self::endpoint), for a strategy that may be the variant in a cluster.
    pub(crate) fn endpoint_of(&self, strategy: &Strategy, memory: &Memory) -> io::Result<Endpoint> {
        if strategy.name() != CLUSTER {
            return self.endpoint(strategy.kind().store(), memory);
        }
        let mut endpoint = self.endpoint_at(Store::Redis, self.cluster()?.urls(), memory);
        endpoint.redis = RedisAccess::Cluster(HashMap::new());
        Ok(endpoint)
    }

    /// As [`endpoint_of`](Self::endpoint_of), but through new proxies.
    pub(crate) fn proxied_of(&self, strategy: &Strategy, memory: &Memory) -> io::Result<Proxied> {
        if strategy.name() != CLUSTER {
            return self.proxied(strategy.kind().store(), memory);
        }
        let deployment = Deployment::redis(Store::Redis, self.cluster()?.iter());
        let proxies = deployment.proxies()?;
        let mut endpoint = self.endpoint_at(Store::Redis, deployment.urls_through(&proxies), memory);
        let ports = proxies.iter().map(|proxy| (proxy.server().port(), proxy.addr().port()));
        endpoint.redis = RedisAccess::Cluster(ports.collect());
        Ok(Proxied { endpoint, proxies })
    }

    /// The running program of a driver. The first call starts it.
    pub(crate) async fn driver(&self, driver: &Driver) -> Result<Arc<TimedDriver>, Failure> {
        let mut drivers = self.servers.drivers.lock().await;
        if !drivers.contains_key(&driver.name) {
            let urls = self.deployment(driver.store)?.urls();
            drivers.insert(driver.name.clone(), Arc::new(TimedDriver::start(driver, &urls).await?));
        }
        Ok(Arc::clone(&drivers[&driver.name]))
    }

    fn endpoint_at(&self, store: Store, urls: Vec<String>, memory: &Memory) -> Endpoint {
        let mut endpoint = Endpoint::new(urls, memory);
        if self.has_long_limits {
            endpoint.request_limit = Duration::from_secs(10);
            // Its client uses the timeout only with a session.
            endpoint.session = (store == Store::ZooKeeper).then_some(Duration::from_secs(30));
        }
        endpoint
    }

    /// The key with this name. All keys of a run have the same prefix.
    #[must_use]
    pub(crate) fn key(&self, name: &str) -> String {
        self.servers.existing.key(&format!("bench/{name}"))
    }

    /// The stores of these strategies, with their versions and settings. Private ones are started.
    ///
    /// # Errors
    ///
    /// If a server cannot be started.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: the servers stay with these stores.
    pub async fn describe(&self, strategies: &[Strategy]) -> io::Result<Vec<StoreInfo>> {
        let mut stores = Vec::new();
        for store in Store::with_servers() {
            let software = store.adapter().software;
            let name = match store {
                Store::Redis => "one Redis",
                Store::Nodes => "five Redis",
                _ => software,
            };
            if strategies.iter().any(|strategy| strategy.kind().store() == store) {
                let (urls, private) = (self.deployment(store)?.urls(), !self.servers.existing.contains(store));
                let told = lock_stores::describe(store, &urls).await;
                let version = match &told {
                    Some(told) => format!("{} {}", told.software, told.version),
                    None => format!("{software} of unknown version"),
                };
                let users = strategies.iter().filter(|strategy| strategy.kind().store() == store);
                stores.push(StoreInfo {
                    name: name.to_owned(),
                    version,
                    private,
                    nodes: Some(urls.len()),
                    durability: told.and_then(|told| told.durability).map(|told| durability(told, private)),
                    strategies: users.map(|strategy| strategy.name().to_owned()).collect(),
                });
            }
        }
        Ok(stores)
    }

    /// What a private store has received since it was started. None if the store does not tell, and for the user's own
    /// servers, which other clients use, too.
    #[must_use]
    pub(crate) fn requests(&self, store: Store) -> Option<Requests> {
        if self.servers.existing.contains(store) { None } else { self.private(store).ok()?.requests() }
    }
}

/// What a server's settings achieve. A private server has its files in the temporary directory, and a sync costs
/// nothing if that is in memory.
fn durability(client::Durability { synced, settings }: client::Durability, is_private: bool) -> Durability {
    let is_in_memory = || statfs(&std::env::temp_dir()).is_ok_and(|folder| folder.filesystem_type() == TMPFS_MAGIC);
    if synced && is_private && is_in_memory() {
        return Durability { synced: false, settings: format!("{settings}, but TMPDIR is in memory") };
    }
    Durability { synced, settings }
}

impl Proxied {
    /// More servers than a store has.
    pub(crate) const ALL: usize = usize::MAX;

    /// Delays all requests to the first `count` servers by `delay`.
    pub(crate) fn delay(&self, count: usize, delay: Duration) {
        self.proxies.iter().take(count).for_each(|proxy| proxy.set_delay(Direction::ToServer, delay));
    }

    /// How many requests have passed.
    pub(crate) fn requests(&self) -> u64 {
        self.proxies.iter().flat_map(|proxy| proxy.counts().into_values()).sum()
    }
}

impl fmt::Debug for Stores {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stores").field("existing", &self.servers.existing).finish_non_exhaustive()
    }
}
