//! The client of one endpoint: sends a request, logs in again if necessary, and accepts only the answers of our
//! cluster.

use std::sync::Arc;

use etcd_client::{Client, ConnectOptions, Error as ClientError, ResponseHeader};
use futures_util::FutureExt;
use lock_core::backend::timeout;
use lock_core::{Moment, Secrets};

use super::address::Endpoint;
use super::attempts::Attempts;
use super::cluster::{Cluster, Membership};
use super::connection::{Answer, Connection};
use super::heartbeat::Heartbeat;
use super::login;
use super::managed_client::ManagedClient;
use super::watch::Watches;
use crate::error::Failure;
use crate::options::Timeouts;

/// How error messages name the server of a client that the program provided. Such a client hides its endpoints.
const PROVIDED: &str = "the server of the program's client";

pub(crate) struct EndpointClient {
    pub(crate) membership: Arc<Membership>,
    source: Source,
    timeouts: Timeouts,
}

enum Source {
    Managed(ManagedClient),
    /// A client that the program provided.
    Provided(Arc<ClientParts>),
}

impl EndpointClient {
    pub(crate) fn managed(
        endpoint: Endpoint,
        options: ConnectOptions,
        secrets: Option<Secrets>,
        cluster: &Arc<Cluster>,
        timeouts: Timeouts,
    ) -> Self {
        let membership = Membership::new(cluster, endpoint.name);
        let managed = ManagedClient::new(endpoint.url, options, secrets, Arc::clone(&membership), timeouts);
        Self { membership, source: Source::Managed(managed), timeouts }
    }

    pub(crate) fn provided(client: Client, cluster: &Arc<Cluster>, timeouts: Timeouts) -> Self {
        let membership = Membership::new(cluster, PROVIDED.into());
        // We can neither replace this client nor give it another login.
        let replaced = None;
        let secrets = None;
        let parts = ClientParts::new(Connection::of(client, &membership, replaced), secrets, timeouts);
        Self { membership, source: Source::Provided(parts), timeouts }
    }

    pub(crate) fn name(&self) -> &Arc<str> {
        &self.membership.name
    }

    /// The connection, if a request can be sent at once.
    pub(crate) fn usable(&self) -> Option<Arc<ClientParts>> {
        match &self.source {
            Source::Managed(managed) => managed.usable(),
            Source::Provided(parts) => Some(Arc::clone(parts)),
        }
    }

    /// The connection, even if it has fallen silent.
    pub(crate) fn existing(&self) -> Option<Arc<ClientParts>> {
        match &self.source {
            Source::Managed(managed) => managed.existing(),
            Source::Provided(parts) => Some(Arc::clone(parts)),
        }
    }

    /// Returns the connection, and connects if there is none. The caller must limit the wait.
    pub(crate) async fn parts(&self) -> Result<Arc<ClientParts>, Failure> {
        match &self.source {
            Source::Managed(managed) => managed.parts().await,
            Source::Provided(parts) => Ok(Arc::clone(parts)),
        }
    }

    /// Connects, and fails if the endpoint is etcd's gRPC proxy. The caller must limit the wait.
    pub(crate) async fn connect(&self) -> Result<(), Failure> {
        match &self.source {
            Source::Managed(managed) => managed.parts().await.map(drop),
            Source::Provided(parts) => self.membership.cluster.refuse_grpc_proxy(&parts.connection.client).await,
        }
    }

