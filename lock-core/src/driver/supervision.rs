//! Every task that depends on the keeper also makes sure that one runs.
//!
//! The runtime of a keeper may have ended, may lack timers, or may not be polled by any thread. So a keeper that does
//! not run on time is replaced, and only finishes the calls that it has started. If a keeper cannot start on the
//! configured runtime, it starts on the caller's. If that fails too, the next start follows after a pause.
//!
//! That is the job of [`KeeperStarter`], which runs in the caller's task. A task that blocks its thread cannot do it,
//! so the [`Supervisor`] also watches the keeper, from a thread of its own.

mod supervisor;

use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::OptionFuture;
use tokio::runtime::Handle;
use tokio::time::Instant;

pub(crate) use self::supervisor::Dependant;
pub(super) use self::supervisor::Supervisor;
use super::keeper::KeeperTask;
use super::keeper_state::Health;
use super::{Driver, HeldLease, STALL_TIMEOUT};
use crate::backend::{LossSignal, MovableTask};
use crate::clock::sleep_until;
use crate::{LossReason, Moment, runtime_thread};

/// Starts and replaces the keeper of a `Locks`, from the task that needs it.
#[derive(Clone, Copy)]
pub(crate) struct KeeperStarter<'a> {
    pub(super) driver: &'a Arc<Driver>,
}

impl KeeperStarter<'_> {
    /// Starts the keeper unless it runs, and replaces a keeper that is late by a second. Without a runtime it does
    /// nothing: the next call from within a runtime starts the keeper. If a later check is needed, it returns when.
    pub(crate) fn ensure_keeper(self) -> Option<Instant> {
        self.ensure_keeper_at(Moment::now())
    }

    /// Does the same for a caller that has just read the clock.
    pub(super) fn ensure_keeper_at(self, now: Moment) -> Option<Instant> {
        let mut state = self.driver.state();
        if state.keeper.runs() {
            match state.keeper.check_health(now) {
                Health::OnTime => return None,
                Health::Late(until) => {
                    drop(state);
                    self.driver.wake.notify_one();
                    return Some(until);
                }
                Health::Stalled => {
                    // Report the lag here, because a keeper that was replaced reports nothing.
                    if let Some(planned) = state.keeper.planned {
                        self.driver.report.keeper_runs(now.saturating_duration_since(planned));
                    }
                    tracing::warn!("the keeper's runtime is not driven; another runtime renews the leases from now on");
                    // The next keeper must not start on the stalled runtime.
                    state.keeper.configured_runtime_failed = true;
                    state.keeper.end();
                }
            }
        } else if let Some(until) = state.keeper.no_start_before.filter(|until| *until > now) {
            return Some(Instant::now() + until.saturating_duration_since(now));
        }
        let configured = self.driver.options.keeper_on.clone().filter(|_| !state.keeper.configured_runtime_failed);
        drop(state);
        let configured =
            if self.driver.options.keeper_thread { runtime_thread::shared().ok().cloned() } else { configured };
        let callers = Handle::try_current().ok();
        let has_runtime = configured.is_some() || callers.is_some();
        if let Some(configured) = configured {
            if self.start_keeper(&configured) {
                return None;
            }
            self.driver.state().keeper.configured_runtime_failed = true;
            tracing::warn!(
                "the runtime of `Options::keeper_on` has ended; a caller's runtime renews the leases from now on"
            );
        }
        if callers.is_some_and(|runtime| self.start_keeper(&runtime)) || !has_runtime {
            return None;
        }
        let until = self.driver.state().keeper.pause_starts(now);
        Some(Instant::now() + until.saturating_duration_since(now))
    }

    /// Starts the keeper on a runtime. Returns false if that runtime has ended.
    fn start_keeper(self, runtime: &Handle) -> bool {
        let number = {
            let mut state = self.driver.state();
            if state.keeper.runs() {
                return true; // Another task has started it.
            }
            state.plan_keeper(Some(Moment::now()));
            state.keeper.begin()
        };
        self.driver.note_progress();
        // If the runtime has ended, the task is dropped at once, and that records its end.
        let task = MovableTask::spawn(runtime, KeeperTask::new(self.driver, number).run());
        let mut state = self.driver.state();
        state.keeper.starting = false;
        if !state.keeper.is_current(number) {
            return false;
        }
        state.keeper.task = Some(Arc::new(task));
        // If the start was slow, the supervisor has found no task to move, and has stopped checking.
        if let Some(planned) = state.keeper.planned {
            state.supervisor.expect_keeper(planned);
        }
        drop(state);
        Supervisor::start(self.driver, runtime);
        true
    }

    /// Makes sure that a keeper runs while this future is polled: it starts a missing keeper and replaces a late one.
    /// The caller needs the keeper's work now, so this checks the keeper at least once in each [`STALL_TIMEOUT`].
    pub(crate) async fn keep_running(self) -> ! {
        // Boxed to keep the callers' futures small: many contain this future, but few poll it.
        Box::pin(self.check_repeatedly(Some(STALL_TIMEOUT))).await
    }

    /// Like [`keep_running`](Self::keep_running), but without periodic checks, for a caller that has its own timer.
    async fn keep_running_on_demand(self) -> ! {
        Box::pin(self.check_repeatedly(None)).await
    }

    /// Checks the keeper whenever one is wanted or may have stalled, and after each `interval`.
    async fn check_repeatedly(self, interval: Option<Duration>) -> ! {
        let _dependant = Dependant::current(self.driver);
        loop {
            let mut wanted = pin!(self.driver.keeper_wanted.notified());
            wanted.as_mut().enable();
            let health_check = self.ensure_keeper();
            let interval_check = interval.map(|interval| Instant::now() + interval);
            match health_check.into_iter().chain(interval_check).min() {
                None => wanted.await,
                Some(again) => {
                    tokio::select! {
                        biased;
                        () = wanted => {}
                        () = tokio::time::sleep_until(again) => {}
                    }
                }
            }
        }
    }
}

