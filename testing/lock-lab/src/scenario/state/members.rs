use lock_testkit::{EtcdCluster, ZooKeeperEnsemble};
use serde_json::json;

use crate::deployment::Deployment;
use crate::failure::Failure;
use crate::scenario::case::Case;
use crate::strategy::kind::Store;

/// A cluster of three members that decide by majority.
pub(super) enum Members {
    Etcd(EtcdCluster),
    ZooKeeper(ZooKeeperEnsemble),
}

impl Members {
    pub(super) fn start(case: &Case<'_>) -> Result<Self, Failure> {
        Ok(match case.store() {
            Store::Etcd => Self::Etcd(EtcdCluster::builder().members(3).start()?),
            // Followers replace a silent leader after eight ticks of 200 ms. The testkit's default is 25 ticks.
            Store::ZooKeeper => Self::ZooKeeper(
                ZooKeeperEnsemble::builder(3).config("maxSessionTimeout", "60000").config("syncLimit", "8").start()?,
            ),
            Store::Process | Store::Folder | Store::Redis | Store::Nodes | Store::Postgres => {
                return Err("this store has no members".into());
            }
        })
    }

    pub(super) fn deployment(&self) -> Deployment {
        match self {
            Self::Etcd(cluster) => Deployment::etcd(cluster),
            Self::ZooKeeper(ensemble) => Deployment::zookeeper(ensemble),
        }
    }

    pub(super) fn kill(&self, member: usize) -> Result<(), Failure> {
        match self {
            Self::Etcd(cluster) => cluster.member(member).kill()?,
            Self::ZooKeeper(ensemble) => ensemble.kill(member)?,
        }
        Ok(())
    }

    pub(super) fn stop(&self, member: usize) -> Result<(), Failure> {
        match self {
            Self::Etcd(cluster) => cluster.member(member).stop()?,
            Self::ZooKeeper(ensemble) => ensemble.stop(member)?,
        }
        Ok(())
    }

    pub(super) fn cont(&self, member: usize) -> Result<(), Failure> {
        match self {
            Self::Etcd(cluster) => cluster.member(member).cont()?,
            Self::ZooKeeper(ensemble) => ensemble.cont(member)?,
        }
        Ok(())
    }

    /// Waits for a leader, and returns its index.
    pub(super) async fn leader(&self, case: &Case<'_>) -> Result<usize, Failure> {
        self.leader_of(case, &[0, 1, 2]).await
    }

    /// Waits for a leader other than `old`, and returns its index.
    pub(super) async fn leader_after(&self, case: &Case<'_>, old: usize) -> Result<usize, Failure> {
        let others: Vec<_> = (0..3).filter(|member| *member != old).collect();
        self.leader_of(case, &others).await
    }

    async fn leader_of(&self, case: &Case<'_>, members: &[usize]) -> Result<usize, Failure> {
        let mut leader = None;
        let find = || {
            leader = members.iter().copied().find(|member| self.leads(*member));
            Ok(leader.is_some())
        };
        case.until("the cluster had a leader", find).await?;
        leader.ok_or_else(|| "the cluster has no leader".into())
    }

    /// Whether this member leads. A member that does not answer does not lead.
    fn leads(&self, member: usize) -> bool {
        match self {
            Self::Etcd(cluster) => {
                let status = cluster.member(member).call("/v3/maintenance/status", &json!({}));
                status.is_ok_and(|status| status["leader"] == status["header"]["member_id"])
            }
            Self::ZooKeeper(ensemble) => {
                ensemble.command(member, "srvr").is_ok_and(|answer| answer.contains("Mode: leader"))
            }
        }
    }
}
