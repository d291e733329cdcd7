//! The program's pool.
//!
//! Taking a connection costs a round trip, because the pool tests it. So commands that are ready together, or that wait
//! for a connection, share one as a pipeline. Each stays a command of its own, which a proxy can send to its shard.
//! While that is running, [further pipelines can join its connection](sharing).

mod sharing;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use deadpool_redis::{Connection, Pool, PoolError};
use lock_core::Moment;
use lock_core::backend::batch::{Batches, CALLS, Outcome};
use lock_core::backend::{RequestLimit, timeout};
use redis::{Arg, Cmd, Pipeline, RedisError, RedisResult, Value};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use self::sharing::{Sharing, Tested};
use crate::connection::options::ConnectionOptions;
use crate::connection::transport::attempts::Attempts;
use crate::connection::transport::multiplexed::RECONNECT_AFTER;
use crate::connection::transport::permit::{Needs, WaiterPermit};
use crate::connection::transport::refusals::Refusals;
use crate::error::{Cause, Failure, blames_server, server_code};
use crate::wire::address;
use crate::wire::request::{Request, answers_ping, from_replica, is_refused, typed, with_timeout};

/// A pool, and the name of its server.
#[derive(Clone)]
pub(crate) struct NamedPool {
    pool: Pool,
    /// The name of the server in errors.
    server: Arc<str>,
    has_pipelines: bool,
    /// Limits how many waiters try at once: as many as fit into their pipelines.
    waiters: Arc<Semaphore>,
    /// The pipelines of waiters use all connections but one, which stays free for renewals and releases. Those
    /// must not queue behind waiters either, so only they share connections.
    of_waiters: Arc<Pipelines>,
    of_others: Arc<Pipelines>,
    /// Logins that continue after their request has timed out.
    slow_logins: Arc<Attempts>,
    refusals: Arc<Refusals>,
    limit: RequestLimit,
}

struct Pipelines {
    collected: Batches<Pipeline, Result<Value, Failure>>,
    /// A permit for each connection that these pipelines may use. Commands wait here and not at the pool, because the
    /// pool closes a connection if its caller gives up while the connection is being tested.
    turns: Arc<Semaphore>,
    sharing: Option<Sharing>,
}

impl Pipelines {
    fn new(connections: usize, sharing: Option<Sharing>) -> Arc<Self> {
        Arc::new(Self { collected: Batches::default(), turns: Arc::new(Semaphore::new(connections)), sharing })
    }
}

/// A connection that has been taken out of the pool.
pub(crate) struct Pooled {
    pub(crate) connection: Connection,
    pool: NamedPool,
}

impl NamedPool {
    pub(crate) fn new(pool: Pool, options: &ConnectionOptions) -> Self {
        let server = address::name_shown_by(pool.manager(), "the server of the pool");
        let size = pool.status().max_size.clamp(1, Semaphore::MAX_PERMITS / CALLS);
        let all_but_one = (size - 1).max(1);
        Self {
            pool,
            server,
            has_pipelines: options.batches,
            waiters: Arc::new(Semaphore::new(all_but_one * CALLS)),
            of_waiters: Pipelines::new(all_but_one, None),
            of_others: Pipelines::new(size, Some(Sharing::default())),
            slow_logins: Arc::new(Attempts::new(options)),
            refusals: Arc::default(),
            limit: RequestLimit::new(options.request_limit, options.has_default_request_limit()),
        }
    }

    pub(crate) fn server(&self) -> Arc<str> {
        Arc::clone(&self.server)
    }

    pub(crate) const fn limit(&self) -> &RequestLimit {
        &self.limit
    }

    /// Waits until a waiter may try once. This wait has no timeout, so that many waiters queue here instead of timing
    /// out at the pool.
    pub(crate) async fn waiter_permit(&self, needs: Needs) -> WaiterPermit {
        if self.has_pipelines && needs == Needs::AnyConnection {
            return WaiterPermit { _places: Some(acquire(&self.waiters, 1).await), turn: None };
        }
        let places = acquire(&self.waiters, CALLS as u32).await;
        WaiterPermit { _places: Some(places), turn: Some(acquire(&self.of_waiters.turns, 1).await) }
    }

    /// Takes a connection out of the pool, within `limit`.
    pub(crate) async fn take(&self, limit: Duration) -> Result<Pooled, Failure> {
        let connection = self.take_within(limit, limit).await?;
        Ok(Pooled { connection, pool: self.clone() })
    }

    /// Waits for at most `left`, which is what remains of `limit`. A login that takes longer continues for a later
    /// request.
    async fn take_within(&self, left: Duration, limit: Duration) -> Result<Connection, Failure> {
        let pool = self.pool.clone();
        let mut taking = Box::pin(async move { pool.get().await.map_err(Failure::from) });
        let taken = self.limit.timeout(left, &mut taking).await.unwrap_or_else(|waited| {
            // A login that hangs occupies a place in the pool, so it must not continue in a pool with only one place.
            if self.pool.status().max_size > 1 {
                let limit = self.limit.clone();
                let since = Instant::now();
                self.slow_logins.finish(Box::pin(async move {
                    taking.await.map(|_| limit.note_delay(waited.saturating_add(since.elapsed())))
                }));
            }
            Err(none_free(limit.max(waited)))
        });
        taken.map_err(|failure| failure.at(&self.server))
    }

    pub(crate) async fn send(&self, request: Request<'_>, limit: Duration) -> Result<Value, Failure> {
        match request {
            Request::One(command) if self.has_pipelines => self.send_with_others(command, limit).await,
            Request::One(_) | Request::Many(_) => {
                let no_sharing = None;
                self.send_within(request, no_sharing, limit, limit).await
            }
        }
    }

