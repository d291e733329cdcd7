//! Which keeper runs, and whether it is on time. The keeper and the tasks that depend on it share this state.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::STALL_TIMEOUT;
use super::backoff::Backoff;
use crate::Moment;
use crate::backend::MovableTask;

pub(super) struct KeeperState {
    /// The number of the running keeper, if there is one.
    running: Option<u64>,
    /// Its task, once it is spawned.
    pub(super) task: Option<Arc<MovableTask>>,
    /// How many keepers have been started.
    pub(super) started: u64,
    /// Whether the last start is still in progress.
    pub(super) starting: bool,
    /// When the keeper runs next, by its own plan or because it was woken.
    pub(super) planned: Option<Moment>,
    /// Whether the keeper had a renewal in flight when it made that plan.
    pub(super) is_renewing: bool,
    /// Since when the keeper is late. This is an `Instant`, which ignores a suspend: after one, every keeper would
    /// otherwise look stalled.
    late_since: Option<Instant>,
    /// After a failed start, no keeper is started before this moment.
    pub(super) no_start_before: Option<Moment>,
    pause: Backoff,
    /// How often the running keeper has looked for work.
    checks: u64,
    /// Whether the runtime of `Options::keeper_on` has failed.
    pub(super) configured_runtime_failed: bool,
}

impl Default for KeeperState {
    fn default() -> Self {
        Self {
            running: None,
            task: None,
            started: 0,
            starting: false,
            planned: None,
            is_renewing: false,
            late_since: None,
            no_start_before: None,
            pause: Backoff::of_outage(),
            checks: 0,
            configured_runtime_failed: false,
        }
    }
}

impl KeeperState {
    pub(super) fn runs(&self) -> bool {
        self.running.is_some()
    }

    /// Whether this keeper is the running one, and has not been replaced.
    pub(super) fn is_current(&self, number: u64) -> bool {
        self.running == Some(number)
    }

    /// Records that the keeper looks for work.
    pub(super) fn note_check(&mut self) {
        (self.planned, self.late_since) = (None, None);
        self.checks += 1;
        if self.checks == 2 {
            // The keeper has slept and was woken again, so its runtime works.
            self.pause = Backoff::of_outage();
        }
    }

    /// Records that the keeper has ended.
    pub(super) fn end(&mut self) {
        (self.running, self.task, self.planned, self.late_since) = (None, None, None, None);
        self.is_renewing = false;
    }

    pub(super) fn begin(&mut self) -> u64 {
        self.started += 1;
        self.starting = true;
        self.running = Some(self.started);
        (self.late_since, self.checks) = (None, 0);
        self.started
    }

    pub(super) fn pause_starts(&mut self, now: Moment) -> Moment {
        let until = now.saturating_add(self.pause.pause());
        self.no_start_before = Some(until);
        until
    }

    /// Checks whether the running keeper is on time.
    pub(super) fn check_health(&mut self, now: Moment) -> Health {
        /// A timer may fire one tick late.
        const TOLERANCE: Duration = Duration::from_millis(10);

        match (self.planned, self.late_since) {
            (_, Some(since)) if since.elapsed() >= STALL_TIMEOUT => Health::Stalled,
            (_, Some(since)) => Health::Late(since + STALL_TIMEOUT),
            (Some(planned), None) if planned.saturating_add(TOLERANCE) < now => {
                let since = Instant::now();
                self.late_since = Some(since);
                Health::Late(since + STALL_TIMEOUT)
            }
            _ => Health::OnTime,
        }
    }
}

pub(super) enum Health {
    OnTime,
    /// It is late, and has to be checked again at this instant.
    Late(Instant),
    Stalled,
}
