//! The work that runs under a lease. The lock is not released before it has stopped.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Worker;

#[derive(Debug)]
pub(crate) struct Work {
    /// The task or thread that runs the body of `run`. Without a body, the one that has acquired the lock.
    holder: Worker,
    has_body: bool,
    guard: GuardState,
    /// Whether the holder was warned that it waits for itself.
    is_warned: bool,
    /// In a box, because most leases have none.
    jobs: Option<Box<Jobs>>,
}

/// The closures of `spawn_blocking`.
#[derive(Debug, Default)]
struct Jobs {
    /// The id of each job, and its worker once the job has started.
    running: BTreeMap<u64, Option<Worker>>,
    /// The delay of the release that waits for them.
    release_delay: Duration,
    has_panicked: bool,
}

/// What the holder has done with its guard while jobs were running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GuardState {
    Kept,
    /// The holder waits for the jobs, and then releases the lock.
    Releasing,
    /// The last job releases the lock.
    Dropped,
}

impl Work {
    pub(crate) fn new(holder: Worker) -> Self {
        Self { holder, has_body: false, guard: GuardState::Kept, is_warned: false, jobs: None }
    }

    pub(crate) fn is_running(&self) -> bool {
        self.has_body || self.has_jobs()
    }

    pub(crate) fn has_jobs(&self) -> bool {
        self.jobs.as_ref().is_some_and(|jobs| !jobs.running.is_empty())
    }

    /// Whether a job still runs, or has panicked.
    pub(crate) fn has_unfinished_jobs(&self) -> bool {
        self.jobs.as_ref().is_some_and(|jobs| jobs.has_panicked || !jobs.running.is_empty())
    }

    /// The worker of the body and of each job; `None` for a job that waits for a thread.
    pub(crate) fn workers(&self) -> impl Iterator<Item = Option<Worker>> {
        let jobs = self.jobs.iter().flat_map(|jobs| jobs.running.values().copied());
        self.has_body.then_some(Some(self.holder)).into_iter().chain(jobs)
    }

    pub(crate) fn begin_body(&mut self, worker: Worker) {
        (self.holder, self.has_body) = (worker, true);
    }

    pub(crate) fn end_body(&mut self) {
        self.has_body = false;
    }

    /// Adds a job that still waits for a thread.
    pub(crate) fn add_job(&mut self, id: u64) {
        self.jobs.get_or_insert_default().running.insert(id, None);
    }

    /// Records that a job has started on `worker`.
    pub(crate) fn begin_job(&mut self, id: u64, worker: Worker) {
        self.jobs.get_or_insert_default().running.insert(id, Some(worker));
    }

    /// Removes a job. If it was the last one, returns the state of the guard.
    pub(crate) fn end_job(&mut self, id: u64, has_panicked: bool) -> Option<GuardState> {
        let jobs = self.jobs.as_mut()?;
        jobs.running.remove(&id);
        jobs.has_panicked |= has_panicked;
        (!self.has_jobs()).then_some(self.guard)
    }

    /// Records that the holder gives up its guard, if jobs are running. Returns whether they are.
    pub(crate) fn leave_to_jobs(&mut self, guard: GuardState) -> bool {
        if self.has_jobs() {
            (self.guard, self.has_body) = (guard, false);
        }
        self.has_jobs()
    }

    pub(crate) fn set_release_delay(&mut self, delay: Duration) {
        self.jobs.get_or_insert_default().release_delay = delay;
    }

    pub(crate) fn release_delay(&self) -> Option<Duration> {
        self.jobs.as_ref().map(|jobs| jobs.release_delay).filter(|delay| !delay.is_zero())
    }

    /// Whether `worker` is the holder, and still has its guard.
    pub(crate) fn belongs_to(&self, worker: Worker) -> bool {
        self.holder == worker && self.guard == GuardState::Kept
    }

    /// Returns true only the first time, so that a holder that waits for itself gets one warning.
    pub(crate) fn take_warning(&mut self) -> bool {
        !std::mem::replace(&mut self.is_warned, true)
    }
}
