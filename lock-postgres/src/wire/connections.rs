use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use lock_core::Moment;
use tokio::runtime::Handle;

use super::client::Client;
use super::client::row::Row;
use super::login::Profile;
use super::pool::{Checkout, Pool, Purpose, longest_wait};
use super::server::{Server, Timeouts};
use super::statement::{LOCK_TIMEOUT, Statement};
use super::value::Value;
use crate::error::{Failure, sqlstate};

/// The most times that one call sends its statement.
const MAX_TRIES: u32 = 4;

/// The timeout of a migration, as a multiple of the request timeout.
const MIGRATION_TIMEOUT_FACTOR: u32 = 10;

/// Overrides the default isolation level of the database or role. At this level, a statement that has waited sees what
/// others have committed, and does not conflict with the statements of other locks.
const READ_COMMITTED: &str = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED";

/// Sends requests over the locks' own connections. An sqlx pool would send an extra request for each checkout. And if
/// tasks that wait for locks used up the program's pool, the holders could not renew their locks.
pub(crate) struct Connections {
    server: Arc<Server>,
    profile: Arc<Profile>,
    has_pooler: bool,
    timeouts: Timeouts,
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
    /// Whether an earlier copy of the request failed with unknown effect. The server may have applied both.
    pub(crate) is_repeated: bool,
}

/// A connection that is reserved for the first try of a request.
pub(crate) struct Reservation {
    pool: Arc<Pool>,
    purpose: Purpose,
    /// When the wait for the connection began.
    began: Moment,
    checkout: Checkout,
}

impl Connections {
    /// At most `count` requests and a renewal run at the same time on one runtime.
    pub(crate) fn new(server: Arc<Server>, has_pooler: bool, count: usize, timeouts: Timeouts) -> Self {
        let settings = if has_pooler { Vec::new() } else { settings(timeouts.request) };
        let profile = Arc::new(Profile { settings, ..Profile::default() });
        Self { server, profile, has_pooler, timeouts, count, pools: Mutex::default() }
    }

    pub(crate) fn has_pooler(&self) -> bool {
        self.has_pooler
    }

    pub(crate) fn request_timeout(&self) -> Duration {
        self.timeouts.request
    }

    pub(crate) fn grown_timeout(&self) -> Option<Duration> {
        self.server.adaptive_timeout.grown()
    }

    pub(crate) fn current_timeout(&self) -> Duration {
        self.grown_timeout().unwrap_or(self.timeouts.request)
    }

    /// How long a request may take, with its wait for a connection.
    pub(crate) fn longest_request(&self) -> Duration {
        longest_wait(self.timeouts).saturating_add(self.request_timeout().saturating_mul(2))
    }

