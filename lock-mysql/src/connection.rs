//! One connection that has logged in, and the exchange of a statement on it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::TryStreamExt;
use lock_core::Moment;
use sqlx::mysql::MySqlRow;
use sqlx::{Either, Executor, MySqlConnection};
use tokio::sync::oneshot::{self, error::TryRecvError};

use crate::error::{Cause, Failure};
use crate::server::{Session, log_out};

/// How long the server's role counts as known. A primary keeps its connections when it becomes a replica.
const ROLE_LASTS: Duration = Duration::from_secs(1);

pub(crate) type Answer = Result<Reply, Failure>;

/// The server's answer to one statement.
pub(crate) struct Reply {
    pub(crate) sent_at: Moment,
    pub(crate) rows: Vec<MySqlRow>,
    /// How many rows an `UPDATE` or a `DELETE` has found.
    pub(crate) count: u64,
    /// The argument of the statement's last call of `LAST_INSERT_ID`.
    pub(crate) insert_id: u64,
    /// The failure of an earlier copy of this request, if that may have been applied.
    pub(crate) earlier: Option<Failure>,
}

pub(crate) struct Connection {
    raw: MySqlConnection,
    pub(crate) place: Arc<()>,
    /// Closed when the runtime has ended that opened the connection. A request could still be sent, but not answered.
    runtime: oneshot::Receiver<()>,
    sources_query: Option<&'static str>,
    role_known_until: Moment,
}

impl Connection {
    pub(crate) fn new(session: Session, place: Arc<()>) -> Self {
        let (mut sender, runtime) = oneshot::channel();
        tokio::spawn(async move { sender.closed().await });
        let sources_query = session.settings.sources_query;
        let role_known_until = Moment::now().saturating_add(ROLE_LASTS);
        Self { raw: session.connection, place, runtime, sources_query, role_known_until }
    }

    pub(crate) fn has_runtime(&mut self) -> bool {
        self.runtime.try_recv() == Err(TryRecvError::Empty)
    }

    /// Runs one statement. If it is time to check the role again, the same request does that afterwards.
    pub(crate) async fn execute(&mut self, statement: &str) -> Answer {
        let mut reply = Reply { sent_at: Moment::now(), rows: Vec::new(), count: 0, insert_id: 0, earlier: None };
        let check = self.sources_query.filter(|_| self.role_known_until <= reply.sent_at);
        let with_check = check.map(|check| format!("{statement}; {check}"));
        // Text without arguments takes one round trip, and leaves no prepared statement in the server.
        let mut parts = self.raw.fetch_many(with_check.as_deref().unwrap_or(statement));
        while let Some(part) = parts.try_next().await? {
            match part {
                Either::Left(end) => {
                    reply.count = end.rows_affected();
                    reply.insert_id = end.last_insert_id();
                    break;
                }
                Either::Right(row) => reply.rows.push(row),
            }
        }
        while let Some(part) = parts.try_next().await.map_err(Failure::of_check)? {
            if part.is_right() {
                return Err(Cause::RoleChanged.into());
            }
        }
        if check.is_some() {
            self.role_known_until = reply.sent_at.saturating_add(ROLE_LASTS);
        }
        Ok(reply)
    }

    pub(crate) async fn log_out(self) {
        log_out(self.raw).await;
    }
}
