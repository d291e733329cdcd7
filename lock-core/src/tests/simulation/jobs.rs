//! The blocking work of one actor. Like a thread, a job goes on while a runtime stalls or ends.

use std::sync::{Arc, Mutex};

use lock_testkit::simulation::Nanos;
use tokio::sync::{Notify, oneshot};

use super::hold_log::{Attempt, Work};
use crate::LockGuard;

#[derive(Default)]
pub(super) struct Jobs {
    running: Mutex<Vec<Job>>,
    pub(super) started: Notify,
}

pub(super) struct Job {
    /// By the actor's clock.
    pub(super) ends_at: Nanos,
    /// The attempt at a run that this job belongs to.
    pub(super) attempt: Option<Arc<Attempt>>,
    pub(super) _work: Work,
    pub(super) guards: Vec<LockGuard>,
    /// Its drop wakes the holder, if that waits.
    pub(super) _returned: oneshot::Sender<()>,
}

impl Jobs {
    pub(super) fn start(&self, job: Job) {
        job.attempt.iter().for_each(|attempt| attempt.add_part());
        self.running.lock().unwrap().push(job);
        self.started.notify_one();
    }

    /// `None` if no job runs.
    pub(super) fn next_end(&self) -> Option<Nanos> {
        self.running.lock().unwrap().iter().map(|job| job.ends_at).min()
    }

    /// A job that was asked to stop has not finished its part.
    pub(super) fn end_due(&self, now: Nanos) {
        for job in self.running.lock().unwrap().extract_if(.., |job| job.ends_at <= now) {
            if job.guards.iter().all(LockGuard::is_held) {
                job.attempt.iter().for_each(|attempt| attempt.finish_part());
            }
        }
    }
}
