//! The keeper: the single task of a `Locks` that renews leases, ends them on time, and sends the pending releases.
//!
//! All calls of the keeper run concurrently, so that a slow call does not delay the others. A drop guard reschedules a
//! renewal or a release whose call is dropped or panics, so nothing is forgotten when a runtime ends.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::call::panic_message;
use super::closing::{CloseCall, Closing};
use super::lease_state::{Cleanup, Early, RenewalId};
use super::pending::{OrphanFuture, Outcome, PendingRelease, ReleaseAttempt};
use super::schedule::BATCH;
use super::{BoxFuture, Driver, HeldLease, InFlight};
use crate::backend::Renewal;
use crate::clock::sleep_until;
use crate::{Effect, Error, ErrorKind, LossReason, Moment, Result};

/// After this many steps the keeper yields to the other tasks of its runtime.
const STEPS_PER_YIELD: usize = 256;

/// The maximum number of releases that the keeper has in flight. More would only wait in the backend, and delay other
/// calls.
const MAX_RELEASES: usize = 256;

/// A keeper that has just become idle plans one more run after this time. Work that is due later than that run need not
/// wake it. So a loop that acquires and releases a lock does not wake the keeper each time.
const LINGER: Duration = Duration::from_secs(1);

/// A keeper. It counts as running until it is dropped with its task.
pub(super) struct KeeperTask {
    driver: Arc<Driver>,
    /// Distinguishes this keeper from earlier and later ones of its `Locks`.
    number: u64,
    /// One permit for each release in flight.
    releases: Arc<Semaphore>,
    /// Counts the batches of renewals in flight: each holds a clone of this `Arc`.
    renewals: Arc<()>,
}

/// The work that is due now.
#[derive(Default)]
struct DueWork {
    leases: Vec<Arc<HeldLease>>,
    early: Early,
    pending_releases: Vec<DueRelease>,
    orphaned_calls: Vec<(u64, OrphanFuture)>,
    loss_signals: Vec<Arc<HeldLease>>,
    close: Option<CloseCall>,
}

struct DueRelease {
    id: u64,
    pending: PendingRelease,
    /// Taken together with the work, because the keeper may take more work before it first polls a call.
    permit: OwnedSemaphorePermit,
}

enum NextStep {
    /// Sleep until this moment, or until the keeper is woken if nothing is due.
    Sleep(Option<Moment>),
    /// Another keeper has replaced this one.
    Replaced,
    /// No handle is left and no release is pending.
    End,
}

impl KeeperTask {
    pub(super) fn new(driver: &Arc<Driver>, number: u64) -> Self {
        Self {
            driver: Arc::clone(driver),
            number,
            releases: Arc::new(Semaphore::new(MAX_RELEASES)),
            renewals: Arc::default(),
        }
    }

    pub(super) async fn run(self) {
        self.take_over();
        let mut calls: FuturesUnordered<BoxFuture<()>> = FuturesUnordered::new();
        let mut steps = 0;
        loop {
            let Some(work) = self.take_due(Moment::now()) else { break };
            #[cfg(test)]
            self.run_hook();
            steps += work.leases.len();
            for call in self.start(work) {
                steps += 1;
                calls.push(Box::pin(catch_panic(call)));
            }
            let wake_at = match self.next_step(calls.is_empty()) {
                NextStep::Sleep(until) => until,
                NextStep::Replaced => break,
                NextStep::End => return,
            };
            if steps >= STEPS_PER_YIELD {
                steps = 0;
                tokio::task::yield_now().await;
            }
            tokio::select! {
                biased;
                Some(()) = calls.next(), if !calls.is_empty() => steps += 1,
                () = self.driver.wake.notified() => steps += 1,
                () = self.driver.doubt.raised() => steps += 1,
                () = until(wake_at) => steps += 1,
            }
        }
        // This keeper was replaced. It only finishes the calls that it has started.
        while calls.next().await.is_some() {}
    }

    /// Continues everything that the last keeper has not finished.
    fn take_over(&self) {
        let state = &mut *self.driver.state();
        if !state.keeper.is_current(self.number) {
            return;
        }
        let now = Moment::now();
        state.unwatched_signals.clear();
        let leases = state.schedule.all();
        leases.iter().for_each(|held| held.forget_renewal());
        if let Some(due) = state.schedule.update(&leases, now) {
            self.driver.wake_keeper_at(state, due);
        }
        state.unwatched_signals.extend(leases.into_iter().filter(|held| held.grant.loss.is_some()));
        state.pending_releases.take_over(now);
    }

