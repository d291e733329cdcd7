//! A held lease as its holder sees it: how long the holder may act, and which requests are in flight. No I/O.

use std::num::NonZeroU32;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::Notify;

use super::fairness::Demand;
use super::lease_state::{Cleanup, Early, EndedRenewal, Extended, LeaseState, PlannedEnd, RenewalId};
use super::metrics::GaugeGuard;
use super::phase::{Event, Phase};
use super::queue::{LocalQueue, QueueEntry};
use super::report::Reporter;
use super::work::Work;
use super::{Dependant, Driver, GuardState, Worker};
use crate::backend::{Grant, LossSignal, Renew, Renewal};
use crate::{Effect, Error, LossReason, Moment, Release, Result};

/// A grant and the state of its lease.
#[derive(Debug)]
pub(crate) struct HeldLease {
    pub(crate) id: u64,
    pub(crate) grant: Grant,
    pub(super) demand: Demand,
    /// When the holder got the lock. `grant.sent_at` may be seconds earlier.
    pub(super) granted_at: Moment,
    /// Whether a copy of an acquiring request may still be applied.
    pub(super) uncertain: bool,
    /// Whether the entry in the queue had a turn.
    had_turn: bool,
    state: Mutex<HeldState>,
    pub(crate) changed: Notify,
    /// Weak, because a `Watch` must not keep the backend.
    pub(crate) report: Weak<Reporter>,
}

/// The mutable part of a lease.
#[derive(Debug)]
struct HeldState {
    lease: LeaseState,
    /// The local queue, until the lease leaves it and so lets the next task contend.
    queue: Option<Arc<LocalQueue>>,
    /// Counts the lock as held in the metrics, until the lease ends.
    counted: Option<GaugeGuard>,
    /// The holder's runtime, while it may have to receive a signal of the backend.
    listener: Option<Dependant>,
    /// When the lease has ended.
    ended_at: Option<Moment>,
    /// The lease's bucket in the schedule.
    bucket: Option<NonZeroU32>,
    /// How many releases may have reached the store.
    releases: u8,
}

/// Where a lease is in the schedule, and when the keeper has to handle it next.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Tracked {
    pub(super) bucket: NonZeroU32,
    /// `None` if the lease has ended.
    pub(super) due: Option<Moment>,
}

impl HeldLease {
    /// Creates the lease of `grant`, which takes over the `entry` in the local queue.
    pub(crate) fn new(
        driver: &Arc<Driver>,
        grant: Grant,
        demand: Demand,
        granted_at: Moment,
        entry: QueueEntry,
        uncertain: bool,
    ) -> Arc<Self> {
        let state = HeldState {
            lease: LeaseState::new(&grant, driver.options.max_hold, granted_at),
            queue: Some(Arc::clone(&entry.queue)),
            counted: Some(driver.report.held()),
            listener: grant.has_signal().then(|| Dependant::current(driver)).flatten(),
            ended_at: None,
            bucket: None,
            releases: 0,
        };
        let id = driver.new_id();
        let had_turn = entry.has_turn();
        let report = Arc::downgrade(&driver.report);
        let state = Mutex::new(state);
        let changed = Notify::new();
        let held = Arc::new(Self { id, grant, demand, granted_at, uncertain, had_turn, state, changed, report });
        entry.hold(&held);
        held
    }

    pub(crate) fn deadline(&self) -> Moment {
        self.state().lease.deadline()
    }

    /// The phase at this moment. As for [`loss`](Self::loss), a passed deadline or a fired signal counts at once.
    pub(crate) fn phase(&self) -> Phase {
        self.with(|state, _| state.lease.phase())
    }

    /// Returns why the lease is no longer held, if it has ended. Once the deadline has passed or the backend has fired
    /// its signal, the lease is lost, whatever a later reply says.
    pub(crate) fn loss(&self) -> Option<LossReason> {
        self.with(|state, _| state.lease.phase().loss())
    }

