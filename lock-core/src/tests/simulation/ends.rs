//! The rule of ends: with one short fault, the store keeps each lock as long as it is needed, and not much longer.
//!
//! - No entry expires, except after a delayed release.
//! - A lock lasts until its guard is given up, its job has returned, and the delay of its release is over.
//! - A shutdown cuts the guard's time short, and a delay that the store does not keep. It does not cut a job short.
//! - A shutdown that succeeds leaves only delayed releases in the store. It may fail only if the store does not answer.
//!
//! The clocks of these runs agree, so an actor's time is the world's time.

use std::time::Duration;

use lock_testkit::simulation::{MILLI, Nanos, nanos, show};
use tokio::sync::oneshot;

use super::hold_log::{LogEntries, WorkKind};
use super::jobs::Job;
use super::progress::{Caller, Hiccup};
use super::store::Entry;
use crate::driver::Backoff;
use crate::tests::{ms, pass};
use crate::{Error, ErrorKind, Lease, Lock, Release, Result};

/// Long enough to survive the fault.
const TTL: Duration = ms(10_000);

/// A request may wait for a renewal, or be held up in the store for nearly its timeout.
const REQUEST_TIME: Nanos = 300 * MILLI;

/// The longest pause between two attempts of a release, and the attempt before it.
const RETRY_TIME: Nanos = 1_500 * MILLI;

/// How long a shutdown waits for an answer.
const SHUTDOWN_TIMEOUT: Nanos = 1_000 * MILLI;

impl Caller {
    /// Holds the lock, perhaps with a job, and gives it up. Records when its entry should end.
    pub(super) async fn hold_and_end(&self, lock: Lock) -> Result<()> {
        let guard = match lock.with_lease(Lease::renewed(TTL)).acquire().await {
            Err(error) if error.kind() == ErrorKind::ShutDown && self.log.is_shut_down() => return Ok(()),
            guard => guard?,
        };
        let token = guard.fencing_token().unwrap().value();
        let watch = guard.watch();
        let work = self.log.begin(&guard, WorkKind::BareGuard);
        let mut job_end = self.log.now();
        if fastrand::bool() {
            job_end += nanos(some_time());
            let guards = vec![guard.for_job()];
            let _returned = oneshot::channel().0;
            self.jobs.start(Job { ends_at: job_end, attempt: None, _work: work.job(), guards, _returned });
        }
        pass(some_time() / 4).await;
        drop(work);

        let work_end = self.log.now().max(job_end);
        let delay = if fastrand::bool() { some_time() } else { Duration::ZERO };
        self.log.note(|| format!("gives up its guard, with a delay of {delay:?}"));
        let answer = if !delay.is_zero() {
            guard.release_after(delay).await
        } else if fastrand::bool() {
            let answer = guard.release().await;
            if matches!(answer, Ok(Release::Released)) && self.log.now() < job_end {
                self.outcomes.fail(format!("a release returns at {}, before its job", show(self.log.now())));
            }
            answer
        } else {
            drop(guard);
            Ok(Release::Released)
        };

        let end = work_end + nanos(delay);
        let store_keeps_delay = self.locks.backend().guarantees().outlives_client;
        let needs_client_until = if store_keeps_delay { work_end } else { end };
        let cut_at = self.log.entries().shut_down_at.filter(|at| *at <= needs_client_until);
        let end = match (answer.as_ref().map_err(Error::kind), cut_at) {
            (Ok(Release::Released), Some(at)) if delay.is_zero() => at.max(job_end),
            (Ok(Release::Released), _) => end,
            (Ok(Release::NotHeld), Some(at)) if at <= work_end => at.max(job_end),
            (Err(ErrorKind::ShutDown), Some(at)) if !store_keeps_delay => at.max(job_end),
            // The grace does not move the deadline, at which the retries of a release end.
            (Err(ErrorKind::Unavailable), Some(at)) if watch.held.margin() <= Backoff::HURRIED => at.max(job_end),
            _ => {
                self.outcomes.fail(format!("a release returns {answer:?} at {}", show(self.log.now())));
                return Ok(());
            }
        };
        self.log.entries().ends.insert(token, end);
        Ok(())
    }
}

/// Returns what is wrong with the end of an entry. `log` is that of the entry's actor.
pub(super) fn judge_entry(entry: &Entry, log: &LogEntries, hiccup: &Hiccup) -> Option<String> {
    let outlives_shutdown = matches!(log.shutdown_result, Some((at, Ok(()))) if at < entry.until);
    let problem = match log.ends.get(&entry.token) {
        Some(&end) if entry.until < end => format!("is needed until {}", show(end)),
        Some(&end) if entry.until > latest_end(end, hiccup) => format!("is needed only until {}", show(end)),
        _ if entry.is_delayed => return None,
        _ if !entry.is_released => "is never released".to_owned(),
        _ if outlives_shutdown => "outlives a shutdown that has succeeded".to_owned(),
        _ => return None,
    };
    Some(format!("{entry:?} ends at {}, and {problem}", show(entry.until)))
}

/// Returns what is wrong with the result of an actor's shutdown.
pub(super) fn judge_shutdown(log: &LogEntries, hiccup: &Hiccup) -> Option<String> {
    let Some((at, Err(error))) = &log.shutdown_result else { return None };
    let waits_from = at - SHUTDOWN_TIMEOUT;
    let meets_fault = hiccup.time.start < *at && waits_from < hiccup.time.end;
    let may_give_up = error.kind() == ErrorKind::Unavailable && log.shut_down_at <= Some(waits_from) && meets_fault;
    (!may_give_up).then(|| format!("a shutdown fails at {}: {error}", show(*at)))
}

/// The latest moment at which the store may free a lock that is needed until `end`.
fn latest_end(end: Nanos, hiccup: &Hiccup) -> Nanos {
    let latest = end + REQUEST_TIME;
    if latest < hiccup.time.start { latest } else { latest.max(hiccup.time.end + RETRY_TIME) }
}

/// Often longer than the ttl, but always shorter than the grace.
fn some_time() -> Duration {
    ms(fastrand::u64(10..if fastrand::bool() { 1_000 } else { 20_000 }))
}
