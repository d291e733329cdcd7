//! The private servers of one test, and clients of them.

use std::any::Any;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use lock_clock::Slot;
use lock_core::backend::Backend;
use lock_core::{Lease, Locks, Options, Result};
use lock_lab::deployment::Deployment;
use lock_memory::Memory;
use lock_redis::ConnectionOptions;
use lock_redlock::{Redlock, RedlockOptions};
use lock_stores::endpoint::{Endpoint, RedisAccess};
use lock_stores::kind::{Kind, NODES, Store};
use lock_stores::strategy::Strategy;
use lock_stores::{Failure, ours};
use lock_testkit::support::TEST_LIMIT;
use lock_testkit::{
    EtcdCluster, PgBouncer, PostgresServer, RedisCluster, RedisNodes, RedisServer, TempFolder, ZooKeeperEnsemble,
};
use serde::{Deserialize, Serialize};

use crate::block_on;

/// The limit of PostgreSQL, and so of the locks that `Advisory` holds at once.
pub(crate) const CONNECTIONS: usize = 60;

/// A lease that survives a busy machine.
pub(crate) const LONG_LEASE: Lease = Lease::renewed(TEST_LIMIT.saturating_mul(2));
/// A lease of ZooKeeper is at most half of its session.
const SESSION: Duration = LONG_LEASE.ttl().saturating_mul(2);

/// How clients reach their store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Way {
    Direct,
    /// A Redis Cluster.
    Cluster,
    /// PgBouncer in transaction mode.
    Pooler,
}

pub(crate) struct Servers {
    pub(crate) kind: Kind,
    pub(crate) deployment: Deployment,
    way: Way,
    running: Running,
}

enum Running {
    Redis(RedisServer),
    Cluster(RedisCluster),
    Etcd(EtcdCluster),
    ZooKeeper(ZooKeeperEnsemble),
    Postgres { server: PostgresServer, _pooler: Option<Box<PgBouncer>> },
    Other { _servers: Box<dyn Any + Send + Sync> },
}

impl Servers {
    pub(crate) fn start(kind: Kind) -> Result<Self, Failure> {
        Self::start_with(kind, Way::Direct, None)
    }

    /// Without a slot, the servers read the machine's clocks. Those of etcd, Redlock and a cluster always do.
    pub(crate) fn start_with(kind: Kind, way: Way, slot: Option<&Slot>) -> Result<Self, Failure> {
        let env = slot.into_iter().flat_map(Slot::env);
        let (deployment, running) = match kind.store() {
            Store::Process => return Err("clients of this store share no lock".into()),
            Store::Folder => {
                let folder = TempFolder::new("hasp-fleet-")?;
                (Deployment::folder(&folder.path().join("locks")), Running::Other { _servers: Box::new(folder) })
            }
            Store::Redis if way == Way::Cluster => {
                let cluster = RedisCluster::start()?;
                // An unplanned failover on a busy machine could lose holds.
                cluster.set_automatic_failover(false)?;
                (Deployment::redis(&cluster.iter().collect::<Vec<_>>()), Running::Cluster(cluster))
            }
            Store::Redis => {
                let server = env.fold(RedisServer::builder(), |it, (name, value)| it.env(name, value)).start()?;
                (Deployment::redis(&[&server]), Running::Redis(server))
            }
            Store::Nodes => {
                let nodes = RedisNodes::start(NODES)?;
                (Deployment::nodes(&nodes.iter().collect::<Vec<_>>()), Running::Other { _servers: Box::new(nodes) })
            }
            Store::Etcd => {
                let cluster = EtcdCluster::start()?;
                (Deployment::etcd(&cluster), Running::Etcd(cluster))
            }
            Store::ZooKeeper => {
                let builder = env.fold(ZooKeeperEnsemble::builder(1), |it, (name, value)| it.env(name, value));
                let ensemble = builder.config("maxSessionTimeout", &SESSION.as_millis().to_string()).start()?;
                (Deployment::zookeeper(&ensemble), Running::ZooKeeper(ensemble))
            }
            Store::Postgres => {
                let connections = if kind == Kind::PostgresAdvisory { CONNECTIONS } else { 200 };
                let builder = env.fold(PostgresServer::builder(), |it, (name, value)| it.env(name, value));
                let server = builder.config("max_connections", &connections.to_string()).start()?;
                // By default it stays away from a server that has restarted for 15 s.
                let start_pooler = || PgBouncer::builder(&server).config("server_login_retry", "1").start();
                let pooler = (way == Way::Pooler).then(start_pooler).transpose()?;
                let deployment = pooler.as_ref().map_or_else(|| Deployment::postgres(&server), Deployment::pooler);
                (deployment, Running::Postgres { server, _pooler: pooler.map(Box::new) })
            }
        };
        let servers = Self { kind, deployment, way, running };
        if kind == Kind::PostgresLease {
            let endpoint = Endpoint { is_migrated: false, ..servers.client().endpoint() };
            block_on(async { strategy(kind).connect(&endpoint).await?.shutdown().await })?;
        }
        Ok(servers)
    }

