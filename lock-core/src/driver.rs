//! The inside of `Locks`: the part of a lock that does not depend on its store.
//!
//! Elsewhere in Hasp, a *driver* is a program that wraps a foreign lock for the comparison. This module and its shared
//! state, [`Driver`], keep the name only because the module's path is a log target, by which programs filter.
//!
//! The files follow the life of a lock:
//!
//! 1. `acquire`: a task waits for its `turn` in the local `queue`, then asks the store, within its `timeouts`. For
//!    `fairness`, a busy client sometimes lets other clients go first.
//! 2. `held_lease`: the grant becomes a lease. `phase` and `lease_state` have its rules, and `schedule` its due time.
//! 3. `keeper`: one task renews all leases and ends them on time. `supervision` and its `supervisor` keep it running.
//! 4. `release`: the holder ends the lease. The keeper sends `pending` releases, for which no caller waits.
//! 5. `shutdown`: all leases end at once. Each lock is released when its `work` has stopped.
//!
//! The files around the keeper use each other in one direction:
//!
//! ```text
//! acquire, release, shutdown -> supervision -> keeper -> pending -> release_request
//!                                                     -> closing, keeper_state
//! ```
//!
//! This file has the state that all these files share. The state always contains everything that is held or still has
//! to be released, so that a shutdown finds it and a new keeper can take it over. Mutexes are locked in this order:
//! this state's, a lease's, the local queue's. None is held across an await.
//!
//! There are four kinds of unfinished work, and each is kept in its own way. A user's call is only counted, so that an
//! acquisition needs no further mutex or allocation. A renewal in flight is recorded in its lease. An *orphaned call*,
//! whose caller was cancelled, is a future that ends with its runtime. A pending release is plain data, so it outlives
//! any runtime.

mod acquire;
mod backoff;
mod call;
mod closing;
mod fairness;
mod held_lease;
mod keeper;
mod keeper_state;
pub(crate) mod lease_state;
#[cfg_attr(not(feature = "metrics"), path = "driver/no_metrics.rs")]
mod metrics;
mod nested;
mod pending;
pub(crate) mod phase;
mod queue;
mod release;
mod release_request;
mod report;
mod retries;
mod schedule;
mod shutdown;
pub(crate) mod supervision;
mod timeouts;
mod turn;
mod work;
mod worker;

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;

pub(crate) use self::acquire::{Acquisition, LockRequest};
pub(crate) use self::backoff::Backoff;
pub(crate) use self::call::panic_message;
use self::closing::Closing;
use self::fairness::Fairness;
pub(crate) use self::held_lease::HeldLease;
use self::keeper_state::KeeperState;
use self::lease_state::{Cleanup, PlannedEnd};
use self::pending::{OrphanFuture, OrphanedCall, PendingRelease, PendingReleases};
use self::phase::Phase;
use self::queue::LocalQueue;
pub(crate) use self::release::{release_lease, release_lease_after};
use self::report::Reporter;
pub(crate) use self::retries::Retries;
use self::schedule::Schedule;
pub(crate) use self::shutdown::Shutdown;
pub(crate) use self::supervision::Dependant;
use self::supervision::{KeeperStarter, Supervisor};
pub(crate) use self::work::{GuardState, Work};
pub(crate) use self::worker::Worker;
use crate::backend::{Backend, DoubtSignal, Expiry, Guarantees};
use crate::flag::Flag;
use crate::{Effect, Error, ErrorKind, LockKey, LossReason, Moment, Options, Result};

/// A keeper that is late by this time is replaced. A task that depends on the keeper checks it at this interval.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(1);

type BoxFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// What the handles, the guards and the keeper of one `Locks` share.
pub(crate) struct Driver {
    pub(crate) backend: Arc<dyn Backend>,
    pub(crate) options: Options,
    pub(crate) report: Arc<Reporter>,
    /// The backend's guarantees, from its first grant on. A backend that connects on first use knows them no earlier.
    guarantees: OnceLock<Guarantees>,
    /// Whether sessions keep the backend's entries, as far as is known. The keeper does not call `guarantees`, because
    /// the call may panic.
    has_sessions: AtomicBool,
    queue: Arc<LocalQueue>,
    fairness: Fairness,
    pub(crate) closing: Flag,
    /// The number of acquisitions and releases that callers wait for. A call is counted before it checks for a
    /// shutdown, so either the call sees the shutdown or the shutdown sees the call.
    calls: AtomicUsize,
    state: Mutex<DriverState>,
    /// Wakes the keeper.
    wake: Notify,
    /// Follows the doubt signals of the grants. It also wakes the keeper.
    doubt: DoubtSignal,
    /// Wakes the tasks that can start a keeper.
    keeper_wanted: Notify,
    /// Notifies `shutdown` whenever a call or a pending release ends.
    settled: Notify,
    /// Counts the steps of calls that are still running, so that `shutdown` does not give up while there is progress.
    progress: AtomicU64,
    next_id: AtomicU64,
    #[cfg(test)]
    pub(crate) hook: Mutex<Option<Box<dyn Fn() + Send>>>,
}

struct DriverState {
    schedule: Schedule,
    pending_releases: PendingReleases,
    /// Leases whose loss signals no keeper watches yet.
    unwatched_signals: Vec<Arc<HeldLease>>,
    /// The doubt signal of the last grant that had one. Usually all grants share it.
    last_doubt_signal: Option<DoubtSignal>,
    /// The last doubt that was passed on to the leases in the schedule.
    doubted_at: Option<Moment>,
    /// The lease of each running job, by key and job id. A lost lease is in no other list.
    jobs: BTreeMap<(LockKey, u64), Arc<HeldLease>>,
    closing: Option<Closing>,
    keeper: KeeperState,
    supervisor: Supervisor,
    /// Whether anything was scheduled since the keeper last ran.
    active: bool,
    handles_gone: bool,
}

impl Driver {
    pub(crate) fn new(backend: Arc<dyn Backend>, options: Options) -> Self {
        let report = Arc::new(Reporter::new(&backend, options.hashed_keys));
        Self {
            guarantees: OnceLock::new(),
            has_sessions: AtomicBool::new(backend.guarantees().expiry == Expiry::Session),
            backend,
            options,
            queue: Arc::default(),
            fairness: Fairness::default(),
            closing: Flag::default(),
            calls: AtomicUsize::new(0),
            state: Mutex::new(DriverState::new(&report)),
            report,
            wake: Notify::new(),
            doubt: DoubtSignal::new(),
            keeper_wanted: Notify::new(),
            settled: Notify::new(),
            progress: AtomicU64::new(0),
            next_id: AtomicU64::new(1),
            #[cfg(test)]
            hook: Mutex::default(),
        }
    }

    /// Starts to renew a granted lease, and to end it on time.
    fn track(self: &Arc<Self>, held: &Arc<HeldLease>, now: Moment) {
        let mut state = self.state();
        if let Some(signal) = &held.grant.doubt
            && !state.last_doubt_signal.as_ref().is_some_and(|last| last.is_same_as(signal))
        {
            self.doubt.follow(state.last_doubt_signal.insert(signal.clone()));
        }
        // The reply with the grant may be older than the doubt.
        state.doubted_at.into_iter().for_each(|at| held.doubt(at, now));
        if let Some(due) = state.schedule.insert(held, now) {
            self.wake_keeper_at(&mut state, due);
        }
        state.supervisor.listens |= held.grant.has_signal();
        if held.grant.loss.is_some() {
            state.unwatched_signals.push(Arc::clone(held));
            self.wake_keeper_at(&mut state, now);
        }
        let keeper_runs = state.keeper.runs();
        drop(state);
        if !keeper_runs {
            self.keeper_starter().ensure_keeper();
        }
        // A shutdown may have listed the leases just before this one was added.
        if self.closing.is_raised() {
            self.lose(held, LossReason::ShutDown);
        }
    }

    /// Updates the due time of a lease after its state has changed. A lease that has ended leaves the schedule.
    pub(crate) fn reschedule(&self, held: &Arc<HeldLease>) {
        self.reschedule_all(std::slice::from_ref(held), Moment::now());
    }

