//! Flaws in the release.

use futures_util::FutureExt;
use lock_core::backend::{Grant, async_trait};
use lock_core::{Release, Result};
use lock_redis::{TokenOptions, lab};
use lock_stores::flawed::{Flaw, SharedBackend, failed, flawed};
use redis::AsyncConnectionConfig;
use redis::aio::MultiplexedConnection;

use crate::mutant::Mutant;
use crate::mutant::script::{REENTRANT, TOKEN};
use crate::strategy::endpoint::Endpoint;
use crate::strategy::kind::Kind;

pub(super) const ALL: &[Mutant] = &[NO_COMPARE, SHARED_WATCH, IGNORES_EXEC, COUNTS_FIRST, PUBLISH_FIRST];

/// The Redis documentation of SET warns of this: a DEL that does not check the value.
const NO_COMPARE: Mutant = Mutant {
    name: "mutant-token-no-compare",
    summary: "like redis-token, but the release checks only that the lock exists, not whose it is",
    kind: Kind::Token,
    connect: |endpoint| {
        let compare = "held ~= value or is_interrupted(fence, token)";
        TOKEN.with_release(compare, "not held").backend(endpoint).boxed()
    },
    flaw: "a late release frees the lock of its new holder",
    detected_by: &["S18", "S24"],
};

/// redis.io, "Transactions": a WATCH belongs to its connection, and the next EXEC there ends every WATCH.
const SHARED_WATCH: Mutant = Mutant {
    name: "mutant-token-shared-watch",
    summary: "like redis-token-watch, but all releases of a client use WATCH on one shared connection",
    kind: Kind::TokenWatch,
    connect: |endpoint| shared_watch(endpoint).boxed(),
    flaw: "the EXEC of one release ends the WATCH of another",
    detected_by: &["S21"],
};

async fn shared_watch(endpoint: &Endpoint) -> Result<SharedBackend> {
    let client = redis::Client::open(endpoint.url()).map_err(|error| failed("connect", error))?;
    let config = AsyncConnectionConfig::new().set_response_timeout(None);
    let redis = client.get_multiplexed_async_connection_with_config(&config).await;
    let redis = redis.map_err(|error| failed("connect", error))?;
    flawed(Kind::TokenWatch, endpoint, SharedWatch { redis }).await
}

struct SharedWatch {
    redis: MultiplexedConnection,
}

#[async_trait]
impl Flaw for SharedWatch {
    async fn release(&self, _: &SharedBackend, grant: &Grant) -> Result<Release> {
        let deleted = self.delete(grant).await?;
        Ok(if deleted == Some(Some((1,))) { Release::Released } else { Release::NotHeld })
    }
}

impl SharedWatch {
    /// Sends the commands that `lock_redis` sends on a separate connection for each release. Returns the reply to EXEC,
    /// or none if the lock belongs to another claim.
    async fn delete(&self, grant: &Grant) -> Result<Option<Option<(i64,)>>> {
        let key = lab::key_of(&TokenOptions::new(), &grant.claim.key);
        let error = |error: redis::RedisError| failed("release", error);
        let mut watch = redis::pipe();
        watch.cmd("WATCH").arg(&key).ignore().cmd("GET").arg(&key);
        let (found,): (Option<String>,) = watch.query_async(&mut self.redis.clone()).await.map_err(error)?;
        if found.is_none_or(|found| found != lab::value_of(&grant.claim)) {
            redis::cmd("UNWATCH").exec_async(&mut self.redis.clone()).await.map_err(error)?;
            return Ok(None);
        }
        let mut delete = redis::pipe();
        delete.atomic().cmd("DEL").arg(&key);
        delete.query_async(&mut self.redis.clone()).await.map(Some).map_err(error)
    }
}

/// Many articles on optimistic locking ignore the reply to EXEC.
const IGNORES_EXEC: Mutant = Mutant {
    name: "mutant-token-nil-is-done",
    summary: "like redis-token-watch, but the release ignores what EXEC returns",
    kind: Kind::TokenWatch,
    connect: |endpoint| {
        async {
            let client = redis::Client::open(endpoint.url()).map_err(|error| failed("connect", error))?;
            flawed(Kind::TokenWatch, endpoint, IgnoresExec { client }).await
        }
        .boxed()
    },
    flaw: "a release that changed nothing reports success",
    detected_by: &["S20"],
};

struct IgnoresExec {
    client: redis::Client,
}

#[async_trait]
impl Flaw for IgnoresExec {
    async fn release(&self, _: &SharedBackend, grant: &Grant) -> Result<Release> {
        let config = AsyncConnectionConfig::new().set_response_timeout(None);
        let redis = self.client.get_multiplexed_async_connection_with_config(&config).await;
        let redis = redis.map_err(|error| failed("release", error))?;
        SharedWatch { redis }.delete(grant).await.map(|done| done.map_or(Release::NotHeld, |_| Release::Released))
    }
}

/// Redisson's unlock starts with `hincrby ... -1`, which a full server refuses, like HSET.
const COUNTS_FIRST: Mutant = Mutant {
    name: "mutant-reentrant-counts-first",
    summary: "like redis-reentrant, but the first write of a release is the new count",
    kind: Kind::Reentrant,
    connect: |endpoint| REENTRANT.with_release("  redis.call('HDEL', lock, '')\n", "").backend(endpoint).boxed(),
    flaw: "a full server refuses to release the lock",
    detected_by: &["S26a"],
};

/// `redis.call` ends a script at the first error, and `redis.pcall` does not (redis.io, "Scripting with Lua").
const PUBLISH_FIRST: Mutant = Mutant {
    name: "mutant-token-publish-first",
    summary: "like redis-token, but the release notifies the waiters before it deletes the lock",
    kind: Kind::Token,
    connect: |endpoint| {
        let delete = "redis.call('DEL', lock)";
        let changed = "redis.call(publish, channel, '0')\nredis.call('DEL', lock)";
        TOKEN.with_release(delete, changed).backend(endpoint).boxed()
    },
    flaw: "if the user may not publish, the release fails, and the lock stays until its lease ends",
    detected_by: &["S26d"],
};
