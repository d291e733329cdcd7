//! One connection of `Advisory`.

use std::time::Duration;

use lock_core::backend::RequestLimit;
use tokio::runtime::{Handle, Id};

use crate::LeaseOptions;
use crate::error::Failure;
use crate::wire::client::Client;
use crate::wire::client::row::Row;
use crate::wire::login::Profile;
use crate::wire::server::Server;

/// Dropping it ends its session on the server.
pub(super) struct Session {
    connection: Client,
    runtime: Id,
    request_timeout: Duration,
    adaptive_timeout: RequestLimit,
}

impl Session {
    pub(super) async fn open(server: &Server, request_timeout: Duration) -> Result<Self, Failure> {
        let profile = Profile { application_name: Some("hasp"), ..Profile::default() };
        let connection =
            server.log_in(&profile, server.timeouts(request_timeout, LeaseOptions::CONNECT_TIMEOUT)).await?;
        Ok(Self {
            connection,
            runtime: Handle::current().id(),
            request_timeout,
            adaptive_timeout: server.adaptive_timeout.clone(),
        })
    }

    /// Whether the session belongs to the current runtime. Another runtime may not be running to drive the socket.
    pub(super) fn is_on_current_runtime(&self) -> bool {
        self.runtime == Handle::current().id()
    }

    /// Runs a statement that answers yes or no.
    pub(super) async fn ask(&mut self, sql: &str) -> Result<bool, Failure> {
        self.ask_within(self.request_timeout, sql).await
    }

    pub(super) async fn ask_within(&mut self, reply_timeout: Duration, sql: &str) -> Result<bool, Failure> {
        Ok(self.run_within(reply_timeout, sql).await?.first().ok_or(sqlx::Error::RowNotFound)?.try_get(0)?)
    }

    /// If the reply is late, the next statement skips it.
    pub(super) async fn run(&mut self, sql: &str) -> Result<Vec<Row>, Failure> {
        self.run_within(self.request_timeout, sql).await
    }

    async fn run_within(&mut self, reply_timeout: Duration, sql: &str) -> Result<Vec<Row>, Failure> {
        let rows = self.adaptive_timeout.timeout(reply_timeout, self.connection.text(sql)).await;
        rows.map_err(Failure::Timeout)?.map_err(Failure::Request)
    }

    /// Whether the server answers the statement that has timed out.
    pub(super) async fn catches_up(mut self) -> bool {
        self.connection.catch_up().await.is_ok()
    }
}
