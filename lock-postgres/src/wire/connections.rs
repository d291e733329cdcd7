use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use lock_core::Moment;
use tokio::runtime::Handle;

use super::client::Client;
use super::client::row::Row;
use super::login::Profile;
use super::pool::{Lent, Pool, Purpose, longest_wait};
use super::server::{Limits, Server};
use super::statement::{LOCK_LIMIT, Statement};
use super::value::Value;
use crate::error::Failure;

/// How often one call sends a statement that the server undid because of a conflict.
const TRIES: u32 = 4;

/// How long a migration may take, in request limits.
const MIGRATION: u32 = 10;

/// The SQLSTATE of a statement that took too long, or that an operator has stopped.
const CANCELLED: &str = "57014";

/// Begins the text of a transaction. After a wait, its statements see what others have committed, and they do not
/// conflict with those of other locks. The default of the database or the role may be another level.
const READ_COMMITTED: &str = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED";

/// Connections that only we use. A pool of the client crate sends a further request whenever a connection is taken.
/// And if a program waited for locks with all connections of its own pool, the holders of the locks could not renew them.
pub(crate) struct Connections {
    server: Arc<Server>,
    profile: Arc<Profile>,
    has_pooler: bool,
    limits: Limits,
    count: usize,
    /// One for each runtime.
    pools: Mutex<Vec<Arc<Pool>>>,
}

/// The answer to a request.
#[derive(Clone)]
pub(crate) struct Answer {
    /// The instant before the request was sent.
    pub(crate) sent_at: Moment,
    pub(crate) rows: Vec<Row>,
    /// Whether it was sent before, over a connection that was closed. The server may have applied it twice.
    pub(crate) is_repeated: bool,
}

/// A connection for the first try of a request.
pub(crate) struct Turn {
    pool: Arc<Pool>,
    purpose: Purpose,
    /// When the wait for it began.
    began: Moment,
    lent: Lent,
}

impl Connections {
    /// At most `count` requests and a renewal run at the same time on one runtime.
    pub(crate) fn new(server: Arc<Server>, has_pooler: bool, count: usize, limits: Limits) -> Self {
        let settings = if has_pooler { Vec::new() } else { settings(limits.request) };
        let profile = Arc::new(Profile { settings, ..Profile::default() });
        Self { server, profile, has_pooler, limits, count, pools: Mutex::default() }
    }

    pub(crate) fn has_pooler(&self) -> bool {
        self.has_pooler
    }

    pub(crate) fn limit(&self) -> Duration {
        self.limits.request
    }

    pub(crate) fn grown_limit(&self) -> Option<Duration> {
        self.server.limit.grown()
    }

    pub(crate) fn current_limit(&self) -> Duration {
        self.grown_limit().unwrap_or(self.limits.request)
    }

    /// How long a request may take, with its wait for a connection.
    pub(crate) fn longest_request(&self) -> Duration {
        longest_wait(self.limits).saturating_add(self.limit().saturating_mul(2))
    }

