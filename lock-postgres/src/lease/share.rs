//! Shared locks and permits of [`Lease`](super::Lease). Read [`algorithm`](super::algorithm) first.
//!
//! | what | its row |
//! | --- | --- |
//! | a group | that of the lock, with the claim `~<first claim>`, one token, and the latest end of its holds |
//! | a hold | one in the same table, named `<key>`, the byte 1, `<claim>`, with its own end |
//! | the mark of a forced hold | a released one, named `<key>`, the byte 2, `<claim>.<token>` |
//! | a waiter | one in the queue, with the claim `~<size>.<claim>` |
//!
//! So to a writer's statements a group is one holder. No key contains these bytes.
//!
//! Each step calls one function in `src/sql/share`. It locks the group's row FOR NO KEY UPDATE, which does not conflict
//! with fences, and reads the holds in a later statement. One statement would count those from before its wait.
//!
//! 1. **Acquire** (`acquire.sql`). If the predecessors admit the claim, add its hold. If the lock is free, take it as a
//!    writer would, and delete the holds of earlier groups.
//! 2. **Wait** as a writer does. Whoever makes room wakes all waiters that fit (`wake.sql`).
//! 3. **Renew** (`renew.sql`). If the group has the token and the hold has not ended, write a later end into both.
//! 4. **Release** (`release.sql`). Delete the hold. The last one releases the group's row.
//!
//! A group outlives a forced release if a claim joins meanwhile. A late copy of step 1 could then bring a forced hold
//! back with the same token. So the calls in `src/sql/hold` mark such a hold, and report it as lost in steps 3 and 4.
//!
//! All steps need the one row, so three rules keep a busy group moving. They are in `src/sql/hold` too, and need no
//! migration:
//!
//! - Steps 1 and 4 first take the key's *turn* (`turn.sql`). A renewal does not, so at the row it meets only one.
//! - A request that finds the turn or the row taken is sent again in a form that waits. That form unlocks both before
//!   it waits for the disk (`flush.sql`), so the queue moves faster than the server commits.
//! - The claims of one client [share a request](super::arrivals).
//!
//! A claim waits behind an earlier writer or smaller permit. It also retries once a second then, because that waiter
//! may leave without waking it. A woken reader or permit keeps its place in the queue for 700 ms (`wake.sql`).
//!
//! If the migration has not created the functions, exclusive locks still work, and these modes fail with `Rejected`.

use std::collections::HashMap;
use std::time::Duration;

use lock_core::backend::{Claim, Renew, Renewal};
use lock_core::{FencingToken, LockKey, Moment, Release, Result};

use super::algorithm::Table;
use super::renewals::{BATCH, Rows};
use crate::error::Failure;
use crate::wire::connections::Answer;
use crate::wire::row::{id, stored};
use crate::wire::statement::LOCK_LIMIT;
use crate::wire::value::Value;

/// The SQLSTATE of a missing function.
const NO_FUNCTION: &str = "42883";

/// Whether this claim in the row of a lock is that of a group.
pub(super) fn is_group(holder: &str) -> bool {
    holder.starts_with('~')
}

/// The name of a claim in the queue and in messages.
pub(super) fn entry(claim: &Claim) -> String {
    claim.mode.stored_size().map_or_else(|| id(claim), |size| format!("~{size}.{}", id(claim)))
}

/// Without the functions, a claim has left nothing behind.
pub(super) fn undone<T>(answer: Result<T, Failure>) -> Result<(), Failure> {
    match answer {
        Err(failure) if failure.sqlstate().as_deref() != Some(NO_FUNCTION) => Err(failure),
        _ => Ok(()),
    }
}

