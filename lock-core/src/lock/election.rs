//! Standing for leadership again and again: the loop of [`Lock::elect`].

use std::time::Duration;

use super::Lock;
use crate::clock::sleep_until;
use crate::{Error, ErrorKind, LockGuard, Moment, Result};

/// The mean pause after a loss or a failure. It lets another candidate take over from a leader that is in trouble.
const PAUSE: Duration = Duration::from_secs(1);

/// How long one acquisition lasts during an outage. A standby notices the end of the outage within this time, and a
/// free lock is taken at once.
const OUTAGE_ROUND: Duration = Duration::from_secs(30);

pub(super) async fn lead<F, T>(lock: &Lock, body: F) -> Result<T>
where
    F: AsyncFnOnce(&LockGuard) -> T + Clone,
{
    let mut has_led = false;
    loop {
        let term = match stand(lock, has_led).await {
            Ok(guard) => guard.run(body.clone()).await,
            Err(error) => Err(error),
        };
        has_led = true;
        match term {
            // The driver has logged the loss.
            Err(error) if error.kind() == ErrorKind::Lost => pause().await,
            Err(error) if error.kind() != ErrorKind::ShutDown => {
                // Nobody may be looking at the result of a spawned task.
                lock.handle.driver.report.election_failed(&lock.key, &error);
                return Err(error);
            }
            end => return end,
        }
    }
}

/// Waits for the lock, through any number of outages and of refusals that can pass. Once the candidate's requests have
/// worked, an unknown error counts as one of those.
async fn stand(lock: &Lock, mut has_worked: bool) -> Result<LockGuard> {
    let mut may_pass = |error: &Error| {
        has_worked |= error.follows_wait();
        error.is_temporary() || has_worked && error.kind() == ErrorKind::Backend
    };
    let report = &lock.handle.driver.report;
    loop {
        match lock.acquire().await {
            Err(error) if may_pass(&error) => report.election_interrupted(&lock.key, &error),
            guard => return guard,
        }
        // Unlike `acquire`, a limit also shows when the store answers that another candidate leads.
        let guard = loop {
            pause().await;
            match lock.acquire_within(OUTAGE_ROUND).await {
                Err(error) if may_pass(&error) => {}
                Err(error) if error.kind() == ErrorKind::TimedOut => break None,
                guard => break Some(guard?),
            }
        };
        report.election_resumed(&lock.key);
        if let Some(guard) = guard {
            return Ok(guard);
        }
    }
}

async fn pause() {
    sleep_until(Moment::now().saturating_add(PAUSE.mul_f64(0.75 + fastrand::f64() / 2.0))).await;
}
