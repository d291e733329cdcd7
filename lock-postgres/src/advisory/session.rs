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
    request_limit: Duration,
    limit: RequestLimit,
}

impl Session {
    pub(super) async fn open(server: &Server, request_limit: Duration) -> Result<Self, Failure> {
        let profile = Profile { application_name: Some("hasp"), ..Profile::default() };
        let connection = server.log_in(&profile, server.limits(request_limit, LeaseOptions::CONNECT_LIMIT)).await?;
        Ok(Self { connection, runtime: Handle::current().id(), request_limit, limit: server.limit.clone() })
    }

    /// Whether the current runtime drives its socket. Another one may stand still.
    pub(super) fn is_driven(&self) -> bool {
        self.runtime == Handle::current().id()
    }

    /// Runs a statement that answers yes or no.
    pub(super) async fn ask(&mut self, sql: &str) -> Result<bool, Failure> {
        self.ask_within(self.request_limit, sql).await
    }

    pub(super) async fn ask_within(&mut self, limit: Duration, sql: &str) -> Result<bool, Failure> {
        Ok(self.run_within(limit, sql).await?.first().ok_or(sqlx::Error::RowNotFound)?.try_get(0)?)
    }

    /// If the reply is late, the next statement skips it.
    pub(super) async fn run(&mut self, sql: &str) -> Result<Vec<Row>, Failure> {
        self.run_within(self.request_limit, sql).await
    }

    async fn run_within(&mut self, limit: Duration, sql: &str) -> Result<Vec<Row>, Failure> {
        let rows = self.limit.timeout(limit, self.connection.text(sql)).await;
        rows.map_err(Failure::Limit)?.map_err(Failure::Request)
    }

    /// Whether the server answers the statement that has timed out.
    pub(super) async fn catches_up(mut self) -> bool {
        self.connection.catch_up().await.is_ok()
    }
}
