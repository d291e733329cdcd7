//! How many readers and permits of one key contend at the store together.
//!
//! While a permit waits at the store, no other task gets a turn. But up to `WAITING_READERS` readers wait there
//! together, because otherwise a writer of another process could come between any two of them.

use crate::Mode;

/// How many readers wait at the store together. Each costs the store an entry, and requests to keep it.
const WAITING_READERS: u32 = 100;

/// How many claims are in flight at most. More would only wait in the backend, and delay its renewals.
const MAX_IN_FLIGHT: u32 = 256;

/// The readers and permits that have a turn, and no grant yet.
#[derive(Debug, Default)]
pub(super) struct SharedTurns {
    /// Those that the store has not answered.
    asking: u32,
    waiting_readers: u32,
    waiting_permits: u32,
    /// The smallest semaphore size among the permits in flight. Later claims could overtake these permits, so no more
    /// claims get a turn than this size allows.
    smallest: Option<u32>,
    /// How many claims were granted in a row without a wait. Each doubles the number that may be in flight. So a free
    /// key fills in a few round trips, and a semaphore that other processes have filled gets only a few waiters.
    streak: u32,
}

impl SharedTurns {
    /// Whether another claim gets a turn now. `entries` counts the holders and contenders of the key in this process.
    pub(super) fn admit(&self, mode: Mode, entries: u32, is_outage: bool) -> bool {
        let are_too_many = self.waiting_readers > 0 && self.waiting_readers + self.asking >= WAITING_READERS;
        if self.waiting_permits > 0 || are_too_many {
            return false;
        }
        let width = 2_u32.saturating_pow(self.streak).min(MAX_IN_FLIGHT);
        let width = match mode {
            Mode::Shared if !is_outage => width.max(WAITING_READERS),
            Mode::Permit { .. } if !is_outage => width,
            _ => 1,
        };
        let has_free_permit = || self.smallest_with(mode).is_none_or(|size| entries < size);
        self.asking == 0 || (self.asking < width && has_free_permit())
    }

    pub(super) fn add(&mut self, mode: Mode, is_waiting: bool) {
        *self.count(mode, is_waiting) += 1;
        if is_waiting {
            self.streak = 0;
        } else {
            self.smallest = self.smallest_with(mode);
        }
    }

    pub(super) fn remove(&mut self, mode: Mode, is_waiting: bool) {
        *self.count(mode, is_waiting) -= 1;
        self.smallest = self.smallest.filter(|_| self.asking > 0);
    }

    pub(super) fn note_grant(&mut self, has_waited: bool) {
        self.streak = if has_waited { 0 } else { self.streak.saturating_add(1) };
    }

    fn smallest_with(&self, mode: Mode) -> Option<u32> {
        let size = if let Mode::Permit { of } = mode { Some(of.get().into()) } else { None };
        size.into_iter().chain(self.smallest).min()
    }

    fn count(&mut self, mode: Mode, is_waiting: bool) -> &mut u32 {
        match mode {
            _ if !is_waiting => &mut self.asking,
            Mode::Shared => &mut self.waiting_readers,
            _ => &mut self.waiting_permits,
        }
    }
}