    /// Sends a request, and sends it again after a login if the server refuses the token.
    pub(crate) async fn send<T, R, F>(&self, request: &R, parts: &ClientParts, end: Moment) -> Result<T, Failure>
    where
        R: Fn(&ClientParts) -> F + Send + Sync,
        F: Future<Output = Result<T, ClientError>> + Send + 'static,
        T: Answer,
    {
        let growing_timeout = &self.membership.cluster.request_timeout;
        let limit = growing_timeout.grown().unwrap_or(self.timeouts.request);
        let mut has_logged_in = false;
        let failure = loop {
            let round = parts.logins.round();
            // If other endpoints have used up most of the time, a timeout says nothing about this connection.
            let had_time = end.remaining() >= limit / 2;
            let mut exchange = Arc::clone(&parts.connection).exchange(request(parts)).boxed();
            let answer = growing_timeout.timeout(end.remaining(), &mut exchange).await;
            // A finished request wakes the connection's task. Tokio puts that task into this worker's LIFO slot, where
            // no other worker can steal it. If the caller then blocks, the watch on the leases reports no loss.
            // Spawning an empty task pushes the connection's task out of the slot.
            drop(tokio::spawn(async {}));
            match answer {
                Ok(Ok(answer)) => return Ok(answer),
                // Another caller has logged in meanwhile, so the refusal may apply only to the previous user.
                Ok(Err(failure)) if parts.logins.round() != round && failure.is_rejection() && !failure.is_full() => {
                    continue;
                }
                Ok(Err(failure)) if !failure.needs_login() => break failure,
                Ok(Err(failure)) if has_logged_in => break Failure::Unidentified(Box::new(failure)),
                Ok(Err(_)) => has_logged_in = true,
                Err(waited) => {
                    growing_timeout.await_late_reply(waited, exchange.map(|answer| answer.is_ok()));
                    if had_time || waited >= limit {
                        parts.connection.mark_silent();
                    }
                    break Failure::Timeout(limit.max(waited));
                }
            }
            // Boxed, so that this rarely used future does not enlarge the future of every request.
            match timeout(end.remaining(), parts.log_in(round).boxed()).await {
                Ok(Ok(())) => {}
                Ok(Err(failure)) => break failure.of_unknown_cluster(),
                Err(_elapsed) => break Failure::NotConnected(limit),
            }
        };
        if failure.is_unidentified() {
            parts.connection.mark_unusable();
        } else if failure.is_transport_error()
            && parts.secrets.as_ref().is_some_and(|secrets| login::has_certificates(&secrets.current()))
        {
            // The library would reconnect with the old certificates. A new client gets the current ones.
            parts.connection.mark_silent();
        }
        Err(failure)
    }

    /// Connects, and asks which cluster the endpoint leads to. This also works at a member without a leader. Otherwise
    /// only a wrong cluster would answer while ours holds an election. The caller must limit the wait.
    pub(crate) async fn identify(&self) -> Result<ResponseHeader, Failure> {
        let read_header = async |client: Client| {
            let mut answer = self.membership.cluster.read_locally(&client).await?;
            answer.take_header().ok_or(Failure::UnexpectedAnswer("no header"))
        };
        let client = self.parts().await?.connection.client.clone();
        match (read_header(client).await, &self.source) {
            (Err(failure), Source::Managed(managed)) if failure.has_no_leader() => {
                read_header(managed.without_leader().await?).await
            }
            (header, _) => header,
        }
    }

    /// Ends the connection of this runtime and its watches. Does nothing to a provided client.
    pub(crate) fn disconnect(&self) {
        if let Source::Managed(managed) = &self.source {
            managed.disconnect();
        }
    }
}

/// A connection with its watches and logins, and the heartbeat that shows waiters that the connection is alive.
pub(crate) struct ClientParts {
    pub(crate) connection: Arc<Connection>,
    pub(crate) watches: Watches,
    pub(crate) heartbeat: Heartbeat,
    logins: Attempts,
    secrets: Option<Secrets>,
}

impl ClientParts {
    pub(crate) fn new(connection: Connection, secrets: Option<Secrets>, timeouts: Timeouts) -> Arc<Self> {
        let logins = Attempts::new(timeouts);
        Arc::new(Self {
            connection: Arc::new(connection),
            watches: Watches::default(),
            heartbeat: Heartbeat::default(),
            logins,
            secrets,
        })
    }

    /// Gets a new token over the same connection, unless another caller has done so since `round`.
    async fn log_in(&self, round: u64) -> Result<(), Failure> {
        let client = self.connection.client.clone();
        self.logins.run(round, login::refresh(client, self.secrets.clone())).await
    }
}
