//! A client that we create on first use, and again when its connection is replaced.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use etcd_client::{Client, ConnectOptions};
use futures_util::FutureExt;
use futures_util::future::{Either, select, try_join};
use lock_core::Secrets;
use lock_core::backend::{LossSignal, timeout};
use tokio::runtime;
use tokio::task::JoinHandle;

use super::attempts::Attempts;
use super::client::ClientParts;
use super::cluster::Membership;
use super::connection::Connection;
use super::login;
use crate::diagnosis::is_from_server;
use crate::error::Failure;
use crate::options::Timeouts;

pub(crate) struct ManagedClient {
    connector: Arc<Connector>,
    connecting: Attempts,
}

impl ManagedClient {
    pub(crate) fn new(
        url: String,
        options: ConnectOptions,
        secrets: Option<Secrets>,
        membership: Arc<Membership>,
        timeouts: Timeouts,
    ) -> Self {
        let connector =
            Arc::new(Connector { url, options, secrets, membership, timeouts, connected: Mutex::default() });
        Self { connector, connecting: Attempts::new(timeouts) }
    }

    /// Returns the connection of this runtime, and connects if there is none.
    pub(crate) async fn parts(&self) -> Result<Arc<ClientParts>, Failure> {
        loop {
            let round = self.connecting.round();
            if let Some(parts) = self.usable() {
                return Ok(parts);
            }
            self.connecting.run(round, Arc::clone(&self.connector).connect().boxed()).await?;
        }
    }

    /// The connection of this runtime, unless it is to be replaced.
    pub(crate) fn usable(&self) -> Option<Arc<ClientParts>> {
        self.existing().filter(|parts| !parts.connection.is_replaced())
    }

    /// The connection of this runtime, even if it has fallen silent.
    pub(crate) fn existing(&self) -> Option<Arc<ClientParts>> {
        self.connector.existing()
    }

    /// A separate client, which a member answers even without a leader.
    pub(crate) async fn without_leader(&self) -> Result<Client, Failure> {
        let options = self.connector.options.clone().with_require_leader(false);
        login::connect(&self.connector.url, options, self.connector.secrets.as_ref()).await
    }

    /// Ends the connection of this runtime and its watches, and the attempts to connect.
    pub(crate) fn disconnect(&self) {
        self.connecting.end();
        if let Some(connected) = self.connector.connected().remove(&runtime::Handle::current().id()) {
            connected.parts.connection.mark_unusable();
        }
    }
}

/// What the attempts to connect share with the client.
struct Connector {
    url: String,
    options: ConnectOptions,
    secrets: Option<Secrets>,
    membership: Arc<Membership>,
    timeouts: Timeouts,
    /// By runtime, because a connection makes progress only while its own runtime runs.
    connected: Mutex<HashMap<runtime::Id, Connected>>,
}

impl Connector {
    /// Opens a new connection, and retries the unresponsive one at the same time. The first that answers is used,
    /// because the member may have been slow only for a moment, and may accept no new connection or login.
    async fn connect(self: Arc<Self>) -> Result<(), Failure> {
        let client = match select(self.revive().boxed(), self.open().boxed()).await {
            Either::Left((Some(client), _)) | Either::Right((Ok(client), _)) => client,
            Either::Left((None, opening)) => opening.await?,
            Either::Right((Err(failure), reviving)) => {
                // Wait only briefly, so that the caller has time to receive the error and try another endpoint.
                timeout(self.timeouts.request / 4, reviving).await.ok().flatten().ok_or(failure)?
            }
        };
        let connection = Connection::of(client, &self.membership, Some(LossSignal::new()));
        let parts = ClientParts::new(connection, self.secrets.clone(), self.timeouts);
        let connected = Connected { parts, runtime_task: tokio::spawn(std::future::pending()) };
        let mut all = self.connected();
        all.retain(|_, connected| connected.may_work());
        all.insert(runtime::Handle::current().id(), connected);
        Ok(())
    }

    async fn open(&self) -> Result<Client, Failure> {
        let client = login::connect(&self.url, self.options.clone(), self.secrets.as_ref()).await?;
        // Without a login, the library connects only for the first request.
        self.await_answer(client).await
    }

    async fn revive(&self) -> Option<Client> {
        let client = self.existing()?.connection.client.clone();
        self.await_answer(client).await.ok()
    }

    /// Returns the client when a member has answered a request, even with an error.
    async fn await_answer(&self, client: Client) -> Result<Client, Failure> {
        let cluster = &self.membership.cluster;
        let read = cluster.read_locally(&client).map(|answer| match answer {
            Err(error) if !is_from_server(&error) => Err(Failure::Connect(error)),
            _ => Ok(()),
        });
        try_join(read, cluster.refuse_grpc_proxy(&client)).await?;
        Ok(client)
    }

    fn existing(&self) -> Option<Arc<ClientParts>> {
        let connected = self.connected();
        let connected = connected.get(&runtime::Handle::current().id()).filter(|connected| connected.may_work())?;
        Some(Arc::clone(&connected.parts))
    }

    fn connected(&self) -> MutexGuard<'_, HashMap<runtime::Id, Connected>> {
        self.connected.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A client and the runtime that drives its connection.
struct Connected {
    parts: Arc<ClientParts>,
    /// A task that ends only with its runtime. When it has ended, the connection has ended too.
    runtime_task: JoinHandle<()>,
}

impl Connected {
    fn may_work(&self) -> bool {
        !self.runtime_task.is_finished() && !self.parts.connection.is_unusable()
    }
}

impl Drop for Connected {
    fn drop(&mut self) {
        self.runtime_task.abort();
    }
}
