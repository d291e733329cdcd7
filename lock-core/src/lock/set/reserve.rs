//! Keeps the wait of a set from using up a fixed lease or `max_hold`, which are meant for the work.
//!
//! The set's future restarts both periodically. The keeper does not, so the locks still end if the caller hangs.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::{join, try_join_all};
use futures_util::stream::FuturesUnordered;
use tokio::time::{sleep, timeout};

use crate::driver::{Driver, Retries};
use crate::lease::drift;
use crate::{ErrorKind, LockGuard, Result, Watch};

/// Keeps a lock while the set waits for another one. Ends only if the lock is lost.
pub(super) async fn keep(driver: &Arc<Driver>, lock: Watch) {
    let max_hold = async {
        while let Some(max_hold) = driver.options.max_hold {
            sleep(max_hold / 3).await;
            restart_max_hold(driver, &lock);
        }
    };
    let lease = async {
        while let Some(ttl) = fixed_ttl(&lock) {
            // Less of the lease is left after each failure, so the attempts come closer together.
            sleep((lock.held.margin() / 3).max(Duration::from_millis(1))).await;
            let _logged_by_the_keeper = lock.extend(driver, ttl).await;
        }
        std::future::pending::<()>().await;
    };
    tokio::select! {
        biased;
        _ = lock.lost() => {}
        _ = join(max_hold, lease) => {}
    }
}

/// Restarts the fixed leases and `max_hold` when the set has all locks. `limit` is the rest of the caller's timeout.
pub(super) async fn restart(driver: &Arc<Driver>, guards: &[LockGuard], limit: Option<Duration>) -> Result<()> {
    let locks: Vec<_> = guards.iter().map(LockGuard::watch).collect();
    let mut kept: FuturesUnordered<_> = locks.iter().map(|lock| keep(driver, lock.clone())).collect();
    let extensions = restart_leases(driver, &locks, limit.unwrap_or(driver.options.unavailable_after));
    // `None` if the timeout or a loss comes first.
    let extended = tokio::select! {
        biased;
        extended = timeout(limit.unwrap_or(Duration::MAX), extensions) => extended.ok(),
        _lost = kept.next() => None,
    };
    for lock in &locks {
        restart_max_hold(driver, lock);
        lock.check()?;
    }
    // Even if an extension has failed or timed out, more than half of a lease is better than an error.
    let is_half_used = |lock: &Watch| fixed_ttl(lock).is_some_and(|ttl| lock.held.margin() <= ttl / 2);
    if !locks.iter().any(is_half_used) {
        return Ok(());
    }
    extended.unwrap_or_else(|| {
        let message = "the store did not extend the fixed leases of the set in time; check that it is up";
        Err(driver.error(ErrorKind::Unavailable, "acquire", message).with_key(guards[0].key()))
    })
}

async fn restart_leases(driver: &Arc<Driver>, locks: &[Watch], retry_for: Duration) -> Result<()> {
    let mut retries = Retries::new(driver, retry_for);
    // The last lock was granted just now.
    let mut aged = &locks[..locks.len() - 1];
    while let Err(error) = try_join_all(aged.iter().map(|lock| restart_lease(driver, lock))).await {
        retries.pause(error).await?;
        aged = locks;
    }
    Ok(())
}

async fn restart_lease(driver: &Arc<Driver>, lock: &Watch) -> Result<()> {
    match fixed_ttl(lock) {
        // Even a new lease is shorter than its ttl by the drift. Up to twice that shortfall is not worth a request.
        Some(ttl) if lock.held.margin() + drift(ttl) * 2 < ttl => lock.extend(driver, ttl).await,
        _ => Ok(()),
    }
}

fn restart_max_hold(driver: &Driver, lock: &Watch) {
    if let Some(max_hold) = driver.options.max_hold {
        lock.held.restart_max_hold(max_hold);
        driver.reschedule(&lock.held);
    }
}

fn fixed_ttl(lock: &Watch) -> Option<Duration> {
    let lease = lock.held.grant.claim.lease;
    (!lease.is_renewed()).then_some(lease.ttl())
}
