use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use lock_testkit::simulation::{MILLI, Nanos, nanos};

use crate::{LockGuard, LockKey, Moment, Result, Watch};

/// Records the holds, runs and notes of an actor's users, by the actor's clock.
#[derive(Debug)]
pub(super) struct HoldLog {
    origin: Moment,
    traced: bool,
    entries: Mutex<LogEntries>,
}

#[derive(Debug, Default)]
pub(super) struct LogEntries {
    /// Start and end of each hold. A hold that is still running has no end.
    pub(super) holds: Vec<(Nanos, Option<Nanos>)>,
    pub(super) notes: Vec<(Nanos, String)>,
    /// Until when a grant is needed, by its token.
    pub(super) ends: BTreeMap<u64, Nanos>,
    pub(super) shut_down_at: Option<Nanos>,
    /// When the shutdown has returned, and what.
    pub(super) shutdown_result: Option<(Nanos, Result<()>)>,
    attempts: Vec<Arc<Attempt>>,
}

impl HoldLog {
    pub(super) fn new(traced: bool) -> Self {
        Self { origin: Moment::now(), traced, entries: Mutex::default() }
    }

    fn reading(&self, moment: Moment) -> Nanos {
        nanos(moment.saturating_duration_since(self.origin))
    }

    pub(super) fn now(&self) -> Nanos {
        self.reading(Moment::now())
    }

    pub(super) fn is_shut_down(&self) -> bool {
        self.entries().shut_down_at.is_some()
    }

    pub(super) fn note(&self, note: impl FnOnce() -> String) {
        if self.traced {
            let now = self.now();
            self.entries().notes.push((now, note()));
        }
    }

    pub(super) fn begin(self: &Arc<Self>, guard: &LockGuard, kind: WorkKind) -> Work {
        self.note(|| format!("holds the lock until {}", self.show(guard.deadline())));
        let now = self.now();
        let mut entries = self.entries();
        entries.holds.push((now, None));
        Work { log: Arc::clone(self), hold: entries.holds.len() - 1, watch: guard.watch(), kind }
    }

    /// Records that no other holder may act before `until`.
    pub(super) fn prolong(&self, hold: usize, until: Nanos) {
        let (_, end) = &mut self.entries().holds[hold];
        *end = Some(until).max(*end);
    }

    /// Records that the body of a run starts. It is the first part of the attempt.
    pub(super) fn begin_attempt(&self, record: &LockKey) -> Arc<Attempt> {
        let attempt = Arc::new(Attempt { record: record.clone(), unfinished: AtomicUsize::new(1) });
        self.entries().attempts.push(Arc::clone(&attempt));
        attempt
    }

    /// Whether this is the record of a run that the actor has attempted, and never finished.
    pub(super) fn is_unfinished(&self, record: &LockKey) -> bool {
        let entries = self.entries();
        let attempts = entries.attempts.iter().filter(|attempt| attempt.record == *record);
        attempts.map(|attempt| attempt.unfinished.load(Ordering::Relaxed)).min() > Some(0)
    }

    fn show(&self, moment: Moment) -> String {
        format!("{:.3} ms of its own clock", self.reading(moment) as f64 / MILLI as f64)
    }

    pub(super) fn entries(&self) -> MutexGuard<'_, LogEntries> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Acts under a hold until it is dropped, but never after the lease.
pub(super) struct Work {
    log: Arc<HoldLog>,
    pub(super) hold: usize,
    watch: Watch,
    kind: WorkKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WorkKind {
    /// `Locks` does not know of this work, so `max_hold` and a shutdown do not wait for it.
    BareGuard,
    Body,
    Job,
}

impl Work {
    pub(super) fn job(&self) -> Self {
        self.log.note(|| "starts a job".to_owned());
        Self { log: Arc::clone(&self.log), hold: self.hold, watch: self.watch.clone(), kind: WorkKind::Job }
    }
}

impl Drop for Work {
    fn drop(&mut self) {
        let Self { log, hold, watch, kind } = &*self;
        log.note(|| format!("ends its work ({kind:?}); its deadline was {}", log.show(watch.deadline())));
        let deadline = log.reading(watch.deadline());
        let limit = match kind {
            WorkKind::BareGuard => deadline.min(log.entries().shut_down_at.unwrap_or(Nanos::MAX)),
            _ if watch.held.margin().is_zero() => deadline,
            WorkKind::Body | WorkKind::Job => Nanos::MAX,
        };
        log.prolong(*hold, log.now().min(limit));
    }
}

/// One attempt at a run. Its parts are the body and each job.
#[derive(Debug)]
pub(super) struct Attempt {
    record: LockKey,
    unfinished: AtomicUsize,
}

impl Attempt {
    pub(super) fn add_part(&self) {
        self.unfinished.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn finish_part(&self) {
        self.unfinished.fetch_sub(1, Ordering::Relaxed);
    }
}
