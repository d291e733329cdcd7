//! One connection, of either client library.
//!
//! A URL normally uses `tokio-postgres`, which can follow `psql` more closely. `from_pool` uses sqlx, because a pool's
//! options do not say which TLS library and which CAs the program was built with.

pub(crate) mod row;
pub(crate) mod tokio_connection;

use std::io;

use futures_util::TryStreamExt as _;
use sqlx::postgres::{PgConnection, PgListener};
use sqlx::{Executor as _, Result};

use self::row::Row;
use self::tokio_connection::TokioConnection;
use super::value::Value;

/// Dropping it closes the socket at once.
pub(crate) struct Client {
    pub(super) library: Library,
    /// Who has logged in.
    pub(super) user: String,
}

pub(super) enum Library {
    Tokio(Box<TokioConnection>),
    Sqlx(PgConnection),
    /// In sqlx, only this type receives notifications.
    SqlxListener(Box<PgListener>),
}

impl Client {
    /// Runs one statement, which it prepares on first use.
    pub(crate) async fn prepared(&mut self, sql: &str, values: &[Value<'_>]) -> Result<Vec<Row>> {
        let query = || values.iter().fold(sqlx::query(sql), |query, value| value.bind(query));
        let rows = match &mut self.library {
            Library::Tokio(connection) => return connection.prepared(sql, values).await,
            Library::Sqlx(connection) => connection.fetch_all(query()),
            Library::SqlxListener(listener) => listener.fetch_all(query()),
        };
        Ok(rows.await?.into_iter().map(Row::from).collect())
    }

    /// Runs SQL text, and reads the whole reply. If the future is dropped, the next request skips that reply.
    pub(crate) async fn text(&mut self, sql: &str) -> Result<Vec<Row>> {
        let mut rows = Vec::new();
        self.text_into(sql, &mut rows).await.map(|()| rows)
    }

    /// As [`text`](Self::text), but `rows` keeps the rows that arrived before an error.
    pub(crate) async fn text_into(&mut self, sql: &str, rows: &mut Vec<Row>) -> Result<()> {
        let mut reply = match &mut self.library {
            Library::Tokio(connection) => return connection.text_into(sql, rows).await,
            Library::Sqlx(connection) => connection.fetch(sql),
            Library::SqlxListener(listener) => listener.fetch(sql),
        };
        while let Some(row) = reply.try_next().await? {
            rows.push(row.into());
        }
        Ok(())
    }

    /// Waits for the reply to a cancelled request. Fails if that request has left an aborted transaction open.
    pub(crate) async fn catch_up(&mut self) -> Result<()> {
        self.text("/* hasp ping */ SELECT").await.map(drop)
    }

    /// Closes a `tokio-postgres` connection cleanly. A connection of sqlx is only dropped.
    pub(crate) async fn log_out(self) {
        if let Library::Tokio(connection) = self.library {
            connection.log_out().await;
        }
    }

    /// Waits for the next notification after a LISTEN. It is cancel safe.
    pub(crate) async fn message(&mut self) -> Result<String> {
        let message = match &mut self.library {
            Library::Tokio(connection) => return connection.message().await,
            Library::SqlxListener(listener) => listener.try_recv().await?,
            Library::Sqlx(_) => unreachable!("the profile of a listener asks for the other type"),
        };
        Ok(message.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))?.payload().to_owned())
    }
}
