//! What the fault lab and the benchmarks know of each store: its [`adapter`], which starts and disturbs its servers,
//! and its [`Client`], which connects its strategies, sends its raw commands, and acts as its administrator. The
//! clients of all servers but Redis are behind features, so a comparison builds only those that it uses.
//!
//! An async function is compiled in the crate that awaits it, and so are the tasks that it spawns. So everything that
//! is measured connects here, where the code is optimised, and not in `lock-lab`, where it is not.

pub mod adapter;
pub mod address;
pub mod client;
pub mod deployment;
pub mod driver;
pub mod endpoint;
pub mod flawed;
pub mod kind;
pub mod library;
pub mod mutant;
pub mod ours;
pub mod strategy;
pub mod yardstick;

#[cfg(feature = "etcd")]
mod etcd;
#[cfg(feature = "kubernetes")]
mod kubernetes;
mod local;
mod memory;
#[cfg(feature = "mysql")]
mod mysql;
#[cfg(feature = "postgres")]
mod postgres;
pub mod redis;
#[cfg(feature = "zookeeper")]
mod zookeeper;

use std::time::Duration;

use self::client::{Client, Description, NotBuilt};
use self::kind::Store;

/// Why a measurement or a scenario could not be run.
pub type Failure = Box<dyn std::error::Error + Send + Sync>;

const CLIENTS: &[(Store, &dyn Client)] = &[
    (Store::Process, &memory::MemoryClient),
    (Store::Folder, &local::LocalClient),
    (Store::Redis, &redis::RedisClient),
    (Store::Nodes, &redis::RedisClient),
    #[cfg(feature = "etcd")]
    (Store::Etcd, &etcd::EtcdClient),
    #[cfg(feature = "zookeeper")]
    (Store::ZooKeeper, &zookeeper::ZooKeeperClient),
    #[cfg(feature = "postgres")]
    (Store::Postgres, &postgres::PostgresClient),
    #[cfg(feature = "mysql")]
    (Store::MySql, &mysql::MySqlClient),
    #[cfg(feature = "kubernetes")]
    (Store::Kubernetes, &kubernetes::KubernetesClient),
];

/// The client of a store.
///
/// # Errors
///
/// If the feature of the store is off.
pub fn client(store: Store) -> Result<&'static dyn Client, NotBuilt> {
    CLIENTS.iter().find(|(of, _)| *of == store).map(|(_, client)| *client).ok_or_else(|| NotBuilt(store.name()))
}

/// As [`Client::describe`], and none if the answer takes longer than ten seconds.
///
/// # Cancel safety
///
/// Cancel safe: nothing is kept.
pub async fn describe(store: Store, urls: &[String]) -> Option<Description> {
    tokio::time::timeout(Duration::from_secs(10), client(store).ok()?.describe(urls)).await.ok()?
}

/// The mutants that need the client library of a store, for all stores that are built.
pub fn mutants() -> impl Iterator<Item = mutant::Mutant> {
    CLIENTS.iter().flat_map(|(_, client)| client.mutants()).copied()
}