    /// Does the same for several leases, for a caller that has just read the clock.
    fn reschedule_all(&self, leases: &[Arc<HeldLease>], now: Moment) {
        let mut state = self.state();
        if let Some(due) = state.schedule.update(leases, now) {
            self.wake_keeper_at(&mut state, due);
        }
    }

    /// Hands the release of a dropped guard to the keeper. Neither blocks nor spawns.
    pub(crate) fn drop_guard(&self, held: &Arc<HeldLease>) {
        self.release_in_background(held, PlannedEnd::NONE);
    }

    /// Like `drop_guard`, after the last job has ended. If the holder had asked for a delayed release and was cancelled
    /// while it waited for the jobs, the delay still applies.
    pub(crate) fn drop_guard_after_jobs(&self, held: &Arc<HeldLease>) {
        let delay = held.work(|work| work.release_delay()).filter(|_| held.loss().is_none());
        let Some(delay) = delay else { return self.drop_guard(held) };
        match PlannedEnd::after(delay, self.granted_guarantees(), Moment::now()) {
            Some(end) => self.release_in_background(held, Some(end)),
            None => {
                held.keep_until(Moment::now().saturating_add(delay));
                self.reschedule(held);
            }
        }
    }

    fn release_in_background(&self, held: &Arc<HeldLease>, planned_end: Option<PlannedEnd>) {
        let _blocks_shutdown = InFlight::of(self);
        if !matches!(self.end_hold(held, planned_end), Phase::Releasing(_)) {
            self.add_pending_release(PendingRelease::of_lease(held));
        }
    }

    /// Keeps a lock for a closure of `spawn_blocking`. Returns the id of that job.
    pub(crate) fn add_job(&self, held: &Arc<HeldLease>) -> u64 {
        let id = self.new_id();
        held.work(|work| work.add_job(id));
        self.state().jobs.insert((held.grant.claim.key.clone(), id), Arc::clone(held));
        id
    }

    /// The leases of `key` under which a job runs, whether they are held or not.
    pub(crate) fn leases_with_jobs(&self, key: &LockKey) -> Vec<Arc<HeldLease>> {
        self.state().jobs.range((key.clone(), 0)..=(key.clone(), u64::MAX)).map(|(_, held)| Arc::clone(held)).collect()
    }

    /// Ends a job. If the lock was kept only for this job, schedules its release.
    pub(crate) fn end_job(&self, held: &Arc<HeldLease>, id: u64) {
        let _blocks_shutdown = InFlight::of(self);
        self.state().jobs.remove(&(held.grant.claim.key.clone(), id));
        let guard = held.work(|work| work.end_job(id, std::thread::panicking()));
        held.changed.notify_waiters();
        match guard {
            Some(GuardState::Dropped) => self.drop_guard_after_jobs(held),
            Some(GuardState::Kept | GuardState::Releasing) => _ = self.finish_if_lost(held),
            None => {}
        }
    }

    /// Ends a lease because its holder releases it. No renewal follows. With a planned end, the lock stays held in the
    /// store until then. Returns the phase before.
    fn end_hold(&self, held: &Arc<HeldLease>, planned_end: Option<PlannedEnd>) -> Phase {
        let now = Moment::now();
        let before = held.mark_released(planned_end, now);
        self.reschedule_all(std::slice::from_ref(held), now);
        before
    }

    /// Ends a lease at once, and schedules its release if one is needed.
    fn lose(&self, held: &Arc<HeldLease>, reason: LossReason) {
        held.lose(reason);
        if !self.finish_if_lost(held) {
            self.reschedule(held);
        }
    }

    /// If the lease is lost, stops renewing it, lets the next task contend, and schedules a release if the entry in the
    /// store would outlive the lease. Returns false if it is held, or kept for work that has yet to stop.
    fn finish_if_lost(&self, held: &Arc<HeldLease>) -> bool {
        let _blocks_shutdown = InFlight::of(self);
        let Some(cleanup) = held.take_loss(self.has_sessions(), self.options.grace) else { return false };
        if cleanup == Cleanup::Release {
            self.add_pending_release(PendingRelease::of_lease(held));
        }
        self.reschedule(held);
        true
    }

