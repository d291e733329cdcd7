//! Flaws in how a waiter learns that the lock is free.

use std::sync::Arc;

use futures_util::FutureExt;
use lock_core::Result;
use lock_core::backend::{Backend, Claim, Grant, Stop, async_trait};
use lock_redis::{TokenOptions, lab};
use lock_stores::flawed::{Flaw, SharedBackend, failed, flawed};
use redis::{AsyncConnectionConfig, Client, PushInfo, PushKind};
use tokio::sync::Notify;

use crate::mutant::Mutant;
use crate::strategy::endpoint::Endpoint;
use crate::strategy::kind::Kind;

pub(super) const ALL: &[Mutant] = &[NO_SECOND_TRY, NO_TIMER];

/// Redisson's release notes mention waiters that "miss unlock messages and wait a defined timeout ... or hang".
const NO_SECOND_TRY: Mutant = Mutant {
    name: "mutant-token-no-second-try",
    summary: "like redis-token, but a waiter does not try again after it has subscribed",
    kind: Kind::Token,
    connect: |endpoint| waiter(endpoint, false).boxed(),
    flaw: "the waiter misses a release between its first try and its subscription",
    detected_by: &["S50"],
};

/// The channel announces only releases. Redis announces expired keys only if that is switched on (redis.io, "Redis
/// keyspace notifications").
const NO_TIMER: Mutant = Mutant {
    name: "mutant-token-no-timer",
    summary: "like redis-token, but a waiter sleeps until it gets a message",
    kind: Kind::Token,
    connect: |endpoint| waiter(endpoint, true).boxed(),
    flaw: "no message announces that a lease has ended by itself, so the waiter sleeps on",
    detected_by: &["S52"],
};

async fn waiter(endpoint: &Endpoint, tries_again: bool) -> Result<SharedBackend> {
    let redis =
        Client::open(format!("{}/?protocol=resp3", endpoint.url())).map_err(|error| failed("connect", error))?;
    flawed(Kind::Token, endpoint, Waiter { redis, tries_again }).await
}

struct Waiter {
    redis: Client,
    /// Whether the waiter tries again after it has subscribed.
    tries_again: bool,
}

#[async_trait]
impl Flaw for Waiter {
    async fn acquire(&self, inner: &SharedBackend, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        if let Some(grant) = inner.try_acquire(claim).await? {
            return Ok(Some(grant));
        }
        stop.report_waiting();
        let message = Arc::new(Notify::new());
        let on_push = Arc::clone(&message);
        let config = AsyncConnectionConfig::new().set_response_timeout(None).set_push_sender(move |push: PushInfo| {
            if push.kind == PushKind::Message {
                on_push.notify_one();
            }
            Ok::<(), redis::aio::SendError>(())
        });
        let connected = self.redis.get_multiplexed_async_connection_with_config(&config).await;
        let mut redis = connected.map_err(|error| failed("acquire", error))?;
        let channel = lab::channel_of(&lab::key_of(&TokenOptions::new(), &claim.key));
        redis.subscribe(channel).await.map_err(|error| failed("acquire", error))?;
        let mut skips_try = !self.tries_again;
        loop {
            if !std::mem::take(&mut skips_try)
                && let Some(grant) = inner.try_acquire(claim).await?
            {
                return Ok(Some(grant));
            }
            tokio::select! {
                biased;
                () = stop.fired() => return Ok(None),
                () = message.notified() => {}
            }
        }
    }
}
