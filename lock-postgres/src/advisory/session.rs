//! One connection of `Advisory`.

use std::time::Duration;

use lock_core::backend::timeout;
use sqlx::postgres::{PgConnection, PgRow};
use sqlx::{Executor as _, Row as _};
use tokio::runtime::{Handle, Id};

use crate::LeaseOptions;
use crate::error::Failure;
use crate::wire::login::{Limits, Server, log_in};

/// Dropping it ends its session on the server.
pub(super) struct Session {
    connection: PgConnection,
    runtime: Id,
    request_limit: Duration,
}

impl Session {
    pub(super) async fn open(server: &Server, request_limit: Duration) -> Result<Self, Failure> {
        let limits = Limits { request: request_limit, connect: LeaseOptions::CONNECT_LIMIT };
        let connection = log_in(server.options().application_name("hasp"), limits).await?;
        Ok(Self { connection, runtime: Handle::current().id(), request_limit })
    }

    /// Whether the current runtime drives its socket. Another one may stand still.
    pub(super) fn is_driven(&self) -> bool {
        self.runtime == Handle::current().id()
    }

    /// Runs a statement that answers yes or no.
    pub(super) async fn ask(&mut self, sql: &str) -> Result<bool, Failure> {
        Ok(self.run(sql).await?.first().ok_or(sqlx::Error::RowNotFound)?.try_get(0)?)
    }

    /// If the reply is late, the next statement skips it.
    pub(super) async fn run(&mut self, sql: &str) -> Result<Vec<PgRow>, Failure> {
        // Unlike `fetch_one`, this reads the whole reply, which may end with an error.
        let rows = timeout(self.request_limit, self.connection.fetch_all(sql)).await;
        rows.map_err(|_elapsed| Failure::Limit(self.request_limit))?.map_err(Failure::Request)
    }
}
