//! The fixture of the trials: servers, and drivers that are connected to them.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use lock_stores::kind::Store;
use lock_testkit::{EtcdCluster, Process, RedisNodes, RedisServer, ZooKeeperEnsemble};

use crate::client::ForeignClient;
use crate::driver::Driver;

/// The side that a driver belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    Theirs,
    Ours,
}

impl Side {
    pub(crate) fn other(self) -> Self {
        match self {
            Self::Theirs => Self::Ours,
            Self::Ours => Self::Theirs,
        }
    }
}

/// One server of each kind for all trials. A server starts when the first trial needs it.
#[derive(Debug, Default)]
pub(crate) struct Fixture {
    etcd: OnceLock<EtcdCluster>,
    redis: OnceLock<RedisServer>,
    redis_nodes: OnceLock<RedisNodes>,
    zookeeper: OnceLock<ZooKeeperEnsemble>,
    names: AtomicU32,
}

impl Fixture {
    pub(crate) fn redis(&self) -> &RedisServer {
        self.redis.get_or_init(|| RedisServer::start().unwrap())
    }

    /// A lock name that no other trial uses.
    pub(crate) fn name(&self) -> String {
        format!("lock-{}", self.names.fetch_add(1, Ordering::Relaxed))
    }

    /// Starts a driver of one side. If the driver dies, its locks are free after `lease`.
    pub(crate) fn driver(&self, client: &ForeignClient, side: Side, lease: Duration) -> Driver {
        let address = match client.library.store {
            Store::Etcd => self.etcd.get_or_init(|| EtcdCluster::start().unwrap()).urls().remove(0),
            Store::Redis => self.redis().url(),
            Store::Nodes => self.redis_nodes.get_or_init(|| RedisNodes::start(3).unwrap()).urls().join(","),
            Store::ZooKeeper => self.zookeeper.get_or_init(zookeeper).hosts(),
            other => unreachable!("no foreign client uses {other:?}"),
        };
        let (mut command, prefix) = match side {
            Side::Theirs => (theirs(client), client.prefix),
            Side::Ours => {
                let mut command = Process::command(std::env::current_exe().unwrap());
                command.args(["__drive", client.ours]);
                (command, "")
            }
        };
        command.arg(address).arg(lease.as_millis().to_string());
        Driver::start(command, prefix)
    }
}

/// A server that allows session timeouts from 1 to 10 s, and removes empty containers after half a second instead of a
/// minute.
fn zookeeper() -> ZooKeeperEnsemble {
    ZooKeeperEnsemble::builder(1)
        .tick(Duration::from_millis(500))
        .property("znode.container.checkIntervalMs", "500")
        .start()
        .unwrap()
}

fn theirs(client: &ForeignClient) -> std::process::Command {
    let words = client.library.driver().unwrap().command;
    let mut command = Process::command(&words[0]);
    command.args(&words[1..]);
    command
}