    /// Like [`loss`](Self::loss), as the work sees it: a lock counts as released while it waits for its jobs to stop.
    pub(crate) fn loss_for_work(&self) -> Option<LossReason> {
        self.with(|state, _| state.lease.loss_for_work)
    }

    /// When to check again for the loss.
    pub(crate) fn next_check(&self) -> Moment {
        self.state().lease.next_check(Moment::now())
    }

    /// Ends the lease at once, for `reason`, unless it has already ended.
    pub(crate) fn lose(&self, reason: LossReason) {
        self.with(|state, _| state.lease.apply(Event::Lose(reason)));
    }

    /// See [`LeaseState::release`].
    pub(crate) fn mark_released(&self, end: Option<PlannedEnd>, now: Moment) -> Phase {
        self.at(now, |state| state.lease.release(end))
    }

    /// Records that the caller starts a body, unless the lease has ended.
    pub(crate) fn begin_work(&self) {
        let worker = Worker::current();
        let lease = &mut self.state().lease;
        if lease.phase() == Phase::Held {
            lease.work.begin_body(worker);
        }
    }

    /// Whether a matching worker runs a body or a job under this lease. False once the lease is over.
    pub(crate) fn has_work(&self, matches: impl Fn(Option<Worker>) -> bool) -> bool {
        let lease = &self.state().lease;
        !lease.phase().is_over() && lease.work.workers().any(matches)
    }

    /// Reads or changes the record of the work. Wakes no task.
    pub(crate) fn work<T>(&self, access: impl FnOnce(&mut Work) -> T) -> T {
        access(&mut self.state().lease.work)
    }

    /// Asks the jobs to stop, because the holder gives up its guard. Returns false if there are none.
    pub(crate) fn stop_jobs(&self, guard: GuardState) -> bool {
        let has_jobs = self.with(|state, _| {
            if state.lease.work.has_jobs() {
                state.lease.apply(Event::LeaveToJobs);
            }
            state.lease.work.leave_to_jobs(guard)
        });
        self.changed.notify_waiters();
        has_jobs
    }

    /// Whether `worker` holds this lease, and has done so since `since`.
    pub(super) fn is_held_by(&self, worker: Worker, since: Moment) -> bool {
        self.granted_at <= since
            && self.with(|state, _| state.lease.phase().loss().is_none() && state.lease.work.belongs_to(worker))
    }

    /// Why the last renewal failed, if it did.
    pub(crate) fn renewal_error(&self) -> Option<Error> {
        self.state().lease.last_error().cloned()
    }

    /// Until when the lock stays held in the store although its holder has released it.
    pub(crate) fn planned_end(&self) -> Option<PlannedEnd> {
        self.state().lease.planned_end()
    }

    /// Renews the lease from now on, until it is released.
    pub(crate) fn keep_until_released(&self) {
        self.with(|state, _| state.lease.keep(None));
    }

    /// Renews the lease from now on, and ends it at `end`.
    pub(crate) fn keep_until(&self, end: Moment) {
        self.with(|state, _| state.lease.keep(Some(end)));
    }

    /// Lets `max_hold` count from now, unless the lease has ended.
    pub(crate) fn restart_max_hold(&self, max_hold: Duration) {
        self.with(|state, now| state.lease.move_end(now.checked_add(max_hold)));
    }

    /// What is left of the lease, regardless of `max_hold`.
    pub(crate) fn margin(&self) -> Duration {
        self.state().lease.margin(Moment::now())
    }

    pub(crate) fn is_renewing(&self) -> bool {
        self.state().lease.is_renewing()
    }

    /// Whether this renewal is the one in flight, and has not been forgotten.
    pub(crate) fn is_renewed_by(&self, id: RenewalId) -> bool {
        self.state().lease.is_renewed_by(id)
    }

    /// Waits until no renewal is in flight, so that no renewal reaches the store after the next request.
    pub(crate) async fn renewal_ended(&self) {
        self.wait_until(|lease| !lease.is_renewing()).await;
    }

