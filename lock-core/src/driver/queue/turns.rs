//! How many readers and permits of one key contend at the store together.
//!
//! No task follows a permit that waits at the store. Up to `WAITING_READERS` readers wait there together, because
//! otherwise a writer of another process could come between any two of them.

use crate::Mode;

/// How many readers wait at the store together. Each costs the store an entry, and requests to keep it.
const WAITING_READERS: u32 = 100;

/// How many ask together at most. More would only wait in the backend, and delay its renewals.
const WIDEST: u32 = 256;

/// The readers and permits that have a turn, and no grant yet.
#[derive(Debug, Default)]
pub(super) struct SharedTurns {
    /// Those that the store has not answered.
    asking: u32,
    waiting_readers: u32,
    waiting_permits: u32,
    /// The smallest size among the permits that ask. Others must not overtake them and use up their room.
    smallest: Option<u32>,
    /// How many were granted in a row without a wait. Each doubles the number that may ask together. So a free key
    /// fills in a few round trips, and a full semaphore, whose other holders are unknown here, gets few waiters.
    streak: u32,
}

impl SharedTurns {
    /// Whether a claim may follow them now. `entries` counts all that hold the key or contend for it in this process.
    pub(super) fn admit(&self, mode: Mode, entries: u32, is_outage: bool) -> bool {
        let are_too_many = self.waiting_readers > 0 && self.waiting_readers + self.asking >= WAITING_READERS;
        if self.waiting_permits > 0 || are_too_many {
            return false;
        }
        let width = 2_u32.saturating_pow(self.streak).min(WIDEST);
        let width = match mode {
            Mode::Shared if !is_outage => width.max(WAITING_READERS),
            Mode::Permit { .. } if !is_outage => width,
            _ => 1,
        };
        self.asking == 0 || (self.asking < width && self.smallest_with(mode).is_none_or(|size| entries < size))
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