    /// Takes the work that is due, and the renewals that are due soon, so that they share a request. Takes at most one
    /// batch. Returns `None` if this keeper was replaced.
    fn take_due(&self, now: Moment) -> Option<DueWork> {
        let is_slow = self.driver.backend.grown_request_limit().is_some();
        let state = &mut *self.driver.state();
        if !state.keeper.is_current(self.number) {
            return None;
        }
        if let Some(planned) = state.keeper.planned.filter(|planned| *planned <= now) {
            self.driver.report.keeper_runs(now.saturating_duration_since(planned));
        }
        state.keeper.note_check();
        if let Some(at) = self.driver.doubt.raised_at().filter(|at| Some(*at) > state.doubted_at) {
            state.doubted_at = Some(at);
            let leases = state.schedule.all();
            leases.iter().for_each(|held| held.doubt(at, now));
            state.schedule.update(&leases, now);
        }
        let mut work =
            DueWork { close: state.closing.as_mut().and_then(Closing::take_for_keeper), ..DueWork::default() };
        let orphaned = &mut state.pending_releases.orphaned_calls;
        work.orphaned_calls.extend(orphaned.drain(..orphaned.len().min(BATCH)));
        work.loss_signals = state.unwatched_signals.split_off(state.unwatched_signals.len().saturating_sub(BATCH));
        while let Ok(permit) = Arc::clone(&self.releases).try_acquire_owned() {
            let Some((id, pending)) = state.pending_releases.take_due(now) else { break };
            work.pending_releases.push(DueRelease { id, pending, permit });
        }
        if let Some(first) = state.schedule.due(now).next() {
            // The first lease's ttl only selects the candidates. `begin_renewal` checks each against its own ttl.
            let due_soon = |early: Early| state.schedule.due(now.saturating_add(early.of(first.longest_ttl())));
            // A lease whose renewal is in flight is due only for a check, so it has no request to share.
            if is_slow && due_soon(Early::Usual).any(|held| !held.is_renewing()) {
                work.early = Early::SlowStore;
            }
            work.leases.extend(due_soon(work.early).map(Arc::clone));
        }
        Some(work)
    }

    /// Creates the backend calls for the work. Lost leases need none.
    fn start(&self, work: DueWork) -> Vec<BoxFuture<()>> {
        let driver = &self.driver;
        let mut calls: Vec<BoxFuture<()>> = Vec::new();
        let now = Moment::now();
        let renew = |leases| -> BoxFuture<()> {
            let batch = RenewalBatch { driver: Arc::clone(driver), leases, _in_flight: Arc::clone(&self.renewals) };
            Box::pin(batch.renew())
        };
        let mut together = Vec::new();
        for held in &work.leases {
            let Some((id, ttl)) = held.begin_renewal(now, work.early) else {
                driver.finish_if_lost(held);
                continue;
            };
            let lease = RenewingLease { held: Arc::clone(held), id, ttl };
            if held.grant.is_renewed_alone {
                calls.push(renew(vec![lease]));
            } else {
                together.push(lease);
            }
        }
        driver.reschedule_all(&work.leases, now);
        if !together.is_empty() {
            calls.push(renew(together));
        }
        for DueRelease { id, pending, permit } in work.pending_releases {
            let attempt = self.attempt(id);
            let driver = Arc::clone(driver);
            calls.push(Box::pin(async move {
                let _permit = permit;
                attempt.end(pending.send(&driver).await);
            }));
        }
        for (id, call) in work.orphaned_calls {
            let attempt = self.attempt(id);
            let driver = Arc::clone(driver);
            let releases = Arc::clone(&self.releases);
            calls.push(Box::pin(async move {
                let Some(pending) = call.await else { return attempt.end(None) };
                let _permit = releases.acquire().await;
                attempt.end(pending.send(&driver).await);
            }));
        }
        for held in work.loss_signals {
            calls.push(Box::pin(watch_loss_signal(Arc::clone(driver), held)));
        }
        if let Some(close) = work.close {
            // The callers of `shutdown` get the result.
            calls.push(Box::pin(close.map(drop)));
        }
        calls
    }

    /// Decides when the keeper runs next.
    fn next_step(&self, idle: bool) -> NextStep {
        let state = &mut *self.driver.state();
        if !state.keeper.is_current(self.number) {
            return NextStep::Replaced;
        }
        if idle && state.handles_gone && state.schedule.next_due().is_none() && state.pending_releases.is_empty() {
            // Record the end before unlocking the mutex, so that the next caller starts another keeper.
            state.keeper.end();
            return NextStep::End;
        }
        let was_active = std::mem::take(&mut state.active);
        let pending = state.pending_releases.next_due().filter(|_| self.releases.available_permits() > 0);
        let due = state.schedule.next_due().into_iter().chain(pending).min();
        let has_more = !state.pending_releases.orphaned_calls.is_empty() || !state.unwatched_signals.is_empty();
        let at_once = has_more.then(Moment::now);
        let next = at_once.or(due).or_else(|| was_active.then(|| Moment::now().saturating_add(LINGER)));
        state.plan_keeper(next);
        state.keeper.is_renewing = Arc::strong_count(&self.renewals) > 1;
        if state.keeper.is_renewing {
            state.supervisor.expect_keeper(Moment::now());
        }
        NextStep::Sleep(next)
    }

