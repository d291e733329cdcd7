//! The private servers of the tests, and clients of them.

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use lock_clock::Slot;
use lock_core::backend::Backend;
use lock_core::{Lease, Locks, Options, Result};
use lock_lab::deployment::Deployment;
use lock_memory::Memory;
use lock_redis::ConnectionOptions;
use lock_redlock::{Redlock, RedlockOptions};
use lock_stores::adapter::{Action, Running, Settings};
use lock_stores::endpoint::{Endpoint, RedisAccess};
use lock_stores::kind::{Kind, Store};
use lock_stores::strategy::Strategy;
use lock_stores::{Failure, ours};
use lock_testkit::fault::Proxy;
use lock_testkit::support::TEST_LIMIT;
use lock_testkit::{PgBouncer, RedisCluster, RedisSentinel, RedisServer};
use serde::{Deserialize, Serialize};

use crate::block_on;
use crate::way::Way;

/// The limit of PostgreSQL, and so of the locks that `Advisory` holds at once.
pub(crate) const CONNECTIONS: usize = 60;

/// A lease that survives a busy machine.
pub(crate) const LONG_LEASE: Lease = Lease::renewed(TEST_LIMIT.saturating_mul(2));
/// A lease of ZooKeeper is at most half of its session.
const SESSION: Duration = LONG_LEASE.ttl().saturating_mul(2);

/// The name and the password of a cluster's user who may not run `INFO`.
const WITHOUT_INFO: &str = "unsharded";

#[derive(Clone)]
pub(crate) struct Servers {
    pub(crate) kind: Kind,
    pub(crate) deployment: Deployment,
    pub(crate) way: Way,
    running: Arc<Started>,
    _pooler: Option<Arc<PgBouncer>>,
}

enum Started {
    Store(Box<dyn Running>),
    Sentinel(RedisSentinel),
    Cluster(RedisCluster),
}

impl Servers {
    pub(crate) fn start(kind: Kind) -> Result<Self, Failure> {
        Self::start_with(kind, Way::Direct, None)
    }

    /// Without a slot, the servers read the machine's clocks. Those of etcd, Sentinel and a cluster always do.
    pub(crate) fn start_with(kind: Kind, way: Way, slot: Option<&Slot>) -> Result<Self, Failure> {
        let clock = Vec::from_iter(slot.into_iter().flat_map(Slot::env));
        let connections = Some(if kind == Kind::PostgresAdvisory { CONNECTIONS } else { 200 });
        let settings = Settings { connections, session: Some(SESSION), clock: &clock, ..Settings::default() };
        let (deployment, running, pooler) = if matches!(way, Way::Cluster | Way::UnshardedCluster) {
            let cluster = RedisCluster::start()?;
            // An unplanned failover on a busy machine could lose holds.
            cluster.set_automatic_failover(false)?;
            let user = ["ACL", "SETUSER", WITHOUT_INFO, "on", "nopass", "~*", "&*", "+@all", "-info"];
            cluster.iter().try_for_each(|node| node.command::<()>(&user))?;
            (Deployment::redis(Store::Redis, cluster.iter()), Started::Cluster(cluster), None)
        } else if way == Way::Sentinel {
            let redis = RedisSentinel::start()?;
            redis.set_automatic_failover(false)?;
            (redis.master()?.deployment(), Started::Sentinel(redis), None)
        } else {
            let running = (kind.store().adapter().start)(&settings)?;
            // By default it stays away from a server that has restarted for 15 s.
            let start_pooler = |server| PgBouncer::builder(server).config("server_login_retry", "1").start();
            let pooler = running.downcast().filter(|_| way == Way::Pooler).map(start_pooler).transpose()?;
            (pooler.as_ref().map_or_else(|| running.deployment(), Deployment::pooler), Started::Store(running), pooler)
        };
        let servers = Self { kind, deployment, way, running: Arc::new(running), _pooler: pooler.map(Arc::new) };
        if kind == Kind::PostgresLease {
            let endpoint = Endpoint { is_migrated: false, ..servers.client().endpoint() };
            block_on(async { strategy(kind).connect(&endpoint).await?.shutdown().await })?;
        }
        Ok(servers)
    }

    /// A client without a proxy, whose timeouts leave time for a busy machine.
    pub(crate) fn client(&self) -> Client {
        let (strategy, urls) = (strategy(self.kind).name().to_owned(), self.deployment.urls());
        let sentinels = if let Started::Sentinel(redis) = &*self.running { redis.urls() } else { Vec::new() };
        let announced = ports(&urls).collect();
        Client { strategy, urls, announced, sentinels, way: self.way, limit: TEST_LIMIT / 6, session: SESSION }
    }

    /// The same client behind a proxy for each server.
    pub(crate) fn client_through(&self, proxies: &[Proxy]) -> Client {
        Client { urls: self.deployment.urls_through(proxies), ..self.client() }
    }

