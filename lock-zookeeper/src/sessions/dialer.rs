//! Connects to chosen servers of the connect string.

use std::future::poll_fn;

use futures_util::FutureExt;
use lock_core::backend::yielding;
use spawns::{Spawn, Task};
use zookeeper_client::{Client, Connector, Error as ClientError, SessionInfo};

use crate::servers::{Server, Servers};

/// The servers, and how to connect to them.
pub(super) struct Dialer {
    pub(super) connector: Connector,
    pub(super) servers: Servers,
}

impl Dialer {
    /// Creates a session. The client library uses any server that is not `refused`, also when it reconnects.
    pub(super) async fn connect(&self, refused: &[&Server]) -> Result<Client, ClientError> {
        connect(self.connector.clone(), &self.servers.connect_string(|server| !refused.contains(&server))).await
    }

    /// Tries once to create a session at this server.
    pub(super) async fn connect_to(&self, server: &Server) -> Result<Client, ClientError> {
        connect(self.connector.clone().with_fail_eagerly(), &self.servers.connect_string(|one| one == server)).await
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