    fn add_pending_release(&self, pending: PendingRelease) {
        let mut state = self.state();
        let due = pending.due;
        state.pending_releases.insert(self.new_id(), pending);
        self.wake_keeper_at(&mut state, due);
    }

    fn hurry_pending_releases(&self) {
        let mut state = self.state();
        state.pending_releases.hurry();
        if let Some(due) = state.pending_releases.next_due() {
            self.wake_keeper_at(&mut state, due);
        }
    }

    /// Takes over a call whose caller is gone.
    fn take_over_call(&self, orphaned: OrphanedCall) {
        let mut state = self.state();
        state.pending_releases.insert_orphaned(self.new_id(), orphaned);
        let unrunnable = state.take_unrunnable_calls();
        self.wake_keeper_at(&mut state, Moment::now());
        drop(state);
        drop(unrunnable);
    }

    /// Makes the keeper run at `at`. Wakes it only if that is earlier than its plan. Without a keeper, it wakes the
    /// waiting tasks, so that one of them starts a keeper.
    fn wake_keeper_at(&self, state: &mut DriverState, at: Moment) {
        state.active = true;
        if !state.keeper.runs() {
            state.supervisor.expect_keeper(at);
            self.keeper_wanted.notify_waiters();
        } else if state.keeper.planned.is_none_or(|planned| at < planned) {
            state.plan_keeper(Some(at));
            self.wake.notify_one();
        }
    }

    /// Makes the keeper due now. A stalled keeper then counts as late, and is replaced.
    fn wake_keeper_now(&self) {
        self.wake_keeper_at(&mut self.state(), Moment::now());
    }

    pub(crate) fn keeper_starter(self: &Arc<Self>) -> KeeperStarter<'_> {
        KeeperStarter { driver: self }
    }

    /// Refuses new work after `shutdown` has started.
    pub(crate) fn check_open(&self, operation: &'static str) -> Result<()> {
        if self.closing.is_raised() {
            return Err(self.closed_error(operation));
        }
        Ok(())
    }

    fn closed_error(&self, operation: &'static str) -> Error {
        self.error(ErrorKind::ShutDown, operation, "this `Locks` is shut down; create a new one")
    }

    /// Records progress for a waiting shutdown: the store has answered, or a new keeper has started.
    fn note_progress(&self) {
        self.progress.fetch_add(1, Ordering::Relaxed);
        if self.closing.is_raised() {
            self.settled.notify_waiters();
        }
    }

    pub(crate) fn error(&self, kind: ErrorKind, operation: &'static str, message: impl Into<String>) -> Error {
        Error::new(kind, Effect::None, self.backend.name(), operation, message)
    }

    /// Returns the guarantees of the backend. They can change until the first grant, and are cached from then on.
    pub(crate) fn guarantees(&self) -> Guarantees {
        self.guarantees.get().copied().unwrap_or_else(|| self.ask_for_guarantees())
    }

    /// How long the backend now waits for one request.
    pub(crate) fn request_limit(&self) -> Duration {
        self.backend.grown_request_limit().unwrap_or_else(|| self.guarantees().request_limit)
    }

    /// Returns the guarantees after a grant.
    fn granted_guarantees(&self) -> &Guarantees {
        self.guarantees.get_or_init(|| self.ask_for_guarantees())
    }

    fn ask_for_guarantees(&self) -> Guarantees {
        let guarantees = self.backend.guarantees();
        self.has_sessions.store(guarantees.expiry == Expiry::Session, Ordering::Relaxed);
        guarantees
    }

    fn has_sessions(&self) -> bool {
        let known = self.guarantees.get().map(|guarantees| guarantees.expiry == Expiry::Session);
        known.unwrap_or_else(|| self.has_sessions.load(Ordering::Relaxed))
    }

    fn new_id(&self) -> u64 {
        self.next_id.fetch_add(1, Ordering::Relaxed)
    }

    fn state(&self) -> MutexGuard<'_, DriverState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether nothing is held, being acquired or still to be released.
    #[cfg(test)]
    pub(crate) fn is_idle(&self) -> bool {
        let state = self.state();
        state.schedule.len() == 0
            && state.pending_releases.is_empty()
            && self.calls.load(Ordering::SeqCst) == 0
            && self.queue.is_empty()
    }

    /// Whether a release waits for the keeper to take it.
    #[cfg(test)]
    pub(crate) fn has_queued_releases(&self) -> bool {
        self.state().pending_releases.next_due().is_some()
    }

    #[cfg(test)]
    pub(crate) fn contests(&self) -> usize {
        self.fairness.len()
    }

    #[cfg(test)]
    pub(crate) fn keepers_started(&self) -> u64 {
        self.state().keeper.started
    }
}