    /// Waits until the lease has ended for any reason.
    pub(crate) async fn ended(&self) {
        self.wait_until(|lease| lease.phase().loss().is_some()).await;
    }

    /// Waits until [`has_work`](Self::has_work) is false.
    pub(crate) async fn work_ended(&self, matches: impl Fn(Option<Worker>) -> bool + Send + Sync) {
        self.wait_until(|lease| lease.phase().is_over() || !lease.work.workers().any(&matches)).await;
    }

    /// Waits until no job runs, even if the lease is over.
    pub(crate) async fn jobs_ended(&self) {
        self.wait_until(|lease| !lease.work.has_jobs()).await;
    }

    async fn wait_until(&self, condition: impl Fn(&LeaseState) -> bool + Send) {
        loop {
            let mut changed = pin!(self.changed.notified());
            changed.as_mut().enable();
            if condition(&self.state().lease) {
                return;
            }
            changed.await;
        }
    }

    /// Lets the next task of this process contend.
    pub(crate) fn leave_queue(&self) {
        let queue = self.state().queue.take();
        if let Some(queue) = queue {
            queue.leave(self, self.had_turn);
        }
    }

    /// Counts a release that is about to be sent.
    pub(crate) fn begin_release(&self) {
        let mut state = self.state();
        state.releases = state.releases.saturating_add(1);
    }

    /// Reports a loss if this release finds the lock gone, and no earlier release can have freed it.
    pub(crate) fn end_release(&self, answer: &Result<Release>) {
        match answer {
            Ok(Release::NotHeld) if self.state().releases == 1 => self.note_missing(),
            Err(error) if error.effect() == Effect::None => self.state().releases -= 1,
            _ => {}
        }
    }

    /// Reports a loss because the store no longer has the lock. Does nothing if the holder already knows of a loss, or
    /// if the deadline or the planned end has passed, because then the entry may simply have expired.
    pub(crate) fn note_missing(&self) {
        let is_unreported = matches!(self.loss(), Some(LossReason::Released | LossReason::ShutDown));
        let end = self.planned_end().map_or(Moment::NEVER, |end| end.at).min(self.deadline());
        if is_unreported
            && Moment::now() < end
            && let Some(report) = self.report.upgrade()
        {
            report.lost(&self.grant, LossReason::NotHeld, self.held_for(), None);
        }
    }

    /// Reports the store's answer to a release.
    pub(crate) fn note_answer(&self, answer: Release) {
        let held_for = self.held_for();
        if let Some(report) = self.report.upgrade() {
            report.released(&self.grant.claim.key, answer, held_for);
        }
    }

    /// The longest ttl that was sent to the store.
    pub(crate) fn longest_ttl(&self) -> Duration {
        self.state().lease.longest
    }

    /// Shortens the lease without a request if `ttl` from now is before the current deadline. Otherwise it requests an
    /// extension from the keeper.
    pub(crate) fn extend(&self, ttl: Duration) -> Result<Extended, LossReason> {
        self.with(|state, now| match state.lease.phase().loss() {
            Some(reason) => Err(reason),
            None => Ok(state.lease.extend(ttl, now)),
        })
    }

    /// If the lease is lost and no longer kept for its work, lets the next task contend.
    pub(crate) fn take_loss(&self, has_sessions: bool, grace: Duration) -> Option<Cleanup> {
        self.with(|state, now| state.lease.take_loss(has_sessions, grace, now)).inspect(|_| self.leave_queue())
    }

    /// Starts a renewal if one is due by `now`, or may be sent `early`. Returns its ttl. A lease has at most one
    /// renewal in flight, and an extension is a renewal too.
    pub(crate) fn begin_renewal(&self, now: Moment, early: Early) -> Option<(RenewalId, Duration)> {
        self.at(now, |state| state.lease.begin_renewal(now, early))
    }