    async fn send_with_others(&self, command: &Cmd, limit: Duration) -> Result<Value, Failure> {
        let pipelines = if WaiterPermit::needs_turn() { &self.of_waiters } else { &self.of_others };
        let running = pipelines.collected.enter();
        let end = Moment::now().saturating_add(limit);
        let turn = async {
            let limit = self.limit.grown().unwrap_or(limit);
            let turn = timeout(limit, acquire(&pipelines.turns, 1)).await;
            turn.map_err(|_elapsed| none_free(limit).at(&self.server))
        };
        let bytes = command.args_iter().map(|arg| if let Arg::Simple(bytes) = arg { bytes.len() } else { 0 }).sum();
        let add = |pipeline: &mut Pipeline| {
            pipeline.add_command(command.clone());
        };
        let send = |pipeline, turn| self.clone().send_each(Arc::clone(pipelines), pipeline, turn, limit);
        match running.in_turn(bytes, add, turn, send).await? {
            Outcome::Answered(answer) => answer,
            Outcome::Alone(_turn) => {
                self.send_within(Request::One(command), pipelines.sharing.as_ref(), end.remaining(), limit).await
            }
        }
    }

    /// Returns the answer to each command. The pipeline gets the whole timeout, because its last command may have been
    /// added just now.
    async fn send_each(
        self,
        pipelines: Arc<Pipelines>,
        mut pipeline: Pipeline,
        _turn: OwnedSemaphorePermit,
        limit: Duration,
    ) -> Vec<Result<Value, Failure>> {
        let count = pipeline.len();
        let request = Request::Many(pipeline.ignore_errors());
        let answers = self.send_within(request, pipelines.sharing.as_ref(), limit, limit).await;
        let own = |answer: RedisResult<Value>| {
            answer.and_then(Value::extract_error).map_err(|error| Failure::from(error).at(&self.server))
        };
        match typed::<Vec<RedisResult<Value>>>(answers) {
            Ok(answers) => answers.into_iter().map(own).collect(),
            Err(failure) => vec![Err(failure); count],
        }
    }

    /// Waits for a connection for at most `left`, and for the reply for at most `limit`.
    async fn send_within(
        &self,
        request: Request<'_>,
        sharing: Option<&Sharing>,
        left: Duration,
        limit: Duration,
    ) -> Result<Value, Failure> {
        let tested = if let Some(joined) = sharing.and_then(|sharing| sharing.join(&self.pool)) {
            joined
        } else {
            let tested = Tested::now(self.take_within(left, limit).await?);
            sharing.inspect(|sharing| sharing.begin(&tested));
            tested
        };
        // The clone is only another handle, and does not outlive `tested`.
        let answer = with_timeout(&self.limit, limit, request.on(&mut tested.connection.clone())).await;
        if let (Err(_), Some(sharing)) = (&answer, sharing) {
            sharing.end();
        }
        // A connection that does not answer does not go back to the pool. Its last request closes it.
        if let (Err(Failure { cause: Cause::Timeout(waited), .. }), Some(last)) = (&answer, Arc::into_inner(tested)) {
            self.limit.await_late_reply(*waited, answers_ping(Connection::take(last.connection)));
        }
        self.check(answer)
    }

    /// Closes the old idle connections if the server answers as a replica or keeps refusing requests, because the
    /// pool's address may lead to another server by now.
    fn check(&self, answer: Result<Value, Failure>) -> Result<Value, Failure> {
        // OOM does not count. A full server still renews locks, and the pool would have to close its working
        // connections before it can open new ones.
        let is_useless = |error: &RedisError| blames_server(error) && server_code(error) != Some("OOM");
        if from_replica(&answer) || (is_refused(&answer, is_useless) && self.refusals.count()) {
            self.close_old();
        }
        answer.map_err(|failure| failure.at(&self.server))
    }

    pub(crate) fn close_old(&self) {
        self.pool.retain(|_, metrics| metrics.age() <= RECONNECT_AFTER);
    }
}

impl fmt::Debug for NamedPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Pool").field(&self.server).field(&self.pool.status()).finish()
    }
}

impl Pooled {
    pub(crate) fn server(&self) -> Arc<str> {
        self.pool.server()
    }

    pub(crate) async fn send(&mut self, request: Request<'_>, limit: Duration) -> Result<Value, Failure> {
        self.pool.check(with_timeout(&self.pool.limit, limit, request.on(&mut self.connection)).await)
    }

    /// Returns the connection to the pool if every request has been answered, and closes it otherwise.
    pub(crate) fn end(self, answered: bool) {
        if !answered {
            self.close();
        }
    }

    /// Closes the connection instead of returning it to the pool.
    pub(crate) fn close(self) {
        drop(Connection::take(self.connection));
    }
}

async fn acquire(semaphore: &Arc<Semaphore>, count: u32) -> OwnedSemaphorePermit {
    Arc::clone(semaphore).acquire_many_owned(count).await.expect("the semaphore is never closed")
}

fn none_free(limit: Duration) -> Failure {
    Cause::Pool(format!("no connection became free within {limit:?}")).into()
}

impl From<PoolError> for Failure {
    fn from(error: PoolError) -> Self {
        match error {
            PoolError::Backend(error) => Self::from(error).before_sending(),
            error @ (PoolError::Timeout(_)
            | PoolError::Closed
            | PoolError::NoRuntimeSpecified
            | PoolError::PostCreateHook(_)) => Cause::Pool(error.to_string()).into(),
        }
    }
}