    /// A client without a proxy, whose limits leave time for a busy machine.
    pub(crate) fn client(&self) -> Client {
        let (strategy, urls) = (strategy(self.kind).name().to_owned(), self.deployment.urls());
        Client { strategy, urls, way: self.way, limit: TEST_LIMIT / 6, session: SESSION }
    }

    /// Kills the server that has this lock, and starts it again with its data.
    pub(crate) fn restart(&self, key: &str) -> Result<(), Failure> {
        let redis = |server: &RedisServer| {
            server.command::<()>(&["SAVE"])?;
            Ok(server.restart()?)
        };
        match &self.running {
            Running::Redis(server) => redis(server),
            Running::Cluster(cluster) => redis(&cluster[cluster.master_of(cluster.slot(&format!("hasp:{key}"))?)?]),
            Running::Etcd(cluster) => Ok(cluster.member(0).restart()?),
            Running::ZooKeeper(ensemble) => Ok(ensemble.restart(0)?),
            Running::Postgres { server, .. } => Ok(server.restart()?),
            Running::Other { .. } => Err("these servers cannot be restarted".into()),
        }
    }

    /// The time since 1970 that the server shows, if it ends leases by its wall clock.
    pub(crate) fn wall_clock(&self) -> io::Result<Duration> {
        match &self.running {
            Running::Redis(server) => {
                let (seconds, _micros): (u64, u64) = server.command(&["TIME"]).map_err(io::Error::other)?;
                Ok(Duration::from_secs(seconds))
            }
            Running::Postgres { server, .. } => {
                let rows = server.query("SELECT extract(epoch FROM clock_timestamp())::bigint")?;
                rows[0][0].as_deref().unwrap_or_default().parse().map(Duration::from_secs).map_err(io::Error::other)
            }
            _ => Err(io::Error::other("these servers do not show their wall clock")),
        }
    }
}

/// What a client needs to connect, also in another process.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Client {
    pub(crate) strategy: String,
    pub(crate) urls: Vec<String>,
    pub(crate) way: Way,
    /// The limit of each request.
    pub(crate) limit: Duration,
    /// The session timeout of ZooKeeper.
    pub(crate) session: Duration,
}

impl Client {
    pub(crate) async fn connect(&self, options: Options) -> Result<Locks> {
        Ok(Locks::with_options(self.backend().await?, options))
    }

    pub(crate) async fn backend(&self) -> Result<Arc<dyn Backend>> {
        let strategy = lock_lab::named::one(&self.strategy).expect("the strategy exists");
        if strategy.kind() != Kind::Redlock {
            return strategy.backend(&self.endpoint()).await;
        }
        // The lab's Redlock waits for half a second, whatever the endpoint says.
        let connection = ConnectionOptions::new().with_request_limit(self.limit);
        let options = RedlockOptions::new().with_node_limit(self.limit).with_connection(connection);
        Ok(Arc::new(Redlock::connect_with(&self.urls, options).await?))
    }

    fn endpoint(&self) -> Endpoint {
        let ports = self.urls.iter().filter_map(|url| url.rsplit(':').next()?.parse().ok());
        let redis = match self.way {
            Way::Cluster => RedisAccess::Cluster(ports.map(|port| (port, port)).collect()),
            Way::Direct | Way::Pooler => RedisAccess::Direct,
        };
        let endpoint = Endpoint { redis, is_migrated: true, ..Endpoint::new(self.urls.clone(), &Memory::new()) };
        Endpoint { request_limit: self.limit, session: Some(self.session), pooler: self.way == Way::Pooler, ..endpoint }
    }
}

/// For tests that are not about time.
pub(crate) fn patient() -> Options {
    Options::new().with_lease(LONG_LEASE).with_unavailable_after(TEST_LIMIT)
}

pub(crate) fn strategy(kind: Kind) -> Strategy {
    ours::all().into_iter().find(|strategy| strategy.kind() == kind).expect("each kind has a strategy")
}

/// A play must not meet the lock of another one on the same servers, nor that of its own last try.
pub(crate) fn fresh_key() -> String {
    format!("report-{}", fastrand::u64(..))
}
