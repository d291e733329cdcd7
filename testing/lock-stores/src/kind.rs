//! The kinds of strategies, with their stores and their guarantees. Scenarios use these to group the strategies for
//! which they expect the same effect.

use lock_core::backend::{Exclusion, Fencing, Guarantees, OwnerCheck, WakeUp};

use crate::adapter::{Adapter, Feature, etcd, kubernetes, local, mysql, postgres, redis, zookeeper};

/// The algorithm of a strategy. A mutant has the kind of the correct strategy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[allow(clippy::exhaustive_enums, reason = "each kind needs a store and guarantees")]
pub enum Kind {
    /// A table in the process's memory.
    Memory,
    /// The name of a file, changed by `rename`.
    Local,
    /// SETNX, then EXPIRE.
    SetnxExpire,
    /// SETNX of an expiry time, GETSET of an expired one.
    GetSet,
    /// SET NX PX, released by DEL without a comparison.
    BlindDelete,
    /// SET NX PX with a token, released by a script.
    Token,
    /// As `Token`, released by WATCH and MULTI.
    TokenWatch,
    /// Redisson's hash of owners and counts.
    Reentrant,
    /// As `Token`, with a queue of waiters.
    Fair,
    /// A majority of independent Redis servers.
    Redlock,
    /// As `Redlock`, with a second round that creates fencing tokens.
    RedlockFenced,
    /// A key under a lease of etcd.
    Etcd,
    /// An ephemeral sequential node of ZooKeeper.
    ZooKeeper,
    /// A session lock of PostgreSQL.
    PostgresAdvisory,
    /// A row of a table in PostgreSQL.
    PostgresLease,
    /// A row of a table in MySQL or MariaDB.
    MySql,
    /// A Lease of Kubernetes.
    Kubernetes,
    /// An unknown algorithm on this store, in a [driver](crate::driver::Driver).
    Driver(Store),
}

/// A group of kinds: a function that returns whether a kind belongs to the group.
pub type Group = fn(Kind) -> bool;

impl Kind {
    /// Every kind.
    pub const ANY: Group = |_| true;
    /// An unknown algorithm in another program.
    pub const DRIVER: Group = |kind| matches!(kind, Self::Driver(_));
    /// All holders and the store are in one process.
    pub const IN_PROCESS: Group = |kind| kind.store() == Store::Process;
    /// In a directory that the processes of one machine share.
    pub const LOCAL: Group = |kind| kind.store() == Store::Folder;
    /// Without a server, and so without a network.
    pub const NO_SERVER: Group = |kind| kind.store().adapter().network.is_none();
    /// On one Redis server.
    pub const ONE_REDIS: Group = |kind| kind.store() == Store::Redis;
    /// On a majority of several Redis servers.
    pub const REDLOCKS: Group = |kind| kind.store() == Store::Nodes;
    /// On one Redis server or several.
    pub const REDIS: Group = |kind| Self::ONE_REDIS(kind) || Self::REDLOCKS(kind);
    /// On etcd.
    pub const ETCD: Group = |kind| kind.store() == Store::Etcd;
    /// On ZooKeeper.
    pub const ZOOKEEPER: Group = |kind| kind.store() == Store::ZooKeeper;
    /// On Kubernetes.
    pub const KUBERNETES: Group = |kind| kind.store() == Store::Kubernetes;
    /// On a consensus store with sessions and a queue.
    pub const CONSENSUS: Group = |kind| Self::ETCD(kind) || Self::ZOOKEEPER(kind);
    /// In PostgreSQL.
    pub const POSTGRES: Group = |kind| kind.store() == Store::Postgres;
    /// The naive strategies on Redis: they exclude by best effort only.
    pub const NAIVE: Group = |kind| Self::ONE_REDIS(kind) && kind.guarantees().exclusion == Exclusion::BestEffort;
    /// A session lock of PostgreSQL.
    pub const ADVISORY: Group = |kind| kind == Self::PostgresAdvisory;
    /// Without fencing tokens.
    pub const UNFENCED: Group = |kind| kind.guarantees().fencing == Fencing::None;
    /// An owner can acquire a lock again that it holds.
    pub const REENTRANT: Group = |kind| kind.guarantees().reentrant;
    /// A holder's crash may leave the lock held for ever.
    pub const STUCK_BY_A_CRASH: Group = |kind| !kind.guarantees().frees_after_crash;
    /// A release deletes the lock without checking its owner.
    pub const BLIND_RELEASE: Group = |kind| kind.guarantees().release_check == OwnerCheck::None;
    /// It relies on the clients' wall clocks.
    pub const CLIENT_CLOCK: Group = |kind| kind.guarantees().trusts_client_clock;
    /// Its waiters poll.
    pub const POLLING: Group = |kind| kind.guarantees().wake_up == WakeUp::Poll;
    /// A release wakes all waiters.
    pub const PUSHED: Group = |kind| kind.guarantees().wake_up == WakeUp::Push;

