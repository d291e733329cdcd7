//! A driver's release must free the lock, whatever has happened while it was held.

use futures_util::FutureExt;
use lock_core::Moment;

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
        "This is repeated up to twenty times. The last time, A holds the lock long enough to renew it.",
        "If a client is refused, it may wait for several leases.",
    ],
    play: |case| frees(case).boxed(),
};

async fn frees(case: &Case<'_>) -> Result<(), Failure> {
    case.needs_short_releases()?;
    let a = case.with_short_session("a").await?;
    let b = case.with_short_session("b").await?;
    // Some locks stay held for a minimum time.
    let end = Moment::now().saturating_add(SHORT_LEASE * 2);
    for round in 1..=ROUNDS {
        let is_last = round == ROUNDS || end.remaining().is_zero();
        let Some(held) = a.try_acquire(case.short()).await? else { return a.probe(case.short(), case.bound()).await };
        let_run(if is_last { SHORT_LEASE * 3 / 4 } else { AFTERMATH }).await;
        held.release().await?;
        if is_last {
            // A renewal that was not stopped may create the entry again.
            let_run(SHORT_LEASE / 2).await;
        }
        let Some(other) = b.try_acquire(case.short()).await? else { return b.probe(case.short(), case.bound()).await };
        other.release().await?;
        if is_last {
            break;
        }
    }
    Ok(())
}
