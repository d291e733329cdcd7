//! Shared locks and permits of [`Lease`](super::Lease). Read [`algorithm`](super::algorithm) first.
//!
//! | what | its row |
//! | --- | --- |
//! | a group | the lock's own row, with the claim `~<first claim>`, one token, and the latest expiry of its holds |
//! | a hold | a row in the same table, named `<key>`, the byte 1, `<claim>`, with its own expiry time |
//! | the *mark* of a hold that was released by force | a released row named `<key>`, the byte 2, `<claim>.<token>` |
//! | a waiter | a row in the queue, with the claim `~<size>.<claim>`; the size is the number of permits, or 0 |
//!
//! So to a writer's statements, a group looks like one holder. Its label is `shared`. No key contains the bytes 1
//! and 2.
//!
//! Each step calls one function in `src/sql/share`. The function locks the group's row FOR NO KEY UPDATE, which does
//! not conflict with fences. It reads the holds in a later statement, because the locking statement sees only a
//! snapshot from before its wait for the row.
//!
//! 1. **Acquire** (`acquire.sql`). If the holders and the earlier waiters admit the claim, add its hold. If the lock is
//!    free, take it as a writer would, and delete the holds of earlier groups.
//! 2. **Wait** as a writer does. A request that makes room wakes all waiters that can now be admitted (`wake.sql`).
//! 3. **Renew** (`renew.sql`). If the group has the token and the hold has not expired, extend the hold and the group.
//! 4. **Release** (`release.sql`). Delete the hold. If it was the last hold, release the group's row.
//!
//! A group outlives a forced release if a claim joins meanwhile. A delayed copy of step 1 could then restore a released
//! hold with the same token. So the statements in `src/sql/hold`, which call the functions, mark such a hold and report
//! it as lost in steps 3 and 4.
//!
//! All steps compete for the group's row. Three rules keep a busy group fast, and need no migration:
//!
//! - Steps 1 and 4 first take the key's *turn*, an advisory lock (`hold/turn.sql`). A renewal skips the turn, so it
//!   competes for the row with at most one acquisition or release.
//! - If the turn or the row is taken, the client sends a variant of the request that waits. This variant unlocks both
//!   before it waits for the disk (`hold/flush.sql`), so the next request need not wait for the disk too.
//! - The claims of one client [share a request](super::arrivals).
//!
//! A claim waits behind an earlier writer, or a permit of a smaller size. It then retries once a second, because that
//! waiter may leave without waking it. A woken reader or permit keeps its place in the queue for 700 ms (`wake.sql`).
//!
//! If the migration has not created the functions, exclusive locks still work, and these modes fail with `Rejected`.

use lock_core::backend::Claim;
use lock_core::{FencingToken, LockKey};

use super::statements::Statements;
use crate::error::{Failure, sqlstate};
use crate::wire::connections::{Answer, Connections};
use crate::wire::row::{id, stored};
use crate::wire::value::Value;

/// Whether the claim in a lock's row belongs to a group.
pub(super) fn is_group(holder: &str) -> bool {
    holder.starts_with('~')
}

/// The name of a claim in the queue and in notifications.
pub(super) fn entry(claim: &Claim) -> String {
    claim.mode.stored_size().map_or_else(|| id(claim), |size| format!("~{size}.{}", id(claim)))
}

/// An undo succeeds even if the functions are missing, because then the claim cannot have written anything.
pub(super) fn ignore_missing_function<T>(answer: Result<T, Failure>) -> Result<(), Failure> {
    match answer {
        Err(failure) if failure.sqlstate().as_deref() != Some(sqlstate::UNDEFINED_FUNCTION) => Err(failure),
        _ => Ok(()),
    }
}

/// The requests about groups, other than acquisitions and renewals.
pub(super) struct Groups<'a> {
    pub(super) connections: &'a Connections,
    pub(super) statements: &'a Statements,
}

impl Groups<'_> {
    pub(super) async fn release_hold(&self, claim: &Claim, token: Option<FencingToken>) -> Result<Answer, Failure> {
        let id = id(claim);
        let values = [Value::Text(claim.key.as_str()), Value::Text(&id), Value::Integer(stored(token))];
        let share = &self.statements.share;
        self.connections.run_or(&share.release, &share.release_busy, &values).await
    }

    /// Wakes the first waiters of a free lock, in case they have missed their notification or have stopped. Leaving the
    /// queue has this effect even for a claim that is not in it, so the request names a dummy claim.
    pub(super) async fn wake_admissible(&self, key: &LockKey) {
        let values = [Value::Text(key.as_str()), Value::Text("nobody")];
        // A failure only causes a delay: the waiters retry by themselves, or their entries expire.
        drop(self.connections.run(&self.statements.share.leave, &values).await);
    }

    /// The claims of the holds of the group with this token.
    pub(super) async fn holds(&self, key: &LockKey, token: FencingToken) -> Result<Vec<String>, Failure> {
        let values = [Value::Text(key.as_str()), Value::Integer(token.value().cast_signed())];
        let Answer { rows, .. } = self.connections.run(&self.statements.share.holds, &values).await?;
        rows.iter().map(|row| row.try_get("claim")).collect::<Result<_, _>>().map_err(Failure::Request)
    }

    /// Releases a group by force. The request names the holds, so that it spares those that join before it arrives.
    pub(super) async fn release_group(&self, key: &LockKey, token: FencingToken) -> Result<Answer, Failure> {
        let holds = self.holds(key, token).await?;
        let holds: Vec<_> = holds.iter().map(String::as_str).collect();
        let values = [Value::Text(key.as_str()), Value::Texts(&holds), Value::Integer(token.value().cast_signed())];
        self.connections.run(&self.statements.share.force, &values).await
    }
}
