//! The servers of a soak. Each has at most one fault at a time.

use std::sync::Arc;
use std::time::Duration;

use lock_stores::adapter::{Action, Running};
use lock_testkit::RedisServer;
use tokio::sync::Mutex;
use tokio::task::block_in_place;

use crate::deployment::Deployment;
use crate::failure::Failure;
use crate::lab::{Clocked, Lab};
use crate::strategy::kind::{NODES, Store};

/// The store's servers. Acknowledged writes survive a kill, except on Redlock's nodes, which persist nothing.
pub(super) struct Servers {
    lab: Arc<Lab>,
    store: Store,
    /// The Redis server for the locks. The guarded resources are on the lab's server.
    own: Option<Clocked<RedisServer>>,
    /// A fault of a server holds its mutex.
    faults: Vec<Mutex<()>>,
}

impl Servers {
    pub(super) fn start(lab: &Arc<Lab>, store: Store) -> Result<Self, Failure> {
        // Redis writes a command to the file before it sends the reply. So the command survives a kill of the process,
        // even without fsync.
        let persistence = [("appendonly", "yes"), ("appendfsync", "no")];
        let own = (store == Store::Redis).then(|| lab.own_redis(&persistence)).transpose()?;
        let count = if store == Store::Nodes { NODES } else { 1 };
        Ok(Self { lab: Arc::clone(lab), store, own, faults: (0..count).map(|_| Mutex::default()).collect() })
    }

    /// The servers that the contenders use.
    pub(super) fn deployment(&self) -> Result<Deployment, Failure> {
        Ok(self.running()?.deployment())
    }

    /// Stops a server for this time.
    pub(super) async fn stop(&self, server: usize, duration: Duration) -> Result<(), Failure> {
        self.interrupt(server, [Action::Pause, Action::Resume], duration).await
    }

    /// Kills a server, and restarts it after this time.
    pub(super) async fn restart(&self, server: usize, duration: Duration) -> Result<(), Failure> {
        self.interrupt(server, [Action::Kill, Action::Restart], duration).await
    }

    async fn interrupt(&self, server: usize, [begin, end]: [Action; 2], duration: Duration) -> Result<(), Failure> {
        let _fault = self.faults[server].lock().await;
        // On a busy machine a JVM takes seconds to start. The other tasks of this thread must not wait for it.
        let apply = |action| block_in_place(|| Ok::<_, Failure>(self.running()?.apply(server, action)?));
        apply(begin)?;
        tokio::time::sleep(duration).await;
        apply(end)
    }

    /// Lets a server close every connection.
    pub(super) async fn close_connections(&self, server: usize) -> Result<(), Failure> {
        let _fault = self.faults[server].lock().await;
        block_in_place(|| Ok(self.running()?.close_connections(server)?))
    }

    /// Sends a Redis server a command as an administrator.
    pub(super) async fn command(&self, server: usize, command: &[&str]) -> Result<(), Failure> {
        let _fault = self.faults[server].lock().await;
        let redis = match &self.own {
            Some(own) => &own.server,
            None => &self.lab.each_redis(self.store)?[server],
        };
        Ok(block_in_place(|| redis.command::<redis::Value>(command).map(drop))?)
    }

    fn running(&self) -> Result<&dyn Running, Failure> {
        self.own.as_ref().map_or_else(|| self.lab.servers(self.store), |own| Ok(&own.server))
    }
}
