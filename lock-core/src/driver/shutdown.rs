//! The shutdown of a `Locks`: held leases are lost, their work and all calls are awaited, and the backend is closed.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::closing::{CloseCall, Closing};
use super::schedule::BATCH;
use super::{Driver, HeldLease, STALL_TIMEOUT, Worker};
use crate::clock::sleep_until;
use crate::{Effect, ErrorKind, LossReason, Moment, Result};

/// How long a shutdown waits for a body that runs in the task that has called it. If both are in a `join!`, the body
/// stops when the task is next polled. Any other such body cannot stop before the shutdown has returned.
const OWN_BODY_TIMEOUT: Duration = Duration::from_millis(100);

/// How long a shutdown waits at least if the keeper is late, so that the keeper can be replaced.
const LATE_KEEPER_TIMEOUT: Duration = STALL_TIMEOUT.saturating_mul(3);

/// A running shutdown.
pub(crate) struct Shutdown<'a> {
    driver: &'a Arc<Driver>,
    /// The leases that it still has to end. If the shutdown is dropped, they end at once.
    leases: Vec<Arc<HeldLease>>,
}

impl<'a> Shutdown<'a> {
    /// Ends every lease, waits until every body, call and release has ended, and closes the backend.
    pub(crate) async fn run(driver: &'a Arc<Driver>) -> Result<()> {
        let shutdown = Self::begin(driver).await;
        let stopped = shutdown.await_work().await;
        let drained = shutdown.drain().await;
        let closed = close_backend(driver).await;
        stopped.and(drained).and(closed)
    }

    /// Like `run`, but returns after `limit`. The keeper continues what is left.
    pub(crate) async fn run_within(driver: &'a Arc<Driver>, limit: Duration) -> Result<()> {
        let give_up_at = Moment::now().saturating_add(limit);
        tokio::select! {
            biased;
            answer = Self::run(driver) => answer,
            () = sleep_until(give_up_at) => {
                let unfinished = Unfinished::of(driver);
                drop(close_backend(driver));
                let awaited = match at_work(driver).first() {
                    Some(held) => format!("the work under `{}`", held.grant.claim.key),
                    None if unfinished.count() == 0 => "the backend to close".to_owned(),
                    None => unfinished.describe(),
                };
                let message = format!(
                    "after {limit:?}, the shutdown was still waiting for {awaited}; locks that are left in the store \
                     expire with their leases"
                );
                Err(driver.error(ErrorKind::Unavailable, "shutdown", message).with_effect(Effect::Unknown))
            }
        }
    }

    /// Refuses new calls, and ends every lease. Other tasks run meanwhile.
    pub(crate) async fn begin(driver: &'a Arc<Driver>) -> Self {
        driver.closing.raise();
        driver.queue.wake_all();
        driver.hurry_pending_releases();
        let mut shutdown = Self { driver, leases: driver.state().schedule.all() };
        while shutdown.end_some(BATCH) {
            tokio::task::yield_now().await;
        }
        shutdown
    }

    /// Ends at most `count` leases. Returns whether there are more.
    fn end_some(&mut self, count: usize) -> bool {
        for held in self.leases.drain(self.leases.len().saturating_sub(count)..) {
            self.driver.lose(&held, LossReason::ShutDown);
        }
        !self.leases.is_empty()
    }

    /// Waits for at most the grace until all work has stopped. Its guards then release the locks.
    async fn await_work(&self) -> Result<()> {
        let driver = self.driver;
        let grace = self.driver.options.grace;
        let caller = Some(Worker::current());
        for held in self.still_at_work(|worker| worker == caller, OWN_BODY_TIMEOUT).await {
            driver.report.kept_for_caller(&held.grant.claim.key);
        }
        let Some(held) = self.still_at_work(|worker| worker != caller, grace).await.pop() else { return Ok(()) };
        let message = format!(
            "the work under this lock has not stopped within {grace:?}, so the lock stays until it stops or the lease \
             ends; let the work await or check its guard more often, or set a longer `grace`"
        );
        let error = driver.error(ErrorKind::Unavailable, "shutdown", message);
        Err(error.with_key(&held.grant.claim.key).with_effect(Effect::Unknown))
    }

