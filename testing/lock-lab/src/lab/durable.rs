//! Private servers that sync each write to the disk, as they do in production. The testkit turns that off for speed.

use std::io;
use std::time::Duration;

use lock_testkit::{PostgresServer, PostgresServerBuilder, ZooKeeperEnsemble};

/// Starts a ZooKeeper with one server. A short tick ends sessions on time, and sessions may last up to a minute.
///
/// # Errors
///
/// If the server does not start.
pub fn zookeeper() -> io::Result<ZooKeeperEnsemble> {
    let builder = ZooKeeperEnsemble::builder(1).config("forceSync", "yes");
    builder.tick(Duration::from_millis(200)).config("maxSessionTimeout", "60000").start()
}

/// The settings of a PostgreSQL server.
pub fn postgres() -> PostgresServerBuilder {
    PostgresServer::builder().config("fsync", "on").config("full_page_writes", "on")
}
