//! etcd and ZooKeeper, each with three members whose leader changes.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use lock_core::Result;
use lock_core::backend::{Backend, async_trait};
use lock_testkit::sweep::{Protocol, Target};
use lock_testkit::{EtcdCluster, EtcdMember, ZooKeeperEnsemble};
use serde_json::json;

use super::support::{endpoint, until};
use crate::failure::Failure;
use crate::strategy::Strategy;

const MEMBERS: usize = 3;

pub(super) struct Etcd(Strategy, EtcdCluster);

impl Etcd {
    pub(super) fn start(strategy: Strategy) -> Result<Arc<dyn Target>, Failure> {
        Ok(Arc::new(Self(strategy, EtcdCluster::builder().members(MEMBERS).default_timing().start()?)))
    }
}

#[async_trait]
impl Target for Etcd {
    fn protocol(&self) -> Protocol {
        Protocol::Etcd
    }

    fn servers(&self) -> Vec<SocketAddr> {
        self.1.members().iter().map(EtcdMember::addr).collect()
    }

    async fn connect(&self, at: Vec<SocketAddr>, request_limit: Duration) -> Result<Arc<dyn Backend>> {
        self.0.backend(&endpoint(&at, request_limit, |addr| format!("http://{addr}"))).await
    }

    fn events(&self) -> &[&str] {
        &["leader-change"]
    }

    fn cause(&self, _: &str, _: &mut dyn FnMut()) -> io::Result<()> {
        let transfer = || {
            let leader = self.1.leader()?;
            let next = self.1.member((leader + 1) % MEMBERS).call("/v3/maintenance/status", &json!({}))?;
            let request = json!({ "targetID": next["header"]["member_id"] });
            self.1.member(leader).call("/v3/maintenance/transfer-leadership", &request)?;
            Ok(self.1.leader()? != leader)
        };
        until("etcd has another leader", transfer).map_err(io::Error::other)
    }
}

pub(super) struct ZooKeeper(Strategy, ZooKeeperEnsemble);

impl ZooKeeper {
    pub(super) fn start(strategy: Strategy) -> Result<Arc<dyn Target>, Failure> {
        Ok(Arc::new(Self(strategy, ZooKeeperEnsemble::builder(MEMBERS).tick(Duration::from_millis(500)).start()?)))
    }
}

#[async_trait]
impl Target for ZooKeeper {
    fn protocol(&self) -> Protocol {
        Protocol::ZooKeeper
    }

    fn servers(&self) -> Vec<SocketAddr> {
        (0..MEMBERS).map(|member| self.1.addr(member)).collect()
    }

    async fn connect(&self, at: Vec<SocketAddr>, request_limit: Duration) -> Result<Arc<dyn Backend>> {
        let mut endpoint = endpoint(&at, request_limit, |addr| addr.to_string());
        // A fixed lease of the plots lasts four request timeouts, and must fit into half of the session.
        endpoint.session = Some(request_limit * 10);
        self.0.backend(&endpoint).await
    }

    fn events(&self) -> &[&str] {
        &["leader-change"]
    }

    /// ZooKeeper has no command that moves the leadership, so this is a step of a rolling restart.
    fn cause(&self, _: &str, resume: &mut dyn FnMut()) -> io::Result<()> {
        let mut leader = 0;
        let elected = until("ZooKeeper has a leader", || Ok(self.1.leader().inspect(|now| leader = *now).is_some()));
        elected.map_err(io::Error::other)?;
        self.1.kill(leader)?;
        resume();
        self.1.restart(leader)
    }
}
