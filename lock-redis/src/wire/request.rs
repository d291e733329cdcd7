//! Sends a request within a limit, and reads the reply.

use lock_core::backend::timeout;
use std::time::Duration;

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

/// Runs `request` for at most `limit`.
pub(crate) async fn bounded<T>(
    limit: Duration,
    request: impl Future<Output = RedisResult<T>> + Send,
) -> Result<T, Failure> {
    bounded_by(limit, limit, request).await
}

/// Runs `request` for at most `left`, which is what remains of `limit`. The error names the whole limit.
pub(crate) async fn bounded_by<T>(
    left: Duration,
    limit: Duration,
    request: impl Future<Output = RedisResult<T>> + Send,
) -> Result<T, Failure> {
    match timeout(left, request).await {
        Ok(answer) => Ok(answer?),
        Err(_elapsed) => Err(Cause::Limit(limit).into()),
    }
}

/// Converts the reply to the type that the caller expects.
pub(crate) fn typed<T: FromRedisValue>(answer: Result<Value, Failure>) -> Result<T, Failure> {
    redis::from_redis_value(answer?).map_err(|error| RedisError::from(error).into())
}

/// Whether the server refused the request, or one command of a pipeline, because it is a replica.
pub(crate) fn from_replica(answer: &Result<Value, Failure>) -> bool {
    is_refused(answer, |error| matches!(server_code(error), Some("READONLY" | "MASTERDOWN" | "REDIRECT")))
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