/// Prints only names and counts, because there may be thousands of leases.
impl fmt::Debug for Driver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (held, to_release) = {
            let state = self.state();
            (state.schedule.len(), state.pending_releases.len())
        };
        f.debug_struct("Locks")
            .field("backend", &self.backend.name())
            .field("held", &held)
            .field("to_release", &to_release)
            .field("closing", &self.closing.is_raised())
            .finish()
    }
}

impl DriverState {
    fn new(report: &Arc<Reporter>) -> Self {
        Self {
            schedule: Schedule::default(),
            pending_releases: PendingReleases::new(report),
            unwatched_signals: Vec::new(),
            last_doubt_signal: None,
            doubted_at: None,
            jobs: BTreeMap::new(),
            closing: None,
            keeper: KeeperState::default(),
            supervisor: Supervisor::default(),
            active: false,
            handles_gone: false,
        }
    }

    /// When the keeper has to run next, or when a new one is needed.
    fn keeper_due(&self) -> Option<Moment> {
        if self.keeper.runs() {
            return self.keeper.planned;
        }
        self.schedule.next_due().into_iter().chain(self.pending_releases.next_due()).min()
    }

    /// Records when the keeper has to run next.
    fn plan_keeper(&mut self, at: Option<Moment>) {
        self.keeper.planned = at;
        if let Some(at) = at {
            self.supervisor.expect_keeper(at);
        }
    }

    /// Takes the calls that can never run, because there is no keeper and no handle that could start one. They keep
    /// this state alive, and this state keeps them, so they must be dropped.
    fn take_unrunnable_calls(&mut self) -> VecDeque<(u64, OrphanFuture)> {
        if self.handles_gone && !self.keeper.runs() {
            std::mem::take(&mut self.pending_releases.orphaned_calls)
        } else {
            VecDeque::new()
        }
    }
}

/// Keeps the keeper alive. The handles and the guards of one `Locks` share it.
pub(crate) struct KeeperRef {
    pub(crate) driver: Arc<Driver>,
}

impl Drop for KeeperRef {
    /// The last handle or guard is gone: the keeper ends once no release is pending.
    fn drop(&mut self) {
        let mut state = self.driver.state();
        state.handles_gone = true;
        let unrunnable = state.take_unrunnable_calls();
        drop(state);
        drop(unrunnable);
        self.driver.wake.notify_one();
    }
}

/// Counts a call until it is dropped, so that a shutdown waits for it: an acquisition, a release, or the step from the
/// end of a lease to its pending release.
#[derive(Debug)]
struct InFlight<'a> {
    driver: &'a Driver,
}

impl<'a> InFlight<'a> {
    /// Counts a call.
    fn of(driver: &'a Driver) -> Self {
        driver.calls.fetch_add(1, Ordering::SeqCst);
        Self { driver }
    }

    /// Counts a call, or refuses it after `shutdown` has started.
    fn begin(driver: &'a Driver, operation: &'static str) -> Result<Self> {
        let in_flight = Self::of(driver);
        driver.check_open(operation)?;
        Ok(in_flight)
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.driver.calls.fetch_sub(1, Ordering::SeqCst);
        if self.driver.closing.is_raised() {
            self.driver.settled.notify_waiters();
        }
    }
}
