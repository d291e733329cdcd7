//! The fixture of the trials: servers, and drivers that are connected to them.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use lock_stores::kind::Store;
use lock_testkit::{EtcdCluster, RedisNodes, RedisServer, ZooKeeperEnsemble};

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
        let store = client.library.store;
        let urls = match store {
            Store::Etcd => self.etcd.get_or_init(|| EtcdCluster::start().unwrap()).urls(),
            Store::Redis => vec![self.redis().url()],
            Store::Nodes => self.redis_nodes.get_or_init(|| RedisNodes::start(3).unwrap()).urls(),
            Store::ZooKeeper => vec![self.zookeeper.get_or_init(zookeeper).hosts()],
            other => unreachable!("no foreign client uses {other:?}"),
        };
        match side {
            Side::Theirs => Driver::start(&client.library.driver().unwrap(), &urls, lease, client.prefix),
            Side::Ours => {
                let program = std::env::current_exe().unwrap().display().to_string();
                let command = vec![program, "__drive".to_owned(), client.ours.to_owned()];
                Driver::start(&lock_lab::driver::Driver::new(client.ours, "ours", store, command), &urls, lease, "")
            }
        }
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
