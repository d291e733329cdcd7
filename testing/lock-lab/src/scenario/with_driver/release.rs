//! A driver's release must free the lock, whatever has happened while it was held.

use futures_util::FutureExt;

use super::Variant;
use crate::driver::{AFTERMATH, SHORT_LEASE, let_run};
use crate::failure::Failure;
use crate::scenario::case::Case;

/// A pool may choose the wrong connection for a release only now and then.
const ROUNDS: usize = 20;

pub(super) const FREES: Variant = Variant {
    id: "S28",
    steps: &[
        "A acquires the lock with a short lease, and releases it after a moment. B must then get it.",
        "This is repeated twenty times. The last time, A holds the lock for most of its lease, so that it renews it.",
        "If a client is refused, it may wait for several leases.",
    ],
    play: |case| frees(case).boxed(),
};

async fn frees(case: &Case<'_>) -> Result<(), Failure> {
    case.needs_short_releases()?;
    let a = case.with_short_session("a").await?;
    let b = case.with_short_session("b").await?;
    for round in 1..=ROUNDS {
        let Some(held) = a.try_acquire(case.short()).await? else { return a.probe(case.short(), case.bound()).await };
        let_run(if round < ROUNDS { AFTERMATH } else { SHORT_LEASE * 3 / 4 }).await;
        held.release().await?;
        if round == ROUNDS {
            // A renewal that was not stopped may create the entry again.
            let_run(SHORT_LEASE / 2).await;
        }
        let Some(other) = b.try_acquire(case.short()).await? else { return b.probe(case.short(), case.bound()).await };
        other.release().await?;
    }
    Ok(())
}
