//! Sends a request with a timeout, and reads the reply.

use std::time::Duration;

use lock_core::backend::RequestLimit;
use redis::aio::ConnectionLike;
use redis::{Cmd, FromRedisValue, Pipeline, RedisError, RedisResult, Value};

use crate::error::{Cause, Failure, server_code};

/// One command, or a pipeline that is sent as a whole.
#[derive(Clone, Copy)]
pub(crate) enum Request<'a> {
    One(&'a Cmd),
    Many(&'a Pipeline),
}

impl Request<'_> {
    pub(crate) async fn on(self, connection: &mut (impl ConnectionLike + Send)) -> RedisResult<Value> {
        match self {
            Self::One(command) => command.query_async(connection).await,
            Self::Many(pipeline) => pipeline.query_async(connection).await,
        }
    }
}

/// Runs `request` with the timeout `limit`, which `growing` extends while the server is slow.
pub(crate) async fn with_timeout<T>(
    growing: &RequestLimit,
    limit: Duration,
    request: impl Future<Output = RedisResult<T>> + Send,
) -> Result<T, Failure> {
    with_time_left(growing, limit, limit, request).await
}

/// Like [`with_timeout`], when only `left` remains of `limit`. The error names the whole timeout.
pub(crate) async fn with_time_left<T>(
    growing: &RequestLimit,
    left: Duration,
    limit: Duration,
    request: impl Future<Output = RedisResult<T>> + Send,
) -> Result<T, Failure> {
    match growing.timeout(left, request).await {
        Ok(answer) => Ok(answer?),
        Err(waited) => Err(Cause::Timeout(limit.max(waited)).into()),
    }
}

/// Whether the server answers a `PING`, and so all earlier requests on this connection. A refusal is an answer, too.
pub(crate) async fn answers_ping(mut connection: impl ConnectionLike + Send) -> bool {
    match redis::cmd("PING").exec_async(&mut connection).await {
        Ok(()) => true,
        Err(error) => server_code(&error).is_some(),
    }
}

/// Converts the reply to the type that the caller expects.
pub(crate) fn typed<T: FromRedisValue>(answer: Result<Value, Failure>) -> Result<T, Failure> {
    redis::from_redis_value(answer?).map_err(|error| RedisError::from(error).into())
}

/// Whether the request, or one command of a pipeline, has failed because the server is a replica.
pub(crate) fn from_replica(answer: &Result<Value, Failure>) -> bool {
    matches!(answer, Err(Failure { cause: Cause::Role(_), .. }))
        || is_refused(answer, |error| matches!(server_code(error), Some("READONLY" | "MASTERDOWN" | "REDIRECT")))
}

/// Whether the request, or one command of a pipeline, has failed with an error that `is_meant` accepts.
pub(crate) fn is_refused(answer: &Result<Value, Failure>, is_meant: impl Fn(&RedisError) -> bool) -> bool {
    match answer {
        Ok(Value::Array(answers)) => answers.iter().any(|answer| match answer {
            Value::ServerError(error) => is_meant(&error.clone().into()),
            _ => false,
        }),
        Err(Failure { cause: Cause::Redis(error), .. }) => is_meant(error),
        _ => false,
    }
}