    /// Kills the server that has this lock, and starts it again with its data.
    pub(crate) fn restart(&self, key: &str) -> Result<(), Failure> {
        let running: &dyn Running = match &*self.running {
            Started::Store(running) => &**running,
            Started::Sentinel(redis) => redis.master()?,
            Started::Cluster(cluster) => &cluster[cluster.master_of(cluster.slot(&format!("hasp:{key}"))?)?],
        };
        if let Some(redis) = running.downcast::<RedisServer>() {
            redis.command::<()>(&["SAVE"])?;
        }
        Ok(running.apply(0, Action::Restart)?)
    }

    /// The time since 1970 that the server shows, if it ends leases by its wall clock.
    pub(crate) fn wall_clock(&self) -> io::Result<Duration> {
        match &*self.running {
            Started::Store(running) => running.wall_clock(),
            Started::Sentinel(_) | Started::Cluster(_) => Err(io::Error::other("these servers have several clocks")),
        }
    }
}

/// Servers that tests share. They start with the first of their tests, and end with the last.
#[derive(Default)]
pub(crate) struct Common(Vec<(Kind, Way, Arc<StartedOnce>)>);

type StartedOnce = OnceLock<Result<Servers, String>>;

impl Common {
    pub(crate) fn servers(&mut self, kind: Kind, way: Way) -> impl FnOnce() -> Result<Servers, Failure> + use<> {
        // A cluster takes seconds to start, so one serves all strategies and users.
        let wanted = match way {
            Way::Cluster | Way::UnshardedCluster => (Kind::Token, Way::Cluster),
            _ => (kind, way),
        };
        let at = self.0.iter().position(|known| (known.0, known.1) == wanted).unwrap_or_else(|| {
            self.0.push((wanted.0, wanted.1, Arc::default()));
            self.0.len() - 1
        });
        let servers = Arc::clone(&self.0[at].2);
        let start = move || Servers::start_with(kind, way, None).map_err(|error| error.to_string());
        move || Ok(Servers { kind, way, ..servers.get_or_init(start).clone()? })
    }
}

/// What a client needs to connect, also in another process.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Client {
    pub(crate) strategy: String,
    pub(crate) urls: Vec<String>,
    /// The servers' own ports, which sentinels and nodes announce even if `urls` lead to proxies.
    pub(crate) announced: Vec<u16>,
    pub(crate) sentinels: Vec<String>,
    pub(crate) way: Way,
    /// The timeout of each request.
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
        let connection =
            ConnectionOptions::new().with_accepted(lock_redis::Risk::DataLoss).with_request_limit(self.limit);
        let options = RedlockOptions::new().with_node_limit(self.limit).with_connection(connection);
        Ok(Arc::new(Redlock::connect_with(&self.urls, options).await?))
    }

    fn endpoint(&self) -> Endpoint {
        let ports = self.announced.iter().copied().zip(ports(&self.urls)).collect();
        let redis = match self.way {
            Way::Direct | Way::Neighbour | Way::Pooler => RedisAccess::Direct,
            Way::Sentinel => RedisAccess::Sentinel(self.sentinels.clone(), ports),
            Way::Cluster | Way::UnshardedCluster => RedisAccess::Cluster(ports),
            Way::Manager | Way::ManagerWithPushes => RedisAccess::Manager { has_pushes: self.way != Way::Manager },
            Way::Pool | Way::PoolWithPubSub => RedisAccess::PatientPool { has_pubsub: self.way != Way::Pool },
        };
        let urls = self.urls.iter().map(|url| match self.way {
            Way::Neighbour => format!("{url}/1"),
            Way::UnshardedCluster => url.replace("://", &format!("://{WITHOUT_INFO}:{WITHOUT_INFO}@")),
            _ => url.clone(),
        });
        let endpoint = Endpoint { redis, is_migrated: true, ..Endpoint::new(urls.collect(), &Memory::new()) };
        Endpoint { request_limit: self.limit, session: Some(self.session), pooler: self.way == Way::Pooler, ..endpoint }
    }
}

/// For tests that are not about time.
pub(crate) fn patient() -> Options {
    Options::new().with_lease(LONG_LEASE).with_unavailable_after(TEST_LIMIT)
}

pub(crate) fn strategy(kind: Kind) -> Strategy {
    ours::known().into_iter().find(|strategy| strategy.kind() == kind).expect("each kind has a strategy")
}

/// A play must not meet the lock of another one on the same servers, nor that of its own last try.
pub(crate) fn fresh_key() -> String {
    format!("report-{}", fastrand::u64(..))
}

fn ports(urls: &[String]) -> impl Iterator<Item = u16> {
    urls.iter().filter_map(|url| url.rsplit(':').next()?.parse().ok())
}