    /// Returns the leases under which the work of matching workers does not end within `limit`.
    async fn still_at_work(
        &self,
        matches: impl Fn(Option<Worker>) -> bool + Send + Sync,
        limit: Duration,
    ) -> Vec<Arc<HeldLease>> {
        let mut leases = at_work(self.driver);
        let ended = async {
            for held in &leases {
                held.work_ended(&matches).await;
            }
        };
        let is_late = async {
            // Let the other futures of this task be polled once before the timeout starts.
            tokio::task::yield_now().await;
            sleep_until(Moment::now().saturating_add(limit)).await;
        };
        tokio::select! {
            biased;
            () = ended => {}
            () = is_late => {}
            never = self.driver.keeper_starter().keep_running() => match never {},
        }
        leases.retain(|held| held.has_work(&matches));
        leases
    }

    /// Waits until no call is running and the store has answered every release. Gives up if there is no progress for
    /// twice the backend's request timeout, but not before a late keeper has been replaced.
    async fn drain(&self) -> Result<()> {
        let driver = self.driver;
        let answer_timeout = driver.request_limit().saturating_mul(2).max(STALL_TIMEOUT);
        let mut fewest_left = usize::MAX;
        let mut progress = 0;
        let mut give_up_at = Moment::now();
        let mut give_up_at_latest = Moment::now();
        loop {
            let mut settled = pin!(driver.settled.notified());
            settled.as_mut().enable();
            let unfinished = Unfinished::of(driver);
            let left = unfinished.count();
            if left == 0 {
                return Ok(());
            }
            let earlier_progress = std::mem::replace(&mut progress, driver.progress.load(Ordering::Relaxed));
            if left < fewest_left || progress != earlier_progress {
                fewest_left = left.min(fewest_left);
                give_up_at = Moment::now().saturating_add(answer_timeout);
                give_up_at_latest = Moment::now().saturating_add(answer_timeout.max(LATE_KEEPER_TIMEOUT));
            }
            tokio::select! {
                biased;
                () = settled => {}
                () = sleep_until(give_up_at) => {
                    let is_keeper_late = driver.keeper_starter().ensure_keeper().is_some();
                    if is_keeper_late && give_up_at < give_up_at_latest {
                        give_up_at = give_up_at_latest;
                        continue;
                    }
                    if driver.progress.load(Ordering::Relaxed) != progress {
                        continue;
                    }
                    let message = format!(
                        "no answer arrived for {answer_timeout:?}, and the shutdown was still waiting for {}; check \
                         the store; locks that are left in it expire with their leases",
                        unfinished.describe()
                    );
                    return Err(driver.error(ErrorKind::Unavailable, "shutdown", message).with_effect(Effect::Unknown));
                }
                never = driver.keeper_starter().keep_running() => match never {},
            }
        }
    }
}

impl Drop for Shutdown<'_> {
    fn drop(&mut self) {
        self.end_some(usize::MAX);
    }
}

/// Lets the keeper close the backend, unless an earlier shutdown has done so.
fn close_backend(driver: &Arc<Driver>) -> CloseCall {
    let mut state = driver.state();
    let call = state.closing.get_or_insert_with(|| Closing::new(Arc::clone(&driver.backend))).call();
    driver.wake_keeper_at(&mut state, Moment::now());
    drop(state);
    driver.keeper_starter().ensure_keeper();
    call
}

/// The leases under which work runs.
fn at_work(driver: &Driver) -> Vec<Arc<HeldLease>> {
    let mut leases = driver.state().schedule.all();
    leases.retain(|held| held.has_work(|_| true));
    leases
}

/// What a shutdown still waits for.
struct Unfinished {
    /// The calls that are running.
    calls: usize,
    /// The releases that the store has not answered.
    releases: usize,
}

impl Unfinished {
    fn of(driver: &Driver) -> Self {
        let calls = driver.calls.load(Ordering::SeqCst);
        Self { calls, releases: driver.state().pending_releases.unanswered() }
    }

    fn count(&self) -> usize {
        self.calls + self.releases
    }

    /// Returns a text such as "1 release and 2 calls".
    fn describe(&self) -> String {
        let counted = [(self.releases, "release"), (self.calls, "call")].into_iter().filter(|(count, _)| *count > 0);
        let counted = counted.map(|(count, what)| format!("{count} {what}{}", if count == 1 { "" } else { "s" }));
        counted.collect::<Vec<_>>().join(" and ")
    }
}
