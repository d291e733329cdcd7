use futures_util::future::try_join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use lock_core::backend::async_trait;
use redis::aio::ConnectionManager;
use redis::cmd;

use super::floor::{compare_and_delete, connect, hold, renew, set_nx};
use crate::Failure;
use crate::endpoint::Endpoint;
use crate::yardstick::Floor;

/// The commands of [`OneRedis`](super::floor::OneRedis) on several servers in parallel. Each command ends with the
/// reply that completes a majority.
pub(super) struct Quorum {
    nodes: Vec<ConnectionManager>,
}

impl Quorum {
    pub(super) async fn connect(at: &Endpoint) -> Result<Self, Failure> {
        Ok(Self { nodes: try_join_all(at.urls.iter().map(|url| connect(url))).await? })
    }

    async fn majority(&self, command: &redis::Cmd) -> Result<(), Failure> {
        let mut answers: FuturesUnordered<_> = self
            .nodes
            .iter()
            .map(|node| {
                let (mut node, command) = (node.clone(), command.clone());
                // Each request has its own task, because the slower ones continue after the majority has answered.
                tokio::spawn(async move { command.query_async::<redis::Value>(&mut node).await })
            })
            .collect();
        for _ in 0..=self.nodes.len() / 2 {
            answers.next().await.ok_or("there are no nodes")???;
        }
        Ok(())
    }
}

#[async_trait]
impl Floor for Quorum {
    async fn request(&self, _: &str) -> Result<(), Failure> {
        self.majority(&cmd("PING")).await
    }

    async fn pair(&self, name: &str, value: &str) -> Result<(), Failure> {
        self.majority(&set_nx(name, value)).await?;
        self.majority(&compare_and_delete(name, value)).await
    }

    /// Unlike the other commands, it waits for all servers.
    async fn hold(&self, names: &[String]) -> Result<(), Failure> {
        try_join_all(self.nodes.iter().map(|node| hold(node, names))).await.map(drop)
    }

    /// Unlike the other commands, it waits for all servers.
    async fn renew(&self, names: &[String]) -> Result<(), Failure> {
        try_join_all(self.nodes.iter().map(|node| renew(node, names))).await.map(drop)
    }
}
