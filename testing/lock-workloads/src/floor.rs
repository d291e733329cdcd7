//! The floors: the same work as a lock does, by raw commands of the store and without a lock library. The connections
//! to Redis have the same settings as those of `lock-redis`. `lock-stores` has the commands.

use std::sync::Arc;

use lock_lab::failure::Failure;
use lock_lab::strategy::endpoint::Endpoint;
use lock_lab::strategy::kind::{Kind, Store};
use lock_stores::redis::floor::with_token_scripts;
use lock_stores::yardstick::Floor;

/// The commands of a floor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum FloorKind {
    /// `SET NX PX`, then EVALSHA of a compare-and-delete, on one multiplexed connection.
    SetNx,
    /// The scripts of `lock_redis::Token`, with fencing token and PUBLISH, on one multiplexed connection.
    TokenScripts,
    /// As [`SetNx`](FloorKind::SetNx), on five servers in parallel. Each command ends with the third reply.
    Quorum,
    /// An etcd transaction that puts a key with a lease, and one that deletes it.
    EtcdTxns,
    /// The creation and deletion of an ephemeral sequential node in `ZooKeeper`.
    ZooKeeperNodes,
    /// The statements of `lock_postgres::Lease`, prepared on as many connections as it has.
    PostgresRows,
    /// The statements of `lock_mysql::MySql`, as text on one connection.
    MySqlRows,
    /// The read, the creation and the deletion of a Lease, by the typed calls of `kube`.
    KubernetesLeases,
}

impl FloorKind {
    /// The floors for strategies of this kind. The first one is that of their own store. `SetNx` is among them for
    /// every kind, so that all strategies have a ratio to the same floor.
    ///
    /// `TokenWatch` has the same floor as the others on one Redis, although its releases need a pool of connections:
    /// the pool is a part of its price.
    #[must_use]
    pub(crate) const fn of(kind: Kind) -> &'static [Self] {
        match kind {
            Kind::Token | Kind::Reentrant | Kind::Fair => &[Self::SetNx, Self::TokenScripts],
            _ => Self::of_store(kind.store()),
        }
    }

    /// The floors of whatever uses this store.
    #[must_use]
    pub(crate) const fn of_store(store: Store) -> &'static [Self] {
        match store {
            Store::Process | Store::Folder | Store::Redis => &[Self::SetNx],
            Store::Nodes => &[Self::Quorum, Self::SetNx],
            Store::Etcd => &[Self::EtcdTxns, Self::SetNx],
            Store::ZooKeeper => &[Self::ZooKeeperNodes, Self::SetNx],
            Store::Postgres => &[Self::PostgresRows, Self::SetNx],
            Store::MySql => &[Self::MySqlRows, Self::SetNx],
            Store::Kubernetes => &[Self::KubernetesLeases, Self::SetNx],
        }
    }

    /// The store that gets the commands.
    #[must_use]
    pub(crate) const fn store(self) -> Store {
        match self {
            Self::SetNx | Self::TokenScripts => Store::Redis,
            Self::Quorum => Store::Nodes,
            Self::EtcdTxns => Store::Etcd,
            Self::ZooKeeperNodes => Store::ZooKeeper,
            Self::PostgresRows => Store::Postgres,
            Self::MySqlRows => Store::MySql,
            Self::KubernetesLeases => Store::Kubernetes,
        }
    }

    /// The name of its [`pair`](FloorKey::pair) in reports.
    #[must_use]
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::SetNx => "raw-set-nx",
            Self::TokenScripts => "raw-token-scripts",
            Self::Quorum => "raw-quorum",
            Self::EtcdTxns => "raw-etcd-txns",
            Self::ZooKeeperNodes => "raw-zookeeper-nodes",
            Self::PostgresRows => "raw-postgres-rows",
            Self::MySqlRows => "raw-mysql-rows",
            Self::KubernetesLeases => "raw-kubernetes-leases",
        }
    }

    /// The name of its [`request`](Floor::request) in reports. The scripts of `Token` are the floor of a whole
    /// hand-over instead.
    #[must_use]
    pub(crate) const fn request_name(self) -> &'static str {
        match self {
            Self::SetNx => "raw-ping",
            Self::TokenScripts => "raw-pubsub",
            Self::Quorum => "raw-quorum-ping",
            Self::EtcdTxns => "raw-etcd-txn",
            Self::ZooKeeperNodes => "raw-zookeeper-exists",
            Self::PostgresRows => "raw-postgres-notify",
            Self::MySqlRows => "raw-mysql-select",
            Self::KubernetesLeases => "raw-kubernetes-get",
        }
    }

    /// The name of its [`renew`](Floor::renew) in reports.
    #[must_use]
    pub(crate) const fn renewal_name(self) -> &'static str {
        match self {
            Self::SetNx | Self::TokenScripts => "raw-pexpire",
            Self::Quorum => "raw-quorum-pexpire",
            Self::EtcdTxns => "raw-etcd-keep-alive",
            Self::ZooKeeperNodes => "raw-zookeeper-exists",
            Self::PostgresRows => "raw-postgres-update",
            Self::MySqlRows => "raw-mysql-update",
            Self::KubernetesLeases => "raw-kubernetes-put",
        }
    }

    /// Connects, and loads the scripts.
    pub(crate) async fn connect(self, at: &Endpoint) -> Result<Arc<dyn Floor>, Failure> {
        match self {
            Self::TokenScripts => with_token_scripts(at).await,
            _ => lock_stores::client(self.store())?.floor(at).await,
        }
    }
}

/// One key of a floor.
pub(crate) struct FloorKey {
    floor: Arc<dyn Floor>,
    name: String,
    value: String,
}

impl FloorKey {
    pub(crate) fn new(floor: &Arc<dyn Floor>, name: &str) -> Self {
        Self { floor: Arc::clone(floor), name: name.to_owned(), value: format!("{:032x}", fastrand::u128(..)) }
    }

    /// Acquires and releases once.
    pub(crate) async fn pair(&self) -> Result<(), Failure> {
        self.floor.pair(&self.name, &self.value).await
    }
}