    /// Runs one statement. If the server had closed the connection while it was idle, the statement is sent again over
    /// another one, so it must be one that may be repeated.
    ///
    /// If the future is dropped, its connection is closed, because a reply may still arrive on it.
    pub(crate) async fn run(&self, statement: &Statement, values: &[Value<'_>]) -> Result<Answer, Failure> {
        self.request(Sql::Statement(statement, values), self.limit()).await
    }

    /// Waits for a connection, before it is known what will be sent on it. This is cancel safe.
    pub(crate) async fn turn(&self) -> Result<Turn, Failure> {
        self.turn_for(Purpose::Other).await
    }

    /// As [`turn`](Self::turn), but ahead of all other requests.
    pub(crate) async fn renewal_turn(&self) -> Result<Turn, Failure> {
        self.turn_for(Purpose::Renewal).await
    }

    async fn turn_for(&self, purpose: Purpose) -> Result<Turn, Failure> {
        let (pool, began) = (self.pool(), Moment::now());
        Ok(Turn { lent: pool.take(purpose).await?, pool, purpose, began })
    }

    /// As [`run`](Self::run), in this turn.
    pub(crate) async fn run_in(
        &self,
        turn: Turn,
        statement: &Statement,
        values: &[Value<'_>],
    ) -> Result<Answer, Failure> {
        self.request_in(turn, Sql::Statement(statement, values), self.limit()).await
    }

    /// Runs `first`, and `second` if that answers with no row.
    pub(crate) async fn run_or(
        &self,
        first: &Statement,
        second: &Statement,
        values: &[Value<'_>],
    ) -> Result<Answer, Failure> {
        self.run_unless(self.run(first, values).await?, second, values).await
    }

    /// Runs `second`, unless the answer to the `first` statement has a row.
    pub(crate) async fn run_unless(
        &self,
        first: Answer,
        second: &Statement,
        values: &[Value<'_>],
    ) -> Result<Answer, Failure> {
        if !first.rows.is_empty() {
            return Ok(first);
        }
        match self.run(second, values).await {
            Ok(answer) => Ok(Answer { is_repeated: first.is_repeated || answer.is_repeated, ..answer }),
            Err(failure) if first.is_repeated => Err(Failure::Repeated(Some(failure.into()))),
            Err(failure) => Err(failure),
        }
    }

    /// Runs SQL text of several statements in one transaction.
    pub(crate) async fn execute(&self, sql: &str) -> Result<Answer, Failure> {
        let sql = format!("{READ_COMMITTED}; {sql}");
        self.request(Sql::Text(&sql), self.limit().saturating_mul(MIGRATION)).await
    }

    /// Ends the idle connections of this runtime.
    pub(crate) async fn log_out(&self) {
        self.pool().log_out().await;
    }

    /// Connects, and checks that this is the primary server and not a pooler (unless the options name one).
    pub(crate) async fn check(&self) -> Result<(), Failure> {
        // Another session than the one that we have configured can only come from a pooler.
        let sql = format!(
            "{READ_COMMITTED}; SELECT coalesce(current_setting('hasp.direct', true), '') = 'yes', pg_is_in_recovery()"
        );
        // A pooler logs in to the server only now.
        let limit = if self.has_pooler { self.limits.connect } else { self.limit() };
        let Answer { rows, .. } = self.request(Sql::Text(&sql), limit).await?;
        let row = rows.first().ok_or(sqlx::Error::RowNotFound)?;
        match (row.try_get(0)?, row.try_get(1)?) {
            (_, true) => Err(Failure::Replica),
            (false, _) if !self.has_pooler => Err(Failure::Pooler),
            _ => Ok(()),
        }
    }

    async fn request(&self, sql: Sql<'_>, limit: Duration) -> Result<Answer, Failure> {
        self.request_in(self.turn().await?, sql, limit).await
    }

    async fn request_in(&self, turn: Turn, sql: Sql<'_>, limit: Duration) -> Result<Answer, Failure> {
        let Turn { pool, purpose, began, mut lent } = turn;
        let (mut tries, mut is_repeated) = (1, false);
        let failure = loop {
            let sent_at = Moment::now();
            let failure = match self.send_within(limit, &pool, &mut lent, sql).await {
                Ok(rows) => return Ok(Answer { sent_at, rows, is_repeated }),
                Err(failure) => failure,
            };
            if failure.sqlstate().as_deref() == Some(CANCELLED) {
                // The server has the same limit, and may reach it first.
                self.server.limit.note_delay(Moment::now().saturating_duration_since(sent_at));
            }
            is_repeated |= failure.is_closed() || matches!(failure, Failure::Partial(_));
            let may_be_outdated = failure.is_closed() || failure.is_read_only();
            let may_repeat = failure.may_be_repeated()
                || matches!(failure, Failure::Outdated(_))
                || may_be_outdated && lent.was_open_before(began);
            if !may_repeat || tries == TRIES {
                break failure;
            }
            tries += 1;
            drop(lent);
            lent = match pool.take(purpose).await {
                Ok(lent) => lent,
                Err(failure) => break failure,
            };
        };
        Err(if is_repeated { Failure::Repeated(Some(failure.into())) } else { failure })
    }

    /// Sends a request once, and decides which connections are used further.
    async fn send_within(
        &self,
        limit: Duration,
        pool: &Pool,
        lent: &mut Lent,
        sql: Sql<'_>,
    ) -> Result<Vec<Row>, Failure> {
        let answer = self.server.limit.timeout(limit, self.send_as_current_role(lent.for_request(), sql)).await;
        let answer = answer.unwrap_or_else(|waited| {
            lent.await_late_reply(waited);
            Err(if self.has_pooler { Failure::PoolerLimit(waited) } else { Failure::Limit(waited) })
        });
        match &answer {
            Err(failure) if !failure.keeps_connection() => pool.doubt_the_idle(),
            // It may have stopped between BEGIN and COMMIT.
            Err(failure) if sql.is_script() && failure.sqlstate().as_deref() == Some(CANCELLED) => {}
            _ => lent.keep(),
        }
        answer
    }

    /// Sends a request, and finds out whether a refusal concerns only the role of this connection.
    async fn send_as_current_role(&self, client: &mut Client, sql: Sql<'_>) -> Result<Vec<Row>, Failure> {
        match self.send(client, sql).await {
            Err(failure) if failure.may_lack_right() && Box::pin(self.server.is_outdated(client)).await? => {
                Err(Failure::Outdated(failure.into()))
            }
            answer => answer,
        }
    }

    async fn send(&self, client: &mut Client, sql: Sql<'_>) -> Result<Vec<Row>, Failure> {
        let grown = self.grown_limit();
        let limit = millis(grown.unwrap_or(self.limits.request));
        let text = match sql {
            Sql::Text(text) => text.to_owned(),
            Sql::Statement(statement, values) if self.has_pooler => {
                let statement = statement.for_pooler(values);
                format!(
                    "{READ_COMMITTED}; SET LOCAL statement_timeout = {limit}; SET LOCAL jit = off; \
                     SET LOCAL client_min_messages = warning; {statement}"
                )
            }
            // The server must wait longer, too. Text also spares a slow server the round trip that prepares it.
            Sql::Statement(statement, values) if grown.is_some() => {
                format!("SET LOCAL statement_timeout = {limit}; {}", statement.with_values(values))
            }
            Sql::Statement(statement, values) if statement.is_script => statement.with_values(values),
            Sql::Statement(statement, values) => return Ok(client.prepared(&statement.sql, values).await?),
        };
        let mut rows = Vec::new();
        match client.text_into(&text, &mut rows).await {
            Ok(()) => Ok(rows),
            Err(error) if sql.is_script() && !rows.is_empty() => Err(Failure::Partial(error)),
            Err(error) => Err(Failure::Request(error)),
        }
    }

    /// The pool of the current runtime.
    fn pool(&self) -> Arc<Pool> {
        let runtime = Handle::current().id();
        let mut pools = self.pools.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(own) = pools.iter().find(|pool| pool.runtime() == runtime) {
            return Arc::clone(own);
        }
        pools.retain(|other| !other.has_ended());
        let own = Arc::new(Pool::new(Arc::clone(&self.server), Arc::clone(&self.profile), self.limits, self.count));
        pools.push(Arc::clone(&own));
        own
    }
}

impl fmt::Debug for Connections {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connections").field("host", &self.server.to_string()).finish_non_exhaustive()
    }
}

/// What a request sends.
#[derive(Clone, Copy)]
enum Sql<'a> {
    Statement(&'a Statement, &'a [Value<'a>]),
    Text(&'a str),
}

impl Sql<'_> {
    const fn is_script(self) -> bool {
        matches!(self, Self::Statement(statement, _) if statement.is_script)
    }
}

/// The settings of our sessions.
fn settings(limit: Duration) -> Vec<(&'static str, String)> {
    vec![
        // A grant must be on disk, and on the synchronous replicas, before the client acts on it.
        ("synchronous_commit", "on".to_owned()),
        // Only a warning tells that the wait for them was cancelled.
        ("client_min_messages", "warning".to_owned()),
        ("default_transaction_isolation", r"read\ committed".to_owned()),
        ("lock_timeout", millis(LOCK_LIMIT.min(limit / 2)).to_string()),
        ("statement_timeout", millis(limit).to_string()),
        // With a large table, the server would compile a listing for seconds.
        ("jit", "off".to_owned()),
        // A plan from the time of a small table would read the whole table for each lock, however it has grown since.
        ("enable_seqscan", "off".to_owned()),
        ("hasp.direct", "yes".to_owned()),
    ]
}

/// A limit in the range of the server's settings, where 0 means none.
fn millis(limit: Duration) -> i32 {
    i32::try_from(limit.as_millis()).unwrap_or(i32::MAX).max(1)
}
