//! The servers of a soak. Each has at most one fault at a time.

use std::sync::Arc;
use std::time::Duration;

use lock_testkit::RedisServer;
use tokio::sync::{Mutex, MutexGuard};
use tokio::task::block_in_place;

use crate::deployment::Deployment;
use crate::failure::Failure;
use crate::lab::{Clocked, Lab};
use crate::strategy::kind::Store;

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
        let count = if store == Store::Nodes { lab.nodes()?.len() } else { 1 };
        Ok(Self { lab: Arc::clone(lab), store, own, faults: (0..count).map(|_| Mutex::default()).collect() })
    }

    /// The servers that the contenders use.
    pub(super) fn deployment(&self) -> Result<Deployment, Failure> {
        match &self.own {
            Some(own) => Ok(Deployment::redis(&[&own.server])),
            None => self.lab.deployment(self.store),
        }
    }

    /// Stops a server for this time.
    pub(super) async fn stop(&self, server: usize, duration: Duration) -> Result<(), Failure> {
        let _fault = self.start_fault(server).await;
        self.apply(server, ServerAction::Stop)?;
        tokio::time::sleep(duration).await;
        self.apply(server, ServerAction::Cont)
    }

    /// Kills a server, and restarts it after this time.
    pub(super) async fn restart(&self, server: usize, duration: Duration) -> Result<(), Failure> {
        let _fault = self.start_fault(server).await;
        self.apply(server, ServerAction::Kill)?;
        tokio::time::sleep(duration).await;
        self.apply(server, ServerAction::Restart)
    }

    /// Lets a Redis server or PostgreSQL close every connection.
    pub(super) async fn close_connections(&self, server: usize) -> Result<(), Failure> {
        if self.store == Store::Postgres {
            const CLOSE: &str = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
                                 WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()";

            let _fault = self.start_fault(server).await;
            return block_in_place(|| Ok(self.lab.postgres()?.server.query(CLOSE).map(drop)?));
        }
        self.command(server, &["CLIENT", "KILL", "TYPE", "normal"]).await?;
        self.command(server, &["CLIENT", "KILL", "TYPE", "pubsub"]).await
    }

    /// Sends a Redis server a command as an administrator.
    pub(super) async fn command(&self, server: usize, command: &[&str]) -> Result<(), Failure> {
        let _fault = self.start_fault(server).await;
        block_in_place(|| self.redis(server)?.command::<redis::Value>(command).map(drop).map_err(Failure::from))
    }

    async fn start_fault(&self, server: usize) -> MutexGuard<'_, ()> {
        self.faults[server].lock().await
    }

    fn redis(&self, server: usize) -> Result<&RedisServer, Failure> {
        match &self.own {
            Some(own) => Ok(&own.server),
            None => Ok(&self.lab.nodes()?[server].server),
        }
    }

    fn apply(&self, server: usize, action: ServerAction) -> Result<(), Failure> {
        // On a busy machine a JVM takes seconds to start. The other tasks of this thread must not wait for it.
        block_in_place(|| {
            match self.store {
                Store::Process | Store::Folder => Ok(()),
                Store::Redis | Store::Nodes => {
                    let redis = self.redis(server)?;
                    match action {
                        ServerAction::Stop => redis.stop(),
                        ServerAction::Cont => redis.cont(),
                        ServerAction::Kill => redis.kill(),
                        ServerAction::Restart => redis.restart(),
                    }
                }
                Store::Etcd => {
                    let etcd = self.lab.etcd()?.member(server);
                    match action {
                        ServerAction::Stop => etcd.stop(),
                        ServerAction::Cont => etcd.cont(),
                        ServerAction::Kill => etcd.kill(),
                        ServerAction::Restart => etcd.restart(),
                    }
                }
                Store::Postgres => {
                    let postgres = &self.lab.postgres()?.server;
                    match action {
                        ServerAction::Stop => postgres.stop(),
                        ServerAction::Cont => postgres.cont(),
                        ServerAction::Kill => postgres.kill(),
                        ServerAction::Restart => postgres.restart(),
                    }
                }
                Store::ZooKeeper => {
                    let zookeeper = self.lab.zookeeper()?;
                    match action {
                        ServerAction::Stop => zookeeper.stop(server),
                        ServerAction::Cont => zookeeper.cont(server),
                        ServerAction::Kill => zookeeper.kill(server),
                        ServerAction::Restart => zookeeper.restart(server),
                    }
                }
            }
            .map_err(Failure::from)
        })
    }
}

#[derive(Clone, Copy)]
enum ServerAction {
    Stop,
    Cont,
    Kill,
    Restart,
}
