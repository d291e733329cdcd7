//! Two drivers race for the entry of a crashed holder.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::FutureExt;
use lock_core::Moment;
use lock_testkit::fault::{Request, When};

use super::Variant;
use crate::contender::Contender;
use crate::contender::handles::RemoteHold;
use crate::driver::{ROUNDING, SHORT_LEASE, let_run, within};
use crate::failure::{Failure, NotPlayable};
use crate::scenario::case::Case;
use crate::scenario::turn::Aimed;

/// What is left of the short lease if a lock counts in whole seconds.
const SHORTEST_LEASE: Duration = Duration::from_secs(1);

/// All clients have the short lease, because a lock may judge the age of an entry by its own lease. Each tries twice,
/// because a first attempt may only remove the expired entry.
pub(super) const RACE: Variant = Variant {
    id: "S12",
    steps: &[
        "A acquires the lock with a short lease. A is killed, and the lease ends.",
        "B tries to acquire the lock. The network delays one of its requests.",
        "C tries to acquire the lock, at most twice. If it gets the lock, it reads a guarded counter.",
        "B's request arrives. If B is refused, it tries once more.",
        "If both have the lock, B adds one to the counter, and C writes the value that it read plus one.",
    ],
    play: |case| race(case).boxed(),
};

async fn race(case: &Case<'_>) -> Result<(), Failure> {
    case.needs_leases()?;
    let a = case.with_short_session("a").await?;
    a.acquire(case.short()).await?;
    a.kill()?;
    let starting = async { tokio::try_join!(case.with_short_session("b"), case.with_short_session("c")) };
    let (started, ()) = tokio::join!(starting, let_run(SHORT_LEASE + ROUNDING));
    let (b, c) = started?;

    let late = Aimed::at(case, &b, Request::any(), When::hold_request).await;
    let lease_of_b = Moment::now().saturating_add(SHORTEST_LEASE);
    let mut of_b = b.trying(case.short())?;
    if !late.hits(case, || of_b.is_answered()).await {
        return Err(NotPlayable::NO_REQUEST.into());
    }
    let lease_of_c = Moment::now().saturating_add(SHORTEST_LEASE);
    // C gets no answer while B's transaction blocks it.
    let Some(held) = within(SHORT_LEASE, try_twice(case, &c)).await.transpose()?.flatten() else {
        if case.turn == 1 {
            // Nothing of B has reached the store, so a later turn could not start a race either.
            case.has_hit.store(false, Ordering::Relaxed);
            return Err(NotPlayable::NO_GRANT.into());
        }
        return c.kill();
    };
    let is_within_lease_of_b = !lease_of_b.remaining().is_zero();
    late.release();
    let other = match of_b.outcome().await? {
        Ok(other) => Some(other),
        Err(_refusal) if lease_of_c.remaining().is_zero() => None,
        Err(_refusal) => b.try_acquire(case.short()).await?,
    };
    let Some(other) = other else { return Ok(()) };
    if !is_within_lease_of_b || lease_of_c.remaining().is_zero() {
        return Err("one lease may have ended before the other began, because `try` or this machine is slow".into());
    }
    let counter = case.table(false);
    let read = c.read(&counter).await?;
    b.increment(&counter, &other).await?;
    c.write(&counter, read + 1, &held).await.map(drop)
}

async fn try_twice(case: &Case<'_>, client: &Contender) -> Result<Option<RemoteHold>, Failure> {
    match client.trying(case.short())?.outcome().await? {
        Ok(held) => Ok(Some(held)),
        Err(_refusal) => Ok(client.trying(case.short())?.outcome().await?.ok()),
    }
}
