//! Servers for the tests.

use std::sync::LazyLock;
use std::time::Duration;

use lock_testkit::{
    EtcdCluster, EtcdClusterBuilder, PostgresServer, PostgresServerBuilder, TempFolder, ZooKeeperEnsemble,
};

use crate::program::run;

/// One ZooKeeper for all tests that do not stop it, because its start is expensive. Each test needs its own keys or
/// prefix. The server ends with this process.
pub(crate) static ZOOKEEPER: LazyLock<ZooKeeperEnsemble> = LazyLock::new(start_zookeeper);

/// Its sessions allow a lease of 9 s, which survives a stall of the machine.
pub(crate) fn start_zookeeper() -> ZooKeeperEnsemble {
    ZooKeeperEnsemble::builder(1).tick(Duration::from_millis(900)).start().unwrap()
}

pub(crate) fn quick_etcd() -> EtcdClusterBuilder {
    EtcdCluster::builder().quick()
}

/// A PostgreSQL with the tables of the locks.
pub(crate) fn start_postgres() -> PostgresServer {
    with_tables(PostgresServer::builder())
}

pub(crate) fn with_tables(builder: PostgresServerBuilder) -> PostgresServer {
    let server = builder.start().unwrap();
    migrate(&server.url());
    server
}

pub(crate) fn migrate(store: &str) {
    let migrated = run(store, "migrate");
    assert_eq!(migrated.code, 0, "{migrated:?}");
}

/// A directory, and the URL of a store in it.
pub(crate) fn local_store() -> (TempFolder, String) {
    let directory = TempFolder::new("hasp-local-").unwrap();
    let store = format!("local:{}", directory.path().join("locks").display());
    (directory, store)
}

/// A path as one value in a configuration of Redis, or in a connection string of PostgreSQL.
pub(crate) fn quoted(path: &str) -> String {
    format!("'{}'", path.replace('\'', r"\'"))
}