    /// See [`LeaseState::doubt`].
    pub(super) fn doubt(&self, at: Moment, now: Moment) {
        self.state().lease.doubt(at, now);
    }

    /// What the backend gets for a renewal with this ttl.
    pub(crate) fn renewal(&self, ttl: Duration) -> Renew<'_> {
        Renew { deadline: Some(self.state().lease.kept_until()), ..Renew::new(&self.grant, ttl) }
    }

    /// Handles the answer to a renewal.
    pub(crate) fn end_renewal(&self, id: RenewalId, answer: &Result<Renewal>, now: Moment) -> EndedRenewal {
        let mut ended = self.at(now, |state| state.lease.end_renewal(id, answer, now));
        for caller in ended.callers.drain(..) {
            let _caller_may_be_gone = caller.send(answer.clone().map(drop));
        }
        ended
    }

    /// Forgets a renewal in flight after its keeper was replaced. If its answer still arrives, it counts.
    pub(crate) fn forget_renewal(&self) {
        self.with(|state, now| state.lease.forget_renewal(now));
    }

    /// Returns when the keeper has to handle this new lease; `None` if it has already ended. If there are many leases,
    /// the first renewal moves to a random earlier moment, which spreads the load.
    pub(super) fn begin_tracking(&self, now: Moment, is_one_of_many: bool) -> Option<Moment> {
        let mut state = self.state();
        if is_one_of_many {
            state.lease.spread(now);
            state.lease.round_renewal(now);
        }
        state.lease.next_due(now)
    }

    /// Records the lease's bucket in the schedule.
    pub(super) fn track_in(&self, bucket: Option<NonZeroU32>) {
        self.state().bucket = bucket;
    }

    /// Returns `None` if the lease is not in the schedule.
    pub(super) fn tracked(&self, now: Moment) -> Option<Tracked> {
        let state = self.state();
        Some(Tracked { bucket: state.bucket?, due: state.lease.next_due(now) })
    }

    /// Applies a loss that is due by now, and then `change`. After unlocking the mutex, it wakes the waiting tasks and
    /// reports the end of the lease. Every change that can end a lease goes through this method or `at`.
    fn with<T>(&self, change: impl FnOnce(&mut HeldState, Moment) -> T) -> T {
        let now = Moment::now();
        self.at(now, |state| change(state, now))
    }

    /// Does the same at `now`, for a caller that has just read the clock.
    fn at<T>(&self, now: Moment, change: impl FnOnce(&mut HeldState) -> T) -> T {
        let signalled = self.grant.loss.as_ref().is_some_and(LossSignal::is_fired);
        let mut state = self.state();
        let phase = state.lease.phase();
        let deadline = state.lease.deadline();
        let was_renewing = state.lease.is_renewing();
        if signalled {
            state.lease.apply(Event::Lose(LossReason::NotHeld));
        } else {
            state.lease.expire(now);
        }
        let answer = change(&mut state);
        let lease = &state.lease;
        let changed = lease.phase() != phase || lease.deadline() < deadline || (was_renewing && !lease.is_renewing());
        let end = lease.hold_end().filter(|_| phase.loss().is_none()).map(|end| (end, lease.last_error().cloned()));
        if end.is_some() {
            (state.ended_at, state.counted, state.listener) = (Some(now), None, None);
        }
        drop(state);
        if changed {
            self.changed.notify_waiters();
        }
        if let Some((end, last_error)) = end
            && let Some(report) = self.report.upgrade()
        {
            report.hold_ended(&self.grant, end, now.saturating_duration_since(self.granted_at), last_error.as_ref());
        }
        answer
    }

    /// How long the holder had the lock; zero if it still has it.
    fn held_for(&self) -> Duration {
        self.state().ended_at.map_or(Duration::ZERO, |end| end.saturating_duration_since(self.granted_at))
    }

    fn state(&self) -> MutexGuard<'_, HeldState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for HeldLease {
    fn drop(&mut self) {
        self.leave_queue();
    }
}