    /// Runs one statement, which must be safe to repeat. If the server has closed the connection while it was idle, the
    /// statement is sent again over another connection.
    ///
    /// If the future is dropped, its connection is closed, because a reply may still arrive on it.
    pub(crate) async fn run(&self, statement: &Statement, values: &[Value<'_>]) -> Result<Answer, Failure> {
        self.request(Sql::Statement(statement, values), self.request_timeout()).await
    }

    /// Reserves a connection, so that a batch can keep growing during the wait. This is cancel safe.
    pub(crate) async fn reserve(&self) -> Result<Reservation, Failure> {
        self.reserve_for(Purpose::Other).await
    }

    /// As [`reserve`](Self::reserve), but ahead of all other requests.
    pub(crate) async fn reserve_for_renewal(&self) -> Result<Reservation, Failure> {
        self.reserve_for(Purpose::Renewal).await
    }

    async fn reserve_for(&self, purpose: Purpose) -> Result<Reservation, Failure> {
        let pool = self.pool();
        let began = Moment::now();
        Ok(Reservation { checkout: pool.take(purpose).await?, pool, purpose, began })
    }

    /// As [`run`](Self::run), on the reserved connection.
    pub(crate) async fn run_in(
        &self,
        reserved: Reservation,
        statement: &Statement,
        values: &[Value<'_>],
    ) -> Result<Answer, Failure> {
        self.request_in(reserved, Sql::Statement(statement, values), self.request_timeout()).await
    }

    /// Runs `first`, and `second` if that answers with no row.
    pub(crate) async fn run_or(
        &self,
        first: &Statement,
        second: &Statement,
        values: &[Value<'_>],
    ) -> Result<Answer, Failure> {
        self.run_if_no_row(self.run(first, values).await?, second, values).await
    }

    /// Runs `second`, unless the answer to the `first` statement has a row.
    pub(crate) async fn run_if_no_row(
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
            Err(failure) if first.is_repeated => Err(Failure::Repeated(failure.into())),
            Err(failure) => Err(failure),
        }
    }

    /// Runs SQL text of several statements in one transaction.
    pub(crate) async fn execute(&self, sql: &str) -> Result<Answer, Failure> {
        let sql = format!("{READ_COMMITTED}; {sql}");
        self.request(Sql::Text(&sql), self.request_timeout().saturating_mul(MIGRATION_TIMEOUT_FACTOR)).await
    }

    /// Ends the idle connections of this runtime.
    pub(crate) async fn log_out(&self) {
        self.pool().log_out().await;
    }

    /// Connects, and checks that the server is a primary. A pooler is an error unless the options declare it.
    pub(crate) async fn check(&self) -> Result<(), Failure> {
        // Our login sets `hasp.direct`, so a session without it can only come from a pooler.
        let sql = format!(
            "{READ_COMMITTED}; SELECT coalesce(current_setting('hasp.direct', true), '') = 'yes', pg_is_in_recovery()"
        );
        // A pooler logs in to the server only at the first query, so allow the time for a login.
        let request_timeout = if self.has_pooler { self.timeouts.connect } else { self.request_timeout() };
        let Answer { rows, .. } = self.request(Sql::Text(&sql), request_timeout).await?;
        let row = rows.first().ok_or(sqlx::Error::RowNotFound)?;
        let is_direct: bool = row.try_get(0)?;
        let is_replica: bool = row.try_get(1)?;
        if is_replica {
            return Err(Failure::Replica);
        }
        if is_direct || self.has_pooler { Ok(()) } else { Err(Failure::Pooler) }
    }

    async fn request(&self, sql: Sql<'_>, request_timeout: Duration) -> Result<Answer, Failure> {
        self.request_in(self.reserve().await?, sql, request_timeout).await
    }

    async fn request_in(
        &self,
        reserved: Reservation,
        sql: Sql<'_>,
        request_timeout: Duration,
    ) -> Result<Answer, Failure> {
        let Reservation { pool, purpose, began, mut checkout } = reserved;
        let mut tries = 1;
        let mut is_repeated = false;
        let failure = loop {
            let called_function = match sql {
                Sql::Statement(statement, _) if self.has_pooler && statement.calls_function() => Some(statement),
                _ => None,
            };
            let sent_at = Moment::now();
            let failure = match self.send_within(request_timeout, &pool, &mut checkout, sql).await {
                Ok(rows) => return Ok(Answer { sent_at, rows, is_repeated }),
                Err(failure) => failure,
            };
            if failure.sqlstate().as_deref() == Some(sqlstate::QUERY_CANCELED) {
                // The server's `statement_timeout` equals our request timeout, and may expire first.
                self.server.adaptive_timeout.note_delay(Moment::now().saturating_duration_since(sent_at));
            }
            is_repeated |= failure.is_closed() || matches!(failure, Failure::Partial(_));
            let may_be_outdated = failure.is_closed() || failure.is_read_only();
            // The statement's own text needs no function, and shows whether the tables are gone, too.
            let uncallable =
                called_function.filter(|_| failure.sqlstate().as_deref() == Some(sqlstate::UNDEFINED_FUNCTION));
            uncallable.inspect(|statement| statement.set_callable(false));
            let may_repeat = uncallable.is_some()
                || failure.may_be_repeated()
                || matches!(failure, Failure::Outdated(_))
                || may_be_outdated && checkout.was_open_before(began);
            if !may_repeat || tries == MAX_TRIES {
                break failure;
            }
            tries += 1;
            drop(checkout);
            checkout = match pool.take(purpose).await {
                Ok(checkout) => checkout,
                Err(failure) => break failure,
            };
        };
        Err(if is_repeated { Failure::Repeated(failure.into()) } else { failure })
    }

    /// Sends a request once. The outcome decides whether this connection and the idle ones are reused.
    async fn send_within(
        &self,
        request_timeout: Duration,
        pool: &Pool,
        checkout: &mut Checkout,
        sql: Sql<'_>,
    ) -> Result<Vec<Row>, Failure> {
        let answer = self
            .server
            .adaptive_timeout
            .timeout(request_timeout, self.send_as_current_role(checkout.for_request(), sql))
            .await;
        let answer = answer.unwrap_or_else(|waited| {
            checkout.await_late_reply(waited);
            Err(if self.has_pooler { Failure::PoolerTimeout(waited) } else { Failure::Timeout(waited) })
        });
        match &answer {
            // Behind a pooler, no prepared statement is bound to a function. And closing the connection right after an
            // error could make the pooler end its session, because the server has not finished its reply.
            Err(failure @ Failure::Request(_))
                if self.has_pooler && failure.sqlstate().as_deref() == Some(sqlstate::UNDEFINED_FUNCTION) =>
            {
                checkout.keep();
            }
            Err(failure) if !failure.keeps_connection() => pool.suspect_idle(),
            // Close the connection, because the script may have stopped between BEGIN and COMMIT.
            Err(failure) if sql.is_script() && failure.sqlstate().as_deref() == Some(sqlstate::QUERY_CANCELED) => {}
            _ => checkout.keep(),
        }
        answer
    }

    /// Sends a request. A refusal becomes `Outdated` if this connection's role has been replaced or dropped.
    async fn send_as_current_role(&self, client: &mut Client, sql: Sql<'_>) -> Result<Vec<Row>, Failure> {
        match self.send(client, sql).await {
            Err(failure) if failure.may_lack_permission() && Box::pin(self.server.is_outdated(client)).await? => {
                Err(Failure::Outdated(failure.into()))
            }
            answer => answer,
        }
    }

    async fn send(&self, client: &mut Client, sql: Sql<'_>) -> Result<Vec<Row>, Failure> {
        let grown = self.grown_timeout();
        let timeout_ms = millis(grown.unwrap_or(self.timeouts.request));
        let text = match sql {
            Sql::Text(text) => text.to_owned(),
            Sql::Statement(statement, values) if self.has_pooler => {
                let statement = statement.for_pooler(values);
                format!(
                    "{READ_COMMITTED}; SET LOCAL statement_timeout = {timeout_ms}; SET LOCAL jit = off; \
                     SET LOCAL client_min_messages = warning; {statement}"
                )
            }
            // The server's timeout must grow with ours. Text also saves the round trip that prepares a statement.
            Sql::Statement(statement, values) if grown.is_some() => {
                format!("SET LOCAL statement_timeout = {timeout_ms}; {}", statement.with_values(values))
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
        let own = Arc::new(Pool::new(Arc::clone(&self.server), Arc::clone(&self.profile), self.timeouts, self.count));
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
fn settings(request_timeout: Duration) -> Vec<(&'static str, String)> {
    vec![
        // A grant must be on disk, and on the synchronous replicas, before the client acts on it.
        ("synchronous_commit", "on".to_owned()),
        // The server reports a cancelled wait for the replicas only as a warning.
        ("client_min_messages", "warning".to_owned()),
        ("default_transaction_isolation", r"read\ committed".to_owned()),
        ("lock_timeout", millis(LOCK_TIMEOUT.min(request_timeout / 2)).to_string()),
        ("statement_timeout", millis(request_timeout).to_string()),
        // With a large table, the server would spend seconds compiling the query that lists locks.
        ("jit", "off".to_owned()),
        // A plan that was cached while the table was small would keep scanning the whole table as it grows.
        ("enable_seqscan", "off".to_owned()),
        ("hasp.direct", "yes".to_owned()),
    ]
}

/// A timeout as a value for the server's settings. It is at least 1, because 0 turns a timeout off.
fn millis(request_timeout: Duration) -> i32 {
    i32::try_from(request_timeout.as_millis()).unwrap_or(i32::MAX).max(1)
}