    /// Waiters are served in no particular order.
    pub const UNORDERED: Group = |kind| !kind.guarantees().fair;

    /// The store that keeps the locks.
    #[must_use]
    pub const fn store(self) -> Store {
        match self {
            Self::Memory => Store::Process,
            Self::Local => Store::Folder,
            Self::SetnxExpire | Self::GetSet | Self::BlindDelete => Store::Redis,
            Self::Token | Self::TokenWatch | Self::Reentrant | Self::Fair => Store::Redis,
            Self::Redlock | Self::RedlockFenced => Store::Nodes,
            Self::Etcd => Store::Etcd,
            Self::ZooKeeper => Store::ZooKeeper,
            Self::PostgresAdvisory | Self::PostgresLease => Store::Postgres,
            Self::MySql => Store::MySql,
            Self::Kubernetes => Store::Kubernetes,
            Self::Driver(store) => store,
        }
    }

    /// The guarantees with the default options.
    ///
    /// # Panics
    ///
    /// If the feature of its store is off, or if it is a driver, whose guarantees are unknown.
    #[must_use]
    pub fn guarantees(self) -> Guarantees {
        assert!(!Self::DRIVER(self), "the guarantees of a driver are unknown");
        crate::client(self.store()).expect("only strategies that are built can be chosen").guarantees(self)
    }
}

/// Where a strategy keeps its locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[allow(clippy::exhaustive_enums, reason = "the lab must know how to start each store")]
pub enum Store {
    /// In the process's memory.
    Process,
    /// In a directory of this machine.
    Folder,
    /// On one Redis server.
    Redis,
    /// On [`NODES`] independent Redis servers.
    Nodes,
    /// In etcd.
    Etcd,
    /// In ZooKeeper.
    ZooKeeper,
    /// In PostgreSQL.
    Postgres,
    /// In MySQL or MariaDB. Only the sweep and the benchmark use it.
    MySql,
    /// In the Leases of Kubernetes.
    Kubernetes,
}

impl Store {
    /// Every store.
    pub const ALL: [Self; 9] = [
        Self::Process,
        Self::Folder,
        Self::Redis,
        Self::Nodes,
        Self::Etcd,
        Self::ZooKeeper,
        Self::Postgres,
        Self::MySql,
        Self::Kubernetes,
    ];

    /// What it has, and how to start it.
    #[must_use]
    pub const fn adapter(self) -> &'static Adapter {
        match self {
            Self::Process => &local::PROCESS,
            Self::Folder => &local::FOLDER,
            Self::Redis => &redis::ONE,
            Self::Nodes => &redis::MAJORITY,
            Self::Etcd => &etcd::ADAPTER,
            Self::ZooKeeper => &zookeeper::ADAPTER,
            Self::Postgres => &postgres::ADAPTER,
            Self::MySql => &mysql::ADAPTER,
            Self::Kubernetes => &kubernetes::ADAPTER,
        }
    }

    /// Its name in `--servers`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.adapter().name
    }

    /// Whether its adapter lists this feature.
    #[must_use]
    pub fn has(self, feature: Feature) -> bool {
        self.adapter().features.contains(&feature)
    }

    /// The stores that have servers.
    pub fn with_servers() -> impl Iterator<Item = Self> {
        Self::ALL.into_iter().filter(|store| store.adapter().network.is_some())
    }
}

/// The number of servers for Redlock, as in the description of the algorithm.
pub const NODES: usize = 5;
