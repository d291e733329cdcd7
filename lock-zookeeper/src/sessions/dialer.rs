//! Connects to chosen servers of the connect string.

use std::future::poll_fn;
use std::time::Duration;

use futures_util::FutureExt;
use lock_core::Moment;
use lock_core::backend::yielding;
use spawns::{Spawn, Task};
use tokio::time::sleep;
use zookeeper_client::{Client, Connector, Error as ClientError, SessionInfo};

use crate::servers::{Server, Servers};

/// A login that takes this long is slow, however long the connect limit is.
const SLOW_LOGIN: Duration = Duration::from_secs(1);

/// The usual login fails after the session timeout, and the patient one must be over by then.
const LONGEST_HEAD_START: Duration = Duration::from_secs(3);

/// The servers, and how to connect to them.
pub(super) struct Dialer {
    pub(super) connector: Connector,
    pub(super) servers: Servers,
    pub(super) connect_limit: Duration,
}

impl Dialer {
    /// Creates a session. The client library uses any server that is not `refused`, also when it reconnects.
    ///
    /// The library has one timeout for a login and for a server that falls silent. So a session from a
    /// [patient](Self::connect_patiently) login leaves a silent server late, and is used only if logins are slow.
    pub(super) async fn connect(&self, refused: &[&Server]) -> Result<Client, ClientError> {
        let hosts = self.servers.connect_string(|server| !refused.contains(&server));
        let patient = async {
            let slow_at = Moment::now().saturating_add(self.head_start() + self.head_start().min(SLOW_LOGIN));
            let client = self.connect_patiently(&hosts).await.filter(|_| Moment::now() >= slow_at)?;
            // A server that has only paused now answers the usual login too.
            sleep(self.head_start()).await;
            Some(client)
        };
        tokio::select! {
            biased;
            connected = connect(self.connector.clone(), &hosts) => connected,
            Some(client) = patient => {
                tracing::info!("logins are slow, so this session waits up to the connect limit for a silent server");
                Ok(client)
            }
        }
    }

    /// Tries once to create a session at this server.
    pub(super) async fn connect_to(&self, server: &Server) -> Result<Client, ClientError> {
        connect(self.connector.clone().with_fail_eagerly(), &self.servers.connect_string(|one| one == server)).await
    }

    /// Gives the usual login a head start. Then tries each host once, with the connect limit in place of the
    /// connector's connection timeout.
    pub(super) async fn connect_patiently(&self, hosts: &str) -> Option<Client> {
        sleep(self.head_start()).await;
        let connector = self.connector.clone().with_connection_timeout(self.connect_limit).with_fail_eagerly();
        connect(connector, hosts).await.inspect_err(|error| tracing::debug!(%error, "a patient login failed")).ok()
    }

    /// Continues a session that one server has called expired, as a server of another ensemble does. The client library
    /// does not say which server that was, so this leaves out one after another.
    pub(super) async fn resume(&self, session: &SessionInfo) -> Option<Client> {
        for suspect in &self.servers.all {
            let connector = self.connector.clone().with_session(session.clone()).with_fail_eagerly();
            match connect(connector, &self.servers.connect_string(|server| server != suspect)).await {
                Ok(client) if client.session_id() == session.id() => {
                    // This server may be behind the last one. Later requests wait for the `sync`, which is sent now.
                    drop(client.sync("/"));
                    return Some(client);
                }
                other => tracing::debug!(error = ?other.err(), "a session was not resumed"),
            }
        }
        None
    }

    fn head_start(&self) -> Duration {
        LONGEST_HEAD_START.min(self.connect_limit / 20)
    }
}

/// Creates a session whose connection writes the requests of several tasks together.
async fn connect(connector: Connector, hosts: &str) -> Result<Client, ClientError> {
    let mut connecting = connector.connect(hosts).boxed();
    poll_fn(|context| {
        // The client library spawns the task of the session during one of these polls.
        let _scope = spawns::enter(&SharedConnection);
        connecting.as_mut().poll(context)
    })
    .await
}

struct SharedConnection;

impl Spawn for SharedConnection {
    fn spawn(&self, task: Task) {
        tokio::spawn(yielding(Box::into_pin(task.future), || true));
    }
}
