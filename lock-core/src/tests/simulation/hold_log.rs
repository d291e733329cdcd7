use std::sync::{Mutex, MutexGuard, PoisonError};

use lock_testkit::simulation::{MILLI, Nanos, nanos};

use crate::{LockGuard, Moment};

/// Records the holds and notes of an actor's users, by the actor's clock.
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

    pub(super) fn note(&self, note: impl FnOnce() -> String) {
        if self.traced {
            let now = self.now();
            self.entries().notes.push((now, note()));
        }
    }

    pub(super) fn begin(&self, guard: &LockGuard) -> usize {
        self.note(|| format!("holds the lock until {}", self.show(guard.deadline())));
        let now = self.now();
        let mut entries = self.entries();
        entries.holds.push((now, None));
        entries.holds.len() - 1
    }

    /// Records the end of a hold. A holder never acts after its deadline.
    pub(super) fn end(&self, hold: usize, guard: &LockGuard) {
        self.note(|| format!("stops; its deadline was {}", self.show(guard.deadline())));
        self.entries().holds[hold].1 = Some(self.now().min(self.reading(guard.deadline())));
    }

    fn show(&self, moment: Moment) -> String {
        format!("{:.3} ms of its own clock", self.reading(moment) as f64 / MILLI as f64)
    }

    pub(super) fn entries(&self) -> MutexGuard<'_, LogEntries> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