/// Waits for the loss of a lease. It uses the caller's clock, so it depends neither on the keeper nor on a reply.
pub(crate) async fn lost(driver: &Weak<Driver>, held: &HeldLease) -> LossReason {
    watch(driver, held, || held.loss().map_or_else(|| Check::AgainAt(held.next_check()), Check::Done)).await
}

/// Like [`lost`], as [the work sees it](HeldLease::loss_for_work).
pub(crate) async fn lost_for_work(driver: &Weak<Driver>, held: &HeldLease) -> LossReason {
    watch(driver, held, || held.loss_for_work().map_or_else(|| Check::AgainAt(held.next_check()), Check::Done)).await
}

/// Waits until at most `margin` is left of a lease, or the lease is lost. Like `lost`, it needs only the clock.
pub(crate) async fn expires_within(driver: &Weak<Driver>, held: &HeldLease, margin: Duration) {
    let check = || {
        let now = Moment::now();
        let left = held.deadline().saturating_duration_since(now);
        if left <= margin || held.loss_for_work().is_some() {
            return Check::Done(());
        }
        Check::AgainAt(held.next_check().min(now.saturating_add(left - margin)))
    };
    watch(driver, held, check).await;
}

/// The result of one look at a lease.
enum Check<T> {
    Done(T),
    AgainAt(Moment),
}

/// Repeats `check` until it is done: after each change of the lease, and at the moment that it names.
async fn watch<T>(driver: &Weak<Driver>, held: &HeldLease, check: impl Fn() -> Check<T>) -> T {
    loop {
        let mut changed = pin!(held.changed.notified());
        changed.as_mut().enable();
        let next_check = match check() {
            Check::Done(answer) => return answer,
            Check::AgainAt(next_check) => next_check,
        };
        let driver = driver.upgrade();
        let keep_running = driver.as_ref().map(|driver| driver.keeper_starter().keep_running_on_demand());
        let signal = held.grant.loss.as_ref().map(LossSignal::fired);
        tokio::select! {
            biased;
            () = changed => {}
            Some(()) = OptionFuture::from(signal) => {}
            () = sleep_until(next_check) => {}
            Some(never) = OptionFuture::from(keep_running) => match never {},
        }
    }
}
