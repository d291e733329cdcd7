//! Private servers that scenarios share, and clocks that scenarios can set.

pub mod durable;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use lock_clock::{Clock, Clocks, Slot};
use lock_testkit::{EtcdCluster, PostgresServer, PostgresServerBuilder, RedisServer, TempFolder, ZooKeeperEnsemble};

use crate::deployment::Deployment;
use crate::existing::ExistingServers;
use crate::failure::{Failure, NotPlayable};
use crate::strategy::kind::{NODES, Store};

/// Servers and clocks for one scenario at a time. Scenarios that run in parallel need separate labs, because a step of
/// the common clock affects all processes of a lab.
pub(crate) struct Lab {
    program: PathBuf,
    clocks: Arc<Clocks>,
    existing: ExistingServers,
    /// Or why there is no redis-server. Most faults of the other stores need none.
    redis: Result<Clocked<RedisServer>, String>,
    nodes: OnceLock<Vec<Clocked<RedisServer>>>,
    etcd: OnceLock<EtcdCluster>,
    zookeeper: OnceLock<ZooKeeperEnsemble>,
    postgres: OnceLock<Clocked<PostgresServer>>,
    // Dropped last, because the servers and the clocks use it.
    folder: TempFolder,
}

/// A server whose clock can be set.
pub(crate) struct Clocked<T> {
    pub(crate) server: T,
    pub(crate) clock: Slot,
}

impl Lab {
    /// Starts one Redis server, if it is installed. The other servers start on first use. `program` is the executable
    /// of the contenders.
    ///
    /// # Errors
    ///
    /// If redis-server does not start, or does not read the lab's clocks.
    pub(crate) fn start(program: &Path) -> Result<Self, Failure> {
        let folder = TempFolder::new("hasp-lab-")?;
        let clocks = Arc::new(Clocks::start_in(folder.path())?);
        let redis = match proven_redis(&clocks) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Err(error.to_string()),
            started => Ok(started?),
        };
        let (nodes, etcd, zookeeper, postgres) = Default::default();
        let existing = ExistingServers::default();
        Ok(Self { program: program.to_owned(), clocks, existing, redis, nodes, etcd, zookeeper, postgres, folder })
    }

    /// Uses these servers instead of private ones, for the stores that they belong to.
    pub(crate) fn with_existing(self, existing: ExistingServers) -> Self {
        Self { existing, ..self }
    }

    /// The servers that existed before the run.
    pub(crate) const fn existing(&self) -> &ExistingServers {
        &self.existing
    }

    /// Every way to control or read a store's shared servers passes this check. So no scenario can harm an existing
    /// server, and the fault is left out.
    fn check_control(&self, store: Store) -> Result<(), NotPlayable> {
        if self.existing.contains(store) { Err(NotPlayable::NO_CONTROL) } else { Ok(()) }
    }

    pub(crate) fn clocks(&self) -> &Clocks {
        &self.clocks
    }

    /// The clock of the lab's histories, in nanoseconds.
    pub(crate) fn now(&self) -> impl Fn() -> u64 + Send + Sync + 'static {
        let clocks = Arc::clone(&self.clocks);
        move || {
            u64::try_from(clocks.lab_now().expect("Linux has had this clock since 2.6.28").as_nanos())
                .expect("a machine runs for less than 584 years")
        }
    }

    pub(crate) fn program(&self) -> &Path {
        &self.program
    }

    /// The folder for the files of scenarios.
    pub(crate) fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Clocks for a new process.
    pub(crate) fn slot(&self) -> Result<Slot, Failure> {
        Ok(self.clocks.slot()?)
    }

    pub(crate) fn redis(&self) -> Result<&Clocked<RedisServer>, Failure> {
        self.check_control(Store::Redis)?;
        Ok(self.redis.as_ref().map_err(|missing| io::Error::new(io::ErrorKind::NotFound, missing.clone()))?)
    }

    /// The Redis server for the resources that locks guard. It is always private.
    pub(crate) fn resources(&self) -> Result<&RedisServer, NotPlayable> {
        self.redis.as_ref().map(|redis| &redis.server).map_err(|_| NotPlayable::NO_REDIS)
    }

    /// The five Redis servers of Redlock.
    pub(crate) fn nodes(&self) -> Result<&[Clocked<RedisServer>], Failure> {
        self.check_control(Store::Nodes)?;
        let start = || (0..NODES).map(|_| clocked_redis(&self.clocks, &[])).collect();
        Ok(started(&self.nodes, start)?)
    }

    /// An etcd with one member. Its clock cannot be set, because Go reads the kernel's clock without the C library.
    pub(crate) fn etcd(&self) -> Result<&EtcdCluster, Failure> {
        self.check_control(Store::Etcd)?;
        Ok(started(&self.etcd, EtcdCluster::start)?)
    }

    /// A ZooKeeper with one server.
    pub(crate) fn zookeeper(&self) -> Result<&ZooKeeperEnsemble, Failure> {
        self.check_control(Store::ZooKeeper)?;
        Ok(started(&self.zookeeper, durable::zookeeper)?)
    }

    /// A `PostgreSQL` server. Its clock can be set.
    pub(crate) fn postgres(&self) -> Result<&Clocked<PostgresServer>, Failure> {
        self.check_control(Store::Postgres)?;
        Ok(started(&self.postgres, || clocked_postgres(&self.clocks, durable::postgres()))?)
    }

    /// A `PostgreSQL` server for one scenario. Its clock can be set.
    pub(crate) fn own_postgres(&self) -> Result<Clocked<PostgresServer>, Failure> {
        Ok(clocked_postgres(&self.clocks, PostgresServer::builder())?)
    }

    /// A Redis server for one scenario, with these configuration lines. Its clock can be set.
    pub(crate) fn own_redis(&self, config: &[(&str, &str)]) -> Result<Clocked<RedisServer>, Failure> {
        Ok(clocked_redis(&self.clocks, config)?)
    }

    /// The URLs of the shared servers, for what only their administrator may do.
    pub(crate) fn private_urls(&self, store: Store) -> Result<Vec<String>, Failure> {
        self.check_control(store)?;
        Ok(self.deployment(store)?.urls())
    }

    /// The shared servers for strategies on this store.
    pub(crate) fn deployment(&self, store: Store) -> Result<Deployment, Failure> {
        if let Some(existing) = self.existing.deployment(store) {
            return Ok(existing);
        }
        Ok(match store {
            Store::Process => Deployment::process(),
            Store::Folder => Deployment::folder(&self.folder().join("locks")),
            Store::Redis => Deployment::redis(&[&self.redis()?.server]),
            Store::Nodes => Deployment::nodes(&self.nodes()?.iter().map(|node| &node.server).collect::<Vec<_>>()),
            Store::Etcd => Deployment::etcd(self.etcd()?),
            Store::ZooKeeper => Deployment::zookeeper(self.zookeeper()?),
            Store::Postgres => Deployment::postgres(&self.postgres()?.server),
        })
    }
}

