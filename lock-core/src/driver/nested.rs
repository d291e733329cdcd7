//! Reports a caller that waits for a lock of its own process. That happens if code expects every lock to be re-entrant.
//!
//! Such a wait is not refused, because the task may have passed its guard on, or may poll both futures.

use std::sync::Arc;
use std::time::Duration;

use super::{Driver, HeldLease, Work, Worker};
use crate::{LockKey, Mode, Moment};

/// After this time, a task that waits for its own lock gets a warning.
const LONG_WAIT: Duration = Duration::from_secs(10);

/// How many holders of a key are examined, because thousands of tasks may wait for a large semaphore.
const MAX_HOLDERS: usize = 64;

/// Returns the message for a wait that has timed out, if this process holds the lock.
pub(super) fn explain_timeout(
    driver: &Driver,
    key: &LockKey,
    mode: Mode,
    limit: Duration,
    has_changed_hands: bool,
) -> Option<String> {
    let is_own = own_lease(driver, key, Moment::now()).is_some();
    let advice = if is_own {
        ", and this task has acquired it; release it first, or for re-entry use one owner (`with_owner`) on a \
         re-entrant strategy"
    } else {
        "; try again later or wait longer; if the holder waits for this call, re-entry needs `with_owner` and a \
         re-entrant strategy"
    };
    let waited = match limit {
        Duration::ZERO => String::new(),
        _ if has_changed_hands => format!("the lock changed hands, but this call had no turn within {limit:?}: "),
        _ => format!("the lock was not free within {limit:?}: "),
    };
    (is_own || driver.queue.is_filled(key, mode)).then(|| format!("{waited}this process holds the key{advice}"))
}

/// Logs a warning if the current task holds the lock during all of a long wait. Each lease causes at most one.
pub(super) async fn warn_of_long_wait(driver: &Driver, key: &LockKey) -> ! {
    // Only a waiter whose process holds the key needs a timer.
    if driver.queue.is_filled(key, Mode::Exclusive) {
        let since = Moment::now();
        tokio::time::sleep(LONG_WAIT).await;
        if own_lease(driver, key, since).is_some_and(|held| held.work(Work::take_warning)) {
            driver.report.waits_for_itself(key);
        }
    }
    std::future::pending().await
}

fn own_lease(driver: &Driver, key: &LockKey, since: Moment) -> Option<Arc<HeldLease>> {
    let caller = Worker::current();
    driver.queue.holders(key, MAX_HOLDERS).into_iter().find(|held| held.is_held_by(caller, since))
}