impl Table {
    /// Renews a batch that contains holds.
    pub(super) async fn renew_mixed(&self, batch: &[Renew<'_>]) -> Vec<Result<Option<Renewal>>> {
        let is_exclusive = |renew: &Renew<'_>| renew.grant.claim.mode.is_exclusive();
        let (leases, holds): (Vec<_>, Vec<_>) = batch.iter().copied().partition(is_exclusive);
        let shortest = batch.iter().map(|renew| renew.ttl).min().unwrap_or_default();
        let patience = (shortest / 10).min(self.connections.limit() / 4).min(LOCK_LIMIT / 2);
        let (leases, holds) = tokio::join!(self.renew_leases(&leases), self.renew_holds(&holds, patience));
        let (mut leases, mut holds) = (leases.into_iter(), holds.into_iter());
        batch.iter().filter_map(|renew| if is_exclusive(renew) { leases.next() } else { holds.next() }).collect()
    }

    /// The row of a busy group is locked most of the time, so a renewal that always skipped it would lose its hold. But
    /// a batch that waited would keep the rows of other groups locked. So each locked group gets a request of its own.
    /// They delay all answers of the batch, and therefore stop after `patience`.
    async fn renew_holds(&self, batch: &[Renew<'_>], patience: Duration) -> Vec<Result<Option<Renewal>>> {
        let mut renewals = Vec::with_capacity(batch.len());
        for some in batch.chunks(BATCH) {
            renewals.extend(self.renew_some(some, Rows::Holds).await);
        }
        let mut locked: HashMap<&LockKey, Vec<usize>> = HashMap::new();
        for (place, _) in renewals.iter().enumerate().filter(|(_, renewal)| matches!(renewal, Ok(None))) {
            locked.entry(&batch[place].grant.claim.key).or_default().push(place);
        }
        // The order is random, so a row that stays locked does not always use up the time of the same others.
        let give_up_at = Moment::now().saturating_add(patience);
        for places in locked.into_values() {
            let Ok(patience_ms @ 1..) = i64::try_from(give_up_at.remaining().as_millis()) else { break };
            let some: Vec<_> = places.iter().map(|&place| batch[place]).collect();
            for (place, renewal) in
                places.into_iter().zip(self.renew_some(&some, Rows::BusyGroup { patience_ms }).await)
            {
                renewals[place] = renewal;
            }
        }
        renewals
    }

    pub(super) async fn release_hold(&self, claim: &Claim, token: Option<FencingToken>) -> Result<Release, Failure> {
        let id = id(claim);
        let values = [Value::Text(claim.key.as_str()), Value::Text(&id), Value::Integer(stored(token))];
        let share = &self.statements.share;
        self.read_release(&self.connections.run_or(&share.release, &share.release_busy, &values).await?)
    }

    /// Begins the turn of the first waiters for a free lock, in case they have missed their message or have stopped. A
    /// claim that leaves the queue does that, also one that was not in it.
    pub(super) async fn wake_those_that_fit(&self, key: &LockKey) {
        let values = [Value::Text(key.as_str()), Value::Text("nobody")];
        // If this fails, they ask again or their entries end.
        drop(self.connections.run(&self.statements.share.leave, &values).await);
    }

    /// The claims of the holds of the group with this token.
    pub(super) async fn holds(&self, key: &LockKey, token: FencingToken) -> Result<Vec<String>, Failure> {
        let values = [Value::Text(key.as_str()), Value::Integer(token.value().cast_signed())];
        let Answer { rows, .. } = self.connections.run(&self.statements.share.holds, &values).await?;
        rows.iter().map(|row| row.try_get("claim")).collect::<Result<_, _>>().map_err(Failure::Request)
    }

    /// The request names the holds, because others may have joined the group by the time it arrives.
    pub(super) async fn release_group(&self, key: &LockKey, token: FencingToken) -> Result<Release, Failure> {
        let holds = self.holds(key, token).await?;
        let holds: Vec<_> = holds.iter().map(String::as_str).collect();
        let values = [Value::Text(key.as_str()), Value::Texts(&holds), Value::Integer(token.value().cast_signed())];
        self.read_release(&self.connections.run(&self.statements.share.force, &values).await?)
    }
}
