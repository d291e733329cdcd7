//! The fixture of the trials: servers, and drivers that are connected to them.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use lock_testkit::{EtcdCluster, Process, RedisNodes, RedisServer, ZooKeeperEnsemble};

use crate::client::{ForeignClient, Store};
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
        let address = match client.store {
            Store::Etcd => self.etcd.get_or_init(|| EtcdCluster::start().unwrap()).urls().remove(0),
            Store::Redis => self.redis().url(),
            Store::RedisNodes => self.redis_nodes.get_or_init(|| RedisNodes::start(3).unwrap()).urls().join(","),
            Store::ZooKeeper => self.zookeeper.get_or_init(zookeeper).hosts(),
        };
        let (mut command, prefix) = match side {
            Side::Theirs => (theirs(client), client.prefix),
            Side::Ours => {
                let mut command = Process::command(program());
                command.args(["drive", client.ours]);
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
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let drivers = package.join("drivers");
    let fetched = std::env::var("HASP_INTEROP").expect("run this program with `./x interop`, which sets HASP_INTEROP");
    let mut words = client.command.iter().map(|word| {
        let word = word.replace("{fetched}", &fetched).replace("{drivers}", drivers.to_str().unwrap());
        word.replace("{program}", program().to_str().unwrap())
    });
    let mut command = Process::command(words.next().unwrap());
    command.args(words);
    command
}

/// This program, which is also our driver and that of rslock.
fn program() -> PathBuf {
    std::env::current_exe().unwrap()
}