    fn attempt(&self, id: u64) -> ReleaseAttempt {
        ReleaseAttempt { driver: Arc::clone(&self.driver), keeper: self.number, id, outcome: Outcome::Interrupted }
    }

    #[cfg(test)]
    fn run_hook(&self) {
        if let Some(hook) = &*self.driver.hook.lock().expect("the hook does not panic") {
            hook();
        }
    }
}

impl Drop for KeeperTask {
    fn drop(&mut self) {
        let mut state = self.driver.state();
        if !state.keeper.is_current(self.number) {
            return;
        }
        state.keeper.end();
        if std::thread::panicking() {
            // A keeper panics if its runtime has no timers, for example.
            state.keeper.configured_runtime_failed = true;
            state.keeper.pause_starts(Moment::now());
        }
        let unrunnable = state.take_unrunnable_calls();
        let starting = state.keeper.starting;
        drop(state);
        drop(unrunnable);
        // During a start, only the task that starts the keeper has to react, by trying another runtime. If it were
        // woken here, it would spin.
        if !starting {
            self.driver.keeper_wanted.notify_waiters();
        }
    }
}

/// Renewals in flight that share one call of the backend.
struct RenewalBatch {
    driver: Arc<Driver>,
    leases: Vec<RenewingLease>,
    _in_flight: Arc<()>,
}

/// A lease, and the renewal that it has in flight.
struct RenewingLease {
    held: Arc<HeldLease>,
    id: RenewalId,
    ttl: Duration,
}

impl RenewalBatch {
    async fn renew(mut self) {
        // If this keeper was replaced in the meantime, send nothing: a release may have been sent since.
        self.leases.retain(|lease| lease.held.is_renewed_by(lease.id));
        if self.leases.is_empty() {
            return;
        }
        let answers = {
            let batch: Vec<_> = self.leases.iter().map(|lease| lease.held.renewal(lease.ttl)).collect();
            self.driver.backend.renew(&batch).await
        };
        self.driver.note_progress();
        self.end(answers);
    }

    /// Handles the answers, which are in the order of the leases. Missing answers are errors.
    fn end(&mut self, mut answers: Vec<Result<Renewal>>) {
        let driver = Arc::clone(&self.driver);
        let now = Moment::now();
        let _blocks_shutdown = InFlight::of(&driver);
        answers.resize_with(self.leases.len(), || Err(unanswered(&driver)));
        let mut ended = Vec::with_capacity(self.leases.len());
        while let Some((RenewingLease { held, id, .. }, answer)) = self.leases.pop().zip(answers.pop()) {
            // A log or a recorder of metrics may panic. That must not affect the other leases.
            drop(catch_unwind(AssertUnwindSafe(|| end_renewal(&driver, &held, id, &answer, now))));
            ended.push(held);
        }
        driver.reschedule_all(&ended, now);
    }
}

impl Drop for RenewalBatch {
    fn drop(&mut self) {
        if !self.leases.is_empty() {
            self.end(Vec::new());
        }
    }
}

fn unanswered(driver: &Driver) -> Error {
    let message = "the renewal ended without an answer; it is repeated";
    driver.error(ErrorKind::Backend, "renew", message).with_effect(Effect::Unknown)
}

fn end_renewal(driver: &Arc<Driver>, held: &Arc<HeldLease>, id: RenewalId, answer: &Result<Renewal>, now: Moment) {
    let ended = held.end_renewal(id, answer, now);
    if ended.cleanup == Cleanup::Release {
        driver.add_pending_release(PendingRelease::of_lease(held));
    }
    if ended.phase.loss().is_some() {
        driver.finish_if_lost(held);
    }
    let key = &held.grant.claim.key;
    match (answer, ended.margin) {
        (Ok(renewal), Some(margin)) => driver.report.renewed(key, margin, ended.ttl.min(renewal.ttl)),
        (Ok(_), None) => {}
        (Err(error), _) => driver.report.renewal_failed(key, error),
    }
}

/// Waits until the backend reports the loss of a grant.
async fn watch_loss_signal(driver: Arc<Driver>, held: Arc<HeldLease>) {
    let Some(signal) = held.grant.loss.clone() else { return };
    tokio::select! {
        biased;
        () = held.ended() => {}
        () = signal.fired() => driver.lose(&held, LossReason::NotHeld),
    }
}

async fn until(moment: Option<Moment>) {
    match moment {
        Some(moment) => sleep_until(moment).await,
        None => std::future::pending().await,
    }
}

/// Catches a panic of the backend, so that it does not end the renewal of other locks. The call's drop guard
/// reschedules the work.
async fn catch_panic(call: BoxFuture<()>) {
    if let Err(panic) = AssertUnwindSafe(call).catch_unwind().await {
        tracing::error!(
            panic = panic_message(&*panic),
            "the backend panicked in a call of the keeper; the call is repeated"
        );
    }
}
