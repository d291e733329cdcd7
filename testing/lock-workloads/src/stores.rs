//! The stores of a run: private servers, or the user's own.

use std::fmt;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use lock_lab::deployment::Deployment;
use lock_lab::existing::ExistingServers;
use lock_lab::lab::durable;
use lock_lab::strategy::Strategy;
use lock_lab::strategy::endpoint::Endpoint;
use lock_lab::strategy::kind::{NODES, Store};
use lock_memory::Memory;
use lock_stores::client;
use lock_testkit::fault::{Direction, Proxy};
use lock_testkit::{EtcdCluster, PostgresServer, RedisNodes, RedisServer, TempFolder, ZooKeeperEnsemble};
use nix::sys::statfs::{TMPFS_MAGIC, statfs};

use crate::data::{Durability, StoreInfo};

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
    folder: OnceLock<TempFolder>,
    redis: OnceLock<RedisServer>,
    nodes: OnceLock<RedisNodes>,
    etcd: OnceLock<EtcdCluster>,
    zookeeper: OnceLock<ZooKeeperEnsemble>,
    postgres: OnceLock<PostgresServer>,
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
        let (folder, redis, nodes, etcd, zookeeper, postgres) = Default::default();
        let servers = Arc::new(Inner { existing, has_redis, folder, redis, nodes, etcd, zookeeper, postgres });
        Self { servers, has_long_limits: false }
    }

    /// The same stores. With long limits, their clients wait for the replies of a busy machine.
    pub(crate) fn with_long_limits(&self, has_long_limits: bool) -> Self {
        Self { has_long_limits, ..self.clone() }
    }

    /// Whether the run can use this store.
    pub(crate) fn has(&self, store: Store) -> bool {
        store != Store::Redis || self.servers.has_redis
    }

    /// A private folder for locks.
    fn folder(&self) -> io::Result<&TempFolder> {
        started(&self.servers.folder, || TempFolder::new("hasp-locks-"))
    }

    /// One private Redis server.
    fn redis(&self) -> io::Result<&RedisServer> {
        started(&self.servers.redis, RedisServer::start)
    }

    /// The server of this store, if that is one private Redis.
    pub(crate) fn private_redis(&self, store: Store) -> Option<&RedisServer> {
        self.servers.redis.get().filter(|_| store == Store::Redis)
    }

    /// Five independent private Redis servers.
    fn nodes(&self) -> io::Result<&RedisNodes> {
        started(&self.servers.nodes, || RedisNodes::start(NODES))
    }

    /// A private etcd cluster with one member.
    fn etcd(&self) -> io::Result<&EtcdCluster> {
        started(&self.servers.etcd, EtcdCluster::start)
    }

    /// A private `ZooKeeper` with one server.
    fn zookeeper(&self) -> io::Result<&ZooKeeperEnsemble> {
        started(&self.servers.zookeeper, durable::zookeeper)
    }

    /// A private `PostgreSQL` server that counts its statements.
    fn postgres(&self) -> io::Result<&PostgresServer> {
        let start = || {
            let server = durable::postgres()
                .config("shared_preload_libraries", "pg_stat_statements")
                .config("max_connections", "500")
                .start()?;
            server.query("CREATE EXTENSION pg_stat_statements")?;
            Ok(server)
        };
        started(&self.servers.postgres, start)
    }

    fn deployment(&self, store: Store) -> io::Result<Deployment> {
        if let Some(existing) = self.servers.existing.deployment(store) {
            return Ok(existing);
        }
        Ok(match store {
            Store::Process => Deployment::process(),
            Store::Folder => Deployment::folder(self.folder()?.path()),
            Store::Redis => Deployment::redis(&[self.redis()?]),
            Store::Nodes => Deployment::nodes(&self.nodes()?.iter().collect::<Vec<_>>()),
            Store::Etcd => Deployment::etcd(self.etcd()?),
            Store::ZooKeeper => Deployment::zookeeper(self.zookeeper()?),
            Store::Postgres => Deployment::postgres(self.postgres()?),
        })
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

    fn endpoint_at(&self, store: Store, urls: Vec<String>, memory: &Memory) -> Endpoint {
        let mut endpoint = Endpoint::new(urls, memory);
        if self.has_long_limits {
            endpoint.request_limit = Duration::from_secs(10);
            // Its client uses the limit only with a session.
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
        for (store, name, software) in [
            (Store::Redis, "one Redis", "Redis"),
            (Store::Nodes, "five Redis", "Redis"),
            (Store::Etcd, "etcd", "etcd"),
            (Store::ZooKeeper, "ZooKeeper", "ZooKeeper"),
            (Store::Postgres, "PostgreSQL", "PostgreSQL"),
        ] {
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

    /// How many requests a private store has received since it was started: on Redis how often it has read from its
    /// sockets, on etcd the number of messages, on `ZooKeeper` of packets, on PostgreSQL of statements. None if the
    /// store does not tell, and for the user's own servers, which other clients use, too.
    #[must_use]
    pub(crate) fn requests(&self, store: Store) -> Option<u64> {
        if self.servers.existing.contains(store) {
            return None;
        }
        match store {
            Store::Process | Store::Folder => None,
            Store::Redis => reads(self.redis().ok()?),
            Store::Nodes => self.nodes().ok()?.iter().map(reads).sum(),
            Store::Etcd => Some(self.etcd().ok()?.member(0).metric("grpc_server_msg_received_total").ok()? as u64),
            Store::ZooKeeper => {
                let counters = self.zookeeper().ok()?.command(0, "mntr").ok()?;
                counters.lines().find_map(|line| line.strip_prefix("zk_packets_received")?.trim().parse().ok())
            }
            Store::Postgres => {
                let counted = self.postgres().ok()?.query("SELECT sum(calls) FROM pg_stat_statements").ok()?;
                counted.first()?.first()?.as_deref()?.parse().ok()
            }
        }
    }
}

/// What a server's settings achieve. A private server has its files in the temporary folder, and a sync costs nothing if
/// that is in memory.
fn durability(client::Durability { synced, settings }: client::Durability, is_private: bool) -> Durability {
    let is_in_memory = || statfs(&std::env::temp_dir()).is_ok_and(|folder| folder.filesystem_type() == TMPFS_MAGIC);
    if synced && is_private && is_in_memory() {
        return Durability { synced: false, settings: format!("{settings}, but TMPDIR is in memory") };
    }
    Durability { synced, settings }
}

fn reads(server: &RedisServer) -> Option<u64> {
    let info: String = server.command(&["INFO", "stats"]).ok()?;
    info.lines().find_map(|line| line.strip_prefix("total_reads_processed:")?.trim().parse().ok())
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

fn started<T>(cell: &OnceLock<T>, start: impl FnOnce() -> io::Result<T>) -> io::Result<&T> {
    if let Some(started) = cell.get() {
        return Ok(started);
    }
    let started = start()?;
    // If another thread was faster, this server stops here.
    Ok(cell.get_or_init(|| started))
}

impl fmt::Debug for Stores {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stores").field("existing", &self.servers.existing).finish_non_exhaustive()
    }
}
