//! What each store has, and how to start and disturb its private servers. The lab, the soak, the fleet and the
//! workloads do this through its [`Adapter`]. It needs no client library, so every build has all adapters.

pub(crate) mod etcd;
pub(crate) mod kubernetes;
pub(crate) mod local;
pub(crate) mod mysql;
pub(crate) mod postgres;
pub mod redis;
pub(crate) mod zookeeper;

use std::any::Any;
use std::ffi::OsString;
use std::net::SocketAddr;
use std::sync::OnceLock;
use std::time::Duration;
use std::{fmt, io};

use lock_testkit::EtcdCluster;
use lock_testkit::fault::Proxy;

use crate::deployment::Deployment;
use crate::kind::{Kind, Store};

/// A store. [`Store::adapter`] returns it.
#[derive(Debug)]
pub struct Adapter {
    /// Its name in `--servers`.
    pub name: &'static str,
    /// Its name in reports.
    pub software: &'static str,
    /// What it has.
    pub features: &'static [Feature],
    /// None if it has no server.
    pub network: Option<Network>,
    /// None if the comparison takes no drivers for it.
    pub drivers: Option<ForDrivers>,
    /// Starts private servers.
    pub start: fn(&Settings<'_>) -> io::Result<Box<dyn Running>>,
}

/// What only some stores have. A scenario that needs it does not apply to the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// Its members elect a leader.
    Leader,
    /// It refuses writes when it is full.
    Quota,
    /// It may answer before its replicas have a write.
    Replicas,
    /// It ends leases by the wall clock of its server.
    WallClock,
    /// A waiter watches another client's entry.
    Watches,
}

/// How to reach the servers of a store.
#[derive(Debug)]
pub struct Network {
    /// Starts a proxy that reads its protocol.
    pub proxy: fn(SocketAddr) -> io::Result<Proxy>,
    /// The port of a URL that names none.
    pub port: u16,
    /// The oldest major and minor version, unless the strategies check it themselves.
    pub oldest: Option<(u32, u32)>,
    /// The strategy that tests the permissions on a user's own servers.
    pub tested_by: Kind,
    /// Changes the URL of a user's own server, so that all keys belong to the run with this name.
    pub url_of_run: fn(url: &str, run: &str) -> String,
}

/// What is true of every [driver](crate::driver::Driver) on a store.
#[derive(Debug)]
pub struct ForDrivers {
    /// Whether its address names all servers, separated by commas. Otherwise it names one.
    pub(crate) gets_all_servers: bool,
    /// What the name of a lock begins with.
    pub(crate) name_prefix: &'static str,
    /// The commands that only set up a connection or keep it alive. No fault is aimed at them.
    pub(crate) connection_commands: &'static [&'static str],
}

/// How to start private servers. A store ignores what it does not have.
#[derive(Clone, Debug, Default)]
pub struct Settings<'a> {
    /// Three members that elect a leader, instead of one.
    pub has_members: bool,
    /// A second API server of Kubernetes, on the same etcd.
    pub has_spare: bool,
    /// Syncs each write if the store does so in production. The testkit turns that off for speed.
    pub is_durable: bool,
    /// Makes [`Running::requests`] work.
    pub counts_requests: bool,
    /// The most connections.
    pub connections: Option<usize>,
    /// The longest session; a minute unless set.
    pub session: Option<Duration>,
    /// Lines of Redis's configuration.
    pub redis: &'a [(&'a str, &'a str)],
    /// The variables that give the servers the clocks of the lab.
    pub clock: &'a [(&'a str, OsString)],
}

/// The private servers of a store, which end when this is dropped. They are numbered from zero.
pub trait Running: Any + Send + Sync {
    /// Their addresses.
    fn deployment(&self) -> Deployment;

    /// Does something to the process of a server.
    ///
    /// # Errors
    ///
    /// If the process cannot be signalled or started.
    fn apply(&self, server: usize, action: Action) -> io::Result<()>;

    /// Lets a server close the connections of all clients.
    ///
    /// # Errors
    ///
    /// If it has no command for that, or refuses it.
    fn close_connections(&self, _server: usize) -> io::Result<()> {
        Err(io::Error::other("this store has no command that closes connections"))
    }

    /// Whether a server answers that it is the [leader](Feature::Leader).
    fn leads(&self, _server: usize) -> bool {
        false
    }

    /// The time since 1970 by the [wall clock](Feature::WallClock) of the first server.
    ///
    /// # Errors
    ///
    /// If the server does not tell it.
    fn wall_clock(&self) -> io::Result<Duration> {
        Err(io::Error::other("this store does not report its time"))
    }

    /// The etcd that has its data.
    fn etcd(&self) -> Option<&EtcdCluster> {
        None
    }

    /// What the servers have received since their start. None if they do not tell.
    fn requests(&self) -> Option<Requests> {
        None
    }
}

impl dyn Running {
    /// The servers as the testkit's type, for what only their store can do.
    #[must_use]
    pub fn downcast<T: Running>(&self) -> Option<&T> {
        (self as &dyn Any).downcast_ref()
    }
}

/// What can happen to the process of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// It stops, with its connections open.
    Pause,
    /// It continues after a pause.
    Resume,
    /// It ends at once.
    Kill,
    /// It is killed if it runs, and starts with what it has on its disk.
    Restart,
}

/// A count of requests: on Redis of reads from sockets, on etcd of messages, on ZooKeeper of packets, and on PostgreSQL
/// and MySQL of statements.
#[derive(Clone, Copy, Debug)]
pub struct Requests {
    /// The count.
    pub total: u64,
    /// How much each reading of the count adds to it.
    pub of_reading: u64,
}

/// Private servers for each store, which start on first use.
#[derive(Default)]
pub struct OnDemand([OnceLock<Box<dyn Running>>; Store::ALL.len()]);

impl OnDemand {
    /// The servers of a store, if they have been started.
    #[must_use]
    pub fn started(&self, store: Store) -> Option<&dyn Running> {
        self.0[store as usize].get().map(|running| &**running)
    }

    /// The servers of a store. The first call runs `start`.
    ///
    /// # Errors
    ///
    /// That of `start`. The next call tries again.
    pub fn or_start(
        &self,
        store: Store,
        start: impl FnOnce() -> io::Result<Box<dyn Running>>,
    ) -> io::Result<&dyn Running> {
        if let Some(running) = self.started(store) {
            return Ok(running);
        }
        let running = start()?;
        // If another thread was faster, these servers end here.
        Ok(&**self.0[store as usize].get_or_init(|| running))
    }
}

impl fmt::Debug for OnDemand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(Store::ALL.into_iter().filter(|store| self.started(*store).is_some())).finish()
    }
}

/// Some keys of etcd and ZooKeeper do not contain the name of their lock. So a run has a prefix, as a path in the URL.
fn below_path(url: &str, run: &str) -> String {
    format!("{}/{run}", url.trim_end_matches('/'))
}
