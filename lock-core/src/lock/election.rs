//! Leader election with retries: the loop of [`Lock::elect`].

use std::time::Duration;

use super::{Lock, jobs};
use crate::cli::LONGEST_OUTAGE;
use crate::clock::sleep_until;
use crate::{Error, ErrorKind, LockGuard, Moment, Result};

/// The mean pause after a loss or a failure. It lets another candidate take over from a leader that is in trouble.
const PAUSE: Duration = Duration::from_secs(1);

/// The timeout of each acquisition during an outage. If another candidate leads, this candidate notices the end of the
/// outage within this time. If the lock is free, it takes the lock at once.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) async fn lead<F, T>(lock: &Lock, body: F) -> Result<T>
where
    F: AsyncFnOnce(&LockGuard) -> T + Clone,
{
    let mut has_led = false;
    loop {
        let term = match jobs::acquire_after_former(lock, || campaign(lock, has_led)).await {
            Ok(guard) => guard.run(body.clone()).await,
            Err(error) => Err(error),
        };
        has_led = true;
        match term {
            // The loss is already logged.
            Err(error) if error.kind() == ErrorKind::Lost => pause().await,
            Err(error) if error.kind() != ErrorKind::ShutDown => {
                // The error is also logged, because an election often runs in a task whose result nobody reads.
                lock.handle.driver.report.election_failed(&lock.key, &error);
                return Err(error);
            }
            end => return end,
        }
    }
}

/// Waits for the lock, and retries after every temporary error. Once the candidate has led or waited, its requests are
/// known to work, so it also retries after the errors that a waiter waits out.
async fn campaign(lock: &Lock, mut has_worked: bool) -> Result<LockGuard> {
    let mut is_retryable = |error: &Error| {
        has_worked |= error.follows_wait();
        error.is_temporary() || error.is_worth_retrying(has_worked)
    };
    let report = &lock.handle.driver.report;
    loop {
        match lock.acquire().await {
            Err(error) if is_retryable(&error) => report.election_interrupted(&lock.key, &error),
            guard => return guard,
        }
        // `acquire` would not return while another candidate leads. Here, `TimedOut` shows that the store is back.
        let mut refused_since = None;
        let guard = loop {
            pause().await;
            match lock.acquire_within(OUTAGE_TIMEOUT).await {
                Err(error) if is_retryable(&error) => {
                    refused_since = error.may_need_new_login().then(|| refused_since.unwrap_or_else(Moment::now));
                    if refused_since.is_some_and(|since| since.saturating_add(LONGEST_OUTAGE) <= Moment::now()) {
                        return Err(error);
                    }
                }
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