fn proven_redis(clocks: &Clocks) -> io::Result<Clocked<RedisServer>> {
    let redis = clocked_redis(clocks, &[])?;
    // Without this check, clocks that have no effect would go unnoticed.
    redis.clock.prove(Clock::Wall, || {
        let (seconds, micros): (u64, u64) = redis.server.command(&["TIME"]).map_err(io::Error::other)?;
        Ok(Duration::from_secs(seconds) + Duration::from_micros(micros))
    })?;
    Ok(redis)
}

fn clocked_redis(clocks: &Clocks, config: &[(&str, &str)]) -> io::Result<Clocked<RedisServer>> {
    let clock = clocks.slot()?;
    let builder = config.iter().fold(RedisServer::builder(), |builder, (name, value)| builder.config(name, value));
    let builder = clock.env().into_iter().fold(builder, |builder, (name, value)| builder.env(name, value));
    Ok(Clocked { server: builder.start()?, clock })
}

/// Starts a server, and checks that it reads the lab's clocks.
fn clocked_postgres(clocks: &Clocks, builder: PostgresServerBuilder) -> io::Result<Clocked<PostgresServer>> {
    let clock = clocks.slot()?;
    let server = clock.env().into_iter().fold(builder, |builder, (name, value)| builder.env(name, value)).start()?;
    clock.prove(Clock::Wall, || {
        let rows = server.query("SELECT extract(epoch FROM clock_timestamp())")?;
        let seconds = rows.first().and_then(|row| row.first()?.as_ref()?.parse().ok());
        Ok(Duration::from_secs_f64(seconds.ok_or_else(|| io::Error::other("the server does not say its time"))?))
    })?;
    Ok(Clocked { server, clock })
}

fn started<T>(cell: &OnceLock<T>, start: impl FnOnce() -> io::Result<T>) -> io::Result<&T> {
    if cell.get().is_none() {
        drop(cell.set(start()?));
    }
    Ok(cell.get().expect("it was just set, here or by another thread"))
}
