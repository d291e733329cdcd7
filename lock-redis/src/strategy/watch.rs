//! Releases a lock without a script, by WATCH and EXEC.

use std::time::Duration;

use deadpool_redis::Connection;
use futures_util::TryFutureExt;
use lock_core::backend::RequestLimit;
use lock_core::{FencingToken, Release};
use redis::{RedisError, RedisResult, Value};

use crate::connection::transport::pool::NamedPool;
use crate::error::{Cause, Failure};
use crate::strategy::keys;
use crate::wire::release_code::{MESSAGE_REFUSED, NOT_HELD, RELEASED};
use crate::wire::request::with_timeout;

/// How often the key may change between WATCH and EXEC before the release fails. A late renewal of the same claim
/// changes it too.
const TRIES: u32 = 5;

/// Deletes `key` if it holds `value`, and publishes on `channel` unless that is empty. It does neither if the last
/// token is not `token`. Answers as `token/release.lua` does.
///
/// From `WATCH` to `EXEC` no other request uses the connection (redis.io, "Transactions": optimistic locking).
pub(crate) async fn unlock(
    pool: &NamedPool,
    limit: Duration,
    key: &str,
    value: &str,
    token: Option<FencingToken>,
    channel: &str,
) -> Result<i64, Failure> {
    let mut pooled = pool.take(limit).await?;
    let answer = unlock_on(&mut pooled.connection, pool.limit(), limit, key, value, token).await;
    match answer {
        Err(failure) => {
            // The connection may still watch the key, or may not answer, so it does not go back to the pool.
            pooled.close();
            return Err(failure.at(&pool.server()));
        }
        Ok(Release::Released) if channel.is_empty() => return Ok(RELEASED),
        Ok(Release::Released) => {}
        Ok(Release::NotHeld) => return Ok(NOT_HELD),
    }
    // The lock is released, even if the message fails.
    let mut publish = redis::cmd("PUBLISH");
    match with_timeout(pool.limit(), limit, publish.arg(channel).arg("0").query_async::<u32>(&mut pooled.connection))
        .await
    {
        Err(failure) if failure.is_refusal() => Ok(MESSAGE_REFUSED),
        Err(_unanswered) => {
            pooled.close();
            Ok(RELEASED)
        }
        Ok(0) => Ok(RELEASED),
        Ok(receivers) => Ok(MESSAGE_REFUSED + i64::from(receivers)),
    }
}

async fn unlock_on(
    connection: &mut Connection,
    growing: &RequestLimit,
    limit: Duration,
    key: &str,
    value: &str,
    token: Option<FencingToken>,
) -> Result<Release, Failure> {
    let mut watch = redis::pipe();
    watch.cmd("WATCH").arg(key).ignore().cmd("GET").arg(key);
    if token.is_some() {
        // A new grant changes the lock, too, so the fence needs no WATCH.
        watch.cmd("GET").arg(keys::sibling(keys::FENCE, key));
    }
    let mut delete = redis::pipe();
    delete.cmd("DEL").arg(key).cmd("EXEC").ignore_errors();
    for _ in 0..TRIES {
        let found: Vec<Option<Vec<u8>>> =
            with_timeout(growing, limit, watch.query_async(connection).map_err(first_reply)).await?;
        let mut texts = found.iter().map(|reply| std::str::from_utf8(reply.as_deref()?).ok());
        let holder = texts.next().flatten();
        let last_token = texts.next().flatten().and_then(|last| last.parse().ok()).map(FencingToken::new);
        let is_other_grant = last_token.is_some() && last_token != token;
        if holder != Some(value) || is_other_grant {
            with_timeout(growing, limit, redis::cmd("UNWATCH").exec_async(connection)).await?;
            return Ok(Release::NotHeld);
        }
        // The next commands wait for the reply to MULTI. If MULTI were refused, a DEL sent with it would run on its
        // own, on a key that another client may have acquired.
        with_timeout(growing, limit, redis::cmd("MULTI").exec_async(connection)).await?;
        let (queued, done): (RedisResult<Value>, RedisResult<Option<(i64,)>>) =
            with_timeout(growing, limit, delete.query_async(connection)).await?;
        queued?;
        if let Some((deleted,)) = done? {
            return Ok(if deleted > 0 { Release::Released } else { Release::NotHeld });
        }
        // EXEC returned nil: the key was changed or has expired since WATCH, so it is read again.
    }
    Err(Cause::Changed(TRIES).into())
}

/// The first error reply to a pipeline. The error of the whole pipeline has no code, unless the redis crate knows it.
fn first_reply(error: RedisError) -> RedisError {
    let replies = error.clone().into_server_errors().unwrap_or_default();
    replies.first().map_or(error, |(_, reply)| reply.clone().into())
}
