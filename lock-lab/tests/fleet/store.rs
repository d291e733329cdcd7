//! The private servers of one test, and clients of them.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::Backend;
use lock_core::{Lease, Locks, Options, Result};
use lock_lab::deployment::Deployment;
use lock_memory::Memory;
use lock_redis::ConnectionOptions;
use lock_redlock::{Redlock, RedlockOptions};
use lock_stores::endpoint::Endpoint;
use lock_stores::kind::{Kind, NODES, Store};
use lock_stores::strategy::Strategy;
use lock_stores::{Failure, ours};
use lock_testkit::support::TEST_LIMIT;
use lock_testkit::{EtcdCluster, PostgresServer, RedisNodes, RedisServer, TempFolder, ZooKeeperEnsemble};
use serde::{Deserialize, Serialize};

use crate::block_on;

/// The limit of PostgreSQL, and so of the locks that `Advisory` holds at once.
pub(crate) const CONNECTIONS: usize = 60;

/// A lease that survives a busy machine.
const LONG_LEASE: Lease = Lease::renewed(TEST_LIMIT.saturating_mul(2));
/// A lease of ZooKeeper is at most half of its session.
const SESSION: Duration = LONG_LEASE.ttl().saturating_mul(2);

pub(crate) struct Servers {
    pub(crate) kind: Kind,
    pub(crate) deployment: Deployment,
    _running: Box<dyn Any>,
}

impl Servers {
    pub(crate) fn start(kind: Kind) -> Result<Self, Failure> {
        fn keep<T: Any>(servers: T, deployment: impl Fn(&T) -> Deployment) -> (Deployment, Box<dyn Any>) {
            (deployment(&servers), Box::new(servers))
        }

        let (deployment, _running) = match kind.store() {
            Store::Process => return Err("clients of this store share no lock".into()),
            Store::Folder => keep(TempFolder::new("hasp-fleet-")?, |at| Deployment::folder(&at.path().join("locks"))),
            Store::Redis => keep(RedisServer::start()?, |server| Deployment::redis(&[server])),
            Store::Nodes => keep(RedisNodes::start(NODES)?, |all| Deployment::nodes(&all.iter().collect::<Vec<_>>())),
            Store::Etcd => keep(EtcdCluster::start()?, Deployment::etcd),
            Store::ZooKeeper => {
                let ensemble =
                    ZooKeeperEnsemble::builder(1).config("maxSessionTimeout", &SESSION.as_millis().to_string());
                keep(ensemble.start()?, Deployment::zookeeper)
            }
            Store::Postgres => {
                let connections = if kind == Kind::PostgresAdvisory { CONNECTIONS } else { 200 };
                let server = PostgresServer::builder().config("max_connections", &connections.to_string()).start()?;
                keep(server, Deployment::postgres)
            }
        };
        let servers = Self { kind, deployment, _running };
        if kind == Kind::PostgresLease {
            let endpoint = Endpoint { is_migrated: false, ..servers.client().endpoint() };
            block_on(async { strategy(kind).connect(&endpoint).await?.shutdown().await })?;
        }
        Ok(servers)
    }

    /// A client without a proxy, whose limits leave time for a busy machine.
    pub(crate) fn client(&self) -> Client {
        Client { strategy: strategy(self.kind).name().to_owned(), urls: self.deployment.urls(), limit: TEST_LIMIT / 6 }
    }
}

/// What a client needs to connect, also in another process.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Client {
    pub(crate) strategy: String,
    pub(crate) urls: Vec<String>,
    /// The limit of each request.
    pub(crate) limit: Duration,
}

impl Client {
    pub(crate) async fn connect(&self, options: Options) -> Result<Locks> {
        Ok(Locks::with_options(self.backend().await?, options))
    }

    pub(crate) async fn backend(&self) -> Result<Arc<dyn Backend>> {
        let strategy = lock_lab::named::one(&self.strategy).expect("the strategy exists");
        if strategy.kind() != Kind::Redlock {
            return strategy.backend(&self.endpoint()).await;
        }
        // The lab's Redlock waits for half a second, whatever the endpoint says.
        let connection = ConnectionOptions::new().with_request_limit(self.limit);
        let options = RedlockOptions::new().with_node_limit(self.limit).with_connection(connection);
        Ok(Arc::new(Redlock::connect_with(&self.urls, options).await?))
    }

    fn endpoint(&self) -> Endpoint {
        let endpoint = Endpoint::new(self.urls.clone(), &Memory::new());
        Endpoint { request_limit: self.limit, session: Some(SESSION), is_migrated: true, ..endpoint }
    }
}

/// For tests that are not about time.
pub(crate) fn patient() -> Options {
    Options::new().with_lease(LONG_LEASE).with_unavailable_after(TEST_LIMIT)
}

pub(crate) fn strategy(kind: Kind) -> Strategy {
    ours::all().into_iter().find(|strategy| strategy.kind() == kind).expect("each kind has a strategy")
}
