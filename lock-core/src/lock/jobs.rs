//! The work of an election's term or of a run includes its *jobs*, the closures of `spawn_blocking`.
//!
//! A lease keeps others away from its jobs only while it lasts. After a loss, its `Locks` still knows that they run.
//! So it starts no term or run beside them, and leaves the lock to other clients meanwhile.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use super::Lock;
use crate::driver::HeldLease;
use crate::driver::phase::Phase;
use crate::{LockGuard, Result};

/// After this time, a wait for jobs gets a warning.
const LONG_WAIT: Duration = Duration::from_secs(10);

/// Acquires the lock with `acquire`, once the jobs of its former holders in this `Locks` have returned.
pub(super) async fn acquire_after_former<F>(lock: &Lock, acquire: impl Fn() -> F + Send) -> Result<LockGuard>
where
    F: Future<Output = Result<LockGuard>> + Send,
{
    let driver = &lock.handle.driver;
    loop {
        while let Some(former) = former_holder_with_jobs(lock) {
            tokio::select! {
                biased;
                () = driver.closing.raised() => driver.check_open("acquire")?,
                () = returned(lock, &former) => {}
                // The former lease may still need renewals.
                never = driver.keeper_starter().keep_running() => match never {},
            }
        }
        let guard = acquire().await?;
        // Another task of this process may have lost the lock while this one waited for it.
        if former_holder_with_jobs(lock).is_none() {
            return Ok(guard);
        }
    }
}

async fn returned(lock: &Lock, held: &HeldLease) {
    if timeout(LONG_WAIT, held.jobs_ended()).await.is_err() {
        lock.handle.driver.report.waits_for_job(&lock.key);
        held.jobs_ended().await;
    }
}

fn former_holder_with_jobs(lock: &Lock) -> Option<Arc<HeldLease>> {
    lock.handle.driver.leases_with_jobs(&lock.key).into_iter().find(|held| is_former_holder(held))
}

fn is_former_holder(held: &HeldLease) -> bool {
    match held.phase() {
        Phase::Held => false,
        // The guard is gone, but the lease goes on. A reader or permit does not count yet, because a stream of them
        // could keep the caller out of the queue.
        Phase::LeftToJobs => held.grant.claim.mode.is_exclusive(),
        Phase::Lost(_) | Phase::InGrace(..) | Phase::Expiring(_) | Phase::Releasing(_) => true,
    }
}
