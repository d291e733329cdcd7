//! The program's pool.

use lock_core::backend::timeout;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use deadpool_redis::{Connection, Pool, PoolError};
use redis::{RedisError, Value};

use crate::connection::options::ConnectionOptions;
use crate::connection::transport::attempts::Attempts;
use crate::connection::transport::multiplexed::RECONNECT_AFTER;
use crate::connection::transport::refusals::Refusals;
use crate::error::{Cause, Failure, blames_server, server_code};
use crate::wire::address;
use crate::wire::request::{Request, bounded, from_replica, is_refused};

/// A pool, and the name of its server.
#[derive(Clone)]
pub(crate) struct NamedPool {
    pool: Pool,
    /// The name of the server in errors.
    server: Arc<str>,
    /// Limits how many waiters use the pool at once: one fewer than it has connections, so that renewals and releases
    /// find one.
    waiters: Arc<tokio::sync::Semaphore>,
    /// The slow login of a connection for the pool.
    growing: Arc<Attempts>,
    refusals: Arc<Refusals>,
}

/// A connection that has been taken out of the pool.
pub(crate) struct Pooled {
    pub(crate) connection: Connection,
    pool: NamedPool,
}

impl NamedPool {
    pub(crate) fn new(pool: Pool, options: &ConnectionOptions) -> Self {
        let server = address::name_shown_by(pool.manager(), "the server of the pool");
        let waiters = Arc::new(tokio::sync::Semaphore::new(pool.status().max_size.saturating_sub(1).max(1)));
        Self { pool, server, waiters, growing: Arc::new(Attempts::new(options)), refusals: Arc::default() }
    }

    pub(crate) fn server(&self) -> Arc<str> {
        Arc::clone(&self.server)
    }

    /// Waits until a waiter may try once. There is no time limit here, so a crowd of waiters does not fail at the limit
    /// for a connection of the pool.
    pub(crate) async fn waiter_permit(&self) -> tokio::sync::OwnedSemaphorePermit {
        Arc::clone(&self.waiters).acquire_owned().await.expect("the semaphore is never closed")
    }

    /// Takes a connection out of the pool, within `limit`. A login that takes longer continues for a later request.
    pub(crate) async fn take(&self, limit: Duration) -> Result<Pooled, Failure> {
        let pool = self.pool.clone();
        let mut taking = Box::pin(async move { pool.get().await.map_err(Failure::from) });
        let taken = timeout(limit, &mut taking).await.unwrap_or_else(|_elapsed| {
            // The login occupies a place in the pool, and its address may be silent.
            if self.pool.status().max_size > 1 {
                self.growing.finish(Box::pin(async move { taking.await.map(drop) }));
            }
            Err(Cause::Pool(format!("no connection became free within {limit:?}")).into())
        });
        let connection = taken.map_err(|failure| failure.at(&self.server))?;
        Ok(Pooled { connection, pool: self.clone() })
    }

    pub(crate) async fn send(&self, request: Request<'_>, limit: Duration) -> Result<Value, Failure> {
        let mut pooled = self.take(limit).await?;
        let answer = bounded(limit, request.on(&mut pooled.connection)).await;
        // A connection that does not answer does not go back to the pool.
        pooled.end(!matches!(&answer, Err(Failure { cause: Cause::Limit(_), .. })));
        self.check(answer)
    }

    /// Closes the old idle connections if the server answers as a replica or keeps refusing requests, because the
    /// pool's address may lead to another server by now.
    fn check(&self, answer: Result<Value, Failure>) -> Result<Value, Failure> {
        // A full server still renews locks, and a pool cannot open a connection before it closes the old ones.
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
        self.pool.check(bounded(limit, request.on(&mut self.connection)).await)
    }

    /// Returns the connection to the pool if every request has been answered, and closes it otherwise.
    pub(crate) fn end(self, answered: bool) {
        if !answered {
            drop(Connection::take(self.connection));
        }
    }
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
