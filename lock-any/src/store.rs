//! The kinds of stores. `url.rs` parses a URL. Each kind has a file, which reads the rest of the URL and connects.

#[cfg(feature = "etcd")]
pub mod etcd;
#[cfg(feature = "kubernetes")]
pub mod kubernetes;
#[cfg(feature = "local")]
pub mod local;
mod login;
#[cfg(feature = "mysql")]
pub mod mysql;
pub mod password;
#[cfg(feature = "postgres")]
pub mod postgres;
#[cfg(feature = "redis")]
pub mod redis;
#[cfg(feature = "redis")]
pub mod redlock;
mod regular;
mod secrets;
#[cfg(any(feature = "mysql", feature = "postgres"))]
mod tables;
mod tls;
pub mod url;
#[cfg(feature = "zookeeper")]
pub mod zookeeper;

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use lock_core::Error;
use lock_core::backend::Backend;
use lock_memory::Memory;

use self::url::Url;

/// The store of `memory:`. It is global, so that two connections to this URL share their locks, as with any other URL.
static MEMORY: LazyLock<Memory> = LazyLock::new(Memory::new);

/// The timeouts of a store, and whether to connect for a short-lived program.
#[derive(Clone, Copy)]
pub struct Limits {
    pub connect: Duration,
    /// Whether the user has chosen `connect`. If not, Kubernetes uses its own default.
    pub is_connect_set: bool,
    /// `None` for the default of the strategy.
    pub request: Option<Duration>,
    /// Whether the program takes one lock and ends. Then Redis gets no test lock and no batches, and `close` logs out
    /// of PostgreSQL.
    pub starts_quickly: bool,
    /// Whether work will run under its locks. If not, a Redis is used although it has just started, or is nearly full.
    pub guards_locks: bool,
}

/// The stores that this program was built for.
#[derive(Clone)]
#[allow(clippy::large_enum_variant, reason = "a process has one store, and the sizes depend on the features")]
pub enum Kind {
    Memory,
    #[cfg(feature = "local")]
    Local(local::Local),
    #[cfg(feature = "redis")]
    Redis(redis::Redis),
    #[cfg(feature = "redis")]
    Redlock(redlock::Redlock),
    #[cfg(feature = "etcd")]
    Etcd(etcd::Etcd),
    #[cfg(feature = "postgres")]
    Postgres(postgres::Postgres),
    #[cfg(feature = "zookeeper")]
    ZooKeeper(zookeeper::ZooKeeper),
    #[cfg(feature = "kubernetes")]
    Kubernetes(kubernetes::Kubernetes),
    #[cfg(feature = "mysql")]
    MySql(mysql::MySql),
}

impl Kind {
    /// Reads the settings of the store from `urls`. A PostgreSQL URL may raise the connect timeout in `limits`.
    pub fn read(urls: &[Url], is_redlock: bool, limits: &mut Limits) -> Result<Self, String> {
        let url = urls[0].clone();
        let feature = if is_redlock { "redis" } else { url.scheme.feature() };
        if !cfg!(feature = "tls-no-provider") && urls.iter().any(|url| url.is_tls) {
            return Err(missing_feature("tls"));
        }
        match feature {
            "memory" => Ok(Self::Memory),
            #[cfg(feature = "local")]
            "local" => local::Local::read(url, *limits).map(Self::Local),
            #[cfg(feature = "redis")]
            "redis" if is_redlock => redlock::Redlock::read(urls.to_vec(), *limits).map(Self::Redlock),
            #[cfg(feature = "redis")]
            "redis" => redis::Redis::read(url, *limits).map(Self::Redis),
            #[cfg(feature = "etcd")]
            "etcd" => etcd::Etcd::read(url, *limits).map(Self::Etcd),
            #[cfg(feature = "postgres")]
            "postgres" => postgres::Postgres::read(url, limits).map(Self::Postgres),
            #[cfg(feature = "zookeeper")]
            "zookeeper" => zookeeper::ZooKeeper::read(url, *limits).map(Self::ZooKeeper),
            #[cfg(feature = "kubernetes")]
            "kubernetes" => kubernetes::Kubernetes::read(url, *limits).map(Self::Kubernetes),
            #[cfg(feature = "mysql")]
            "mysql" => mysql::MySql::read(url, *limits).map(Self::MySql),
            _ => Err(missing_feature(feature)),
        }
    }

    /// On ZooKeeper, asks for a session that is long enough for leases of `ttl`.
    pub fn fit(&mut self, ttl: Duration) {
        #[cfg(feature = "zookeeper")]
        if let Self::ZooKeeper(zookeeper) = self {
            zookeeper.fit_session(ttl);
        }
    }

    /// Creates or updates the tables, and returns the names of what has changed. On a store without tables, it only
    /// connects, and returns `None`.
    pub async fn migrate(&mut self) -> Result<Option<Vec<String>>, Error> {
        match self {
            #[cfg(feature = "postgres")]
            Self::Postgres(postgres) => postgres.migrate().await.map(Some),
            #[cfg(feature = "mysql")]
            Self::MySql(mysql) => mysql.migrate().await.map(Some),
            _ => self.connect().await?.close().await.map(|()| None),
        }
    }

    /// Connects once.
    pub async fn connect(&mut self) -> Result<Arc<dyn Backend>, Error> {
        match self {
            Self::Memory => Ok(Arc::new(MEMORY.clone())),
            #[cfg(feature = "local")]
            Self::Local(local) => local.connect().await,
            #[cfg(feature = "redis")]
            Self::Redis(redis) => redis.connect().await,
            #[cfg(feature = "redis")]
            Self::Redlock(redlock) => redlock.connect().await,
            #[cfg(feature = "etcd")]
            Self::Etcd(etcd) => etcd.connect().await,
            #[cfg(feature = "postgres")]
            Self::Postgres(postgres) => postgres.connect().await,
            #[cfg(feature = "zookeeper")]
            Self::ZooKeeper(zookeeper) => zookeeper.connect().await,
            #[cfg(feature = "kubernetes")]
            Self::Kubernetes(kubernetes) => kubernetes.connect().await,
            #[cfg(feature = "mysql")]
            Self::MySql(mysql) => mysql.connect().await,
        }
    }
}

fn missing_feature(feature: &str) -> String {
    format!("this program was built without the feature `{feature}` of lock-any, which the URL needs; enable it")
}
