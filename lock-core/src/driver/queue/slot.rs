//! The local queue of one key, and what its tasks know about the store.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use tokio::sync::Notify;

use super::turns::SharedTurns;
use crate::backend::Stop;
use crate::driver::HeldLease;
use crate::{Error, Mode, Moment};

#[derive(Debug, Default)]
pub(super) struct Slot {
    /// The number of contenders and holders.
    entries: u32,
    /// How many answers of the store were seen, for any task. It may wrap around.
    pub(super) answers: u32,
    /// How many of the holders are exclusive.
    pub(super) writers: u32,
    writer_has_turn: bool,
    /// The lease that holds the lock or is being released.
    holder: Option<Weak<HeldLease>>,
    crowd: Option<Box<Crowd>>,
}

/// What a key with only one holder does not have, so that such a key needs little memory.
#[derive(Debug, Default)]
struct Crowd {
    /// Further leases that hold the lock or are being released. Empty if the slot has no holder.
    holders: BTreeMap<u64, Weak<HeldLease>>,
    /// Sorted by ticket, and so by arrival.
    waiters: BTreeMap<u64, Arc<WaiterState>>,
    shared: SharedTurns,
    /// How many contenders wait at the store.
    waiting: usize,
    /// The number of answers when a wait at the store, or the hold of a writer, has last ended.
    last_busy: Option<u32>,
    outage: Option<Outage>,
    /// The signals of the call that has last begun to wait at the store.
    contender: Option<Stop>,
    /// When a writer of this process has last passed the lock on, or got it after a wait at the store.
    changed_hands_at: Option<Moment>,
}

/// A task that may send requests, and holds nothing yet.
#[derive(Clone, Copy, Debug)]
pub(super) struct Contender {
    pub(super) mode: Mode,
    /// Whether it has come through the queue, so that later tasks wait for it.
    pub(super) has_turn: bool,
    /// Whether the store has answered its current call with "busy".
    pub(super) is_waiting: bool,
}

impl Contender {
    pub(super) const fn new(mode: Mode, has_turn: bool) -> Self {
        Self { mode, has_turn, is_waiting: false }
    }
}

/// A time in which the store does not answer for a key. It ends with an answer, or when no task asks any more.
#[derive(Clone, Debug)]
pub(crate) struct Outage {
    pub(crate) since: Moment,
    pub(crate) last_error: Error,
    /// Ends a contender's pause between two attempts.
    pub(crate) retry: Arc<Notify>,
}

/// Why a task does not have the lock yet.
#[derive(Debug)]
pub(crate) enum Delay {
    /// Another client holds the lock.
    Contended,
    /// The store grants it to the readers and permits ahead.
    Queued,
    /// The store has not answered yet.
    Unanswered,
    /// The store cannot be reached.
    Outage(Outage),
}

#[derive(Debug, Default)]
pub(super) struct WaiterState {
    pub(super) mode: Mode,
    pub(super) has_turn: AtomicBool,
    pub(super) wake: Notify,
}

impl Slot {
    /// Whether a task that arrives now gets a turn.
    pub(super) fn is_open(&self, mode: Mode) -> bool {
        self.waiters().next().is_none() && self.admits(mode)
    }

    pub(super) fn add_contender(&mut self, Contender { mode, has_turn, is_waiting }: Contender) {
        self.entries += 1;
        if is_waiting {
            self.crowd().waiting += 1;
        }
        if has_turn && mode.is_exclusive() {
            self.writer_has_turn = true;
        } else if has_turn {
            self.crowd().shared.add(mode, is_waiting);
        }
    }

    pub(super) fn remove_contender(&mut self, Contender { mode, has_turn, is_waiting }: Contender) {
        self.entries -= 1;
        if is_waiting {
            self.crowd().waiting -= 1;
            self.note_busy();
        }
        if has_turn && mode.is_exclusive() {
            self.writer_has_turn = false;
        } else if has_turn {
            self.crowd().shared.remove(mode, is_waiting);
        }
    }

    /// Turns a contender into a holder. Only a writer keeps its turn.
    pub(super) fn add_holder(&mut self, contender: Contender, held: &Arc<HeldLease>) {
        self.remove_contender(contender);
        self.entries += 1;
        if contender.mode.is_exclusive() {
            self.writers += 1;
            self.writer_has_turn |= contender.has_turn;
            if contender.is_waiting {
                self.crowd().changed_hands_at = Some(held.granted_at);
            }
        } else if let Some(crowd) = &mut self.crowd {
            crowd.shared.note_grant(contender.is_waiting);
        }
        match self.holder {
            None => self.holder = Some(Arc::downgrade(held)),
            Some(_) => drop(self.crowd().holders.insert(held.id, Arc::downgrade(held))),
        }
        self.note_answer();
    }

    pub(super) fn remove_holder(&mut self, held: &HeldLease, had_turn: bool) {
        self.entries -= 1;
        if held.grant.claim.mode.is_exclusive() {
            self.writers -= 1;
            self.writer_has_turn &= !had_turn;
            if let Some(crowd) = self.crowd.as_mut().filter(|_| self.writers == 0) {
                crowd.changed_hands_at = Some(Moment::now());
            }
            self.note_busy();
        }
        let further = self.crowd.as_mut().map(|crowd| &mut crowd.holders);
        if self.holder.take_if(|holder| std::ptr::eq(holder.as_ptr(), held)).is_some() {
            self.holder = further.and_then(BTreeMap::pop_first).map(|(_, next)| next);
        } else if let Some(further) = further {
            further.remove(&held.id);
        }
    }

    pub(super) fn holders(&self) -> impl Iterator<Item = &Weak<HeldLease>> {
        let further = self.crowd.iter().flat_map(|crowd| crowd.holders.values());
        self.holder.iter().chain(further)
    }

    /// Whether the holders leave no room for a claim with `mode`.
    pub(super) fn is_filled(&self, mode: Mode) -> bool {
        let holders = usize::from(self.holder.is_some()) + self.crowd.as_ref().map_or(0, |crowd| crowd.holders.len());
        match mode {
            _ if self.writers > 0 => true,
            Mode::Exclusive => holders > 0,
            Mode::Shared => false,
            Mode::Permit { of } => holders >= of.get().into(),
        }
    }

    pub(super) fn add_waiter(&mut self, ticket: u64, waiter: &Arc<WaiterState>) {
        self.crowd().waiters.insert(ticket, Arc::clone(waiter));
    }

    pub(super) fn remove_waiter(&mut self, ticket: u64) {
        let was_first = self.is_first(ticket);
        self.crowd().waiters.remove(&ticket);
        if was_first {
            self.pass_turns();
            self.wake_first();
        }
    }

    pub(super) fn is_first(&self, ticket: u64) -> bool {
        self.waiters().next().is_some_and(|(first, _)| *first == ticket)
    }

    pub(super) fn wake(&self) {
        for (_, waiter) in self.waiters() {
            waiter.wake.notify_one();
        }
    }

    /// Wakes the first waiter, which watches the entries ahead of it.
    pub(super) fn wake_first(&self) {
        if let Some((_, first)) = self.waiters().next() {
            first.wake.notify_one();
        }
    }

    /// Gives a turn to each waiter that may contend now, and forgets what no task needs. It follows every change.
    pub(super) fn pass_turns(&mut self) {
        while self.waiters().next().is_some_and(|(_, first)| self.admits(first.mode)) {
            let (_, next) = self.crowd().waiters.pop_first().expect("there is a first waiter");
            self.add_contender(Contender::new(next.mode, true));
            next.has_turn.store(true, Ordering::Release);
            next.wake.notify_one();
        }
        let Some(crowd) = &self.crowd else { return };
        let contenders = self.entries as usize - usize::from(self.holder.is_some()) - crowd.holders.len();
        if contenders == 0 && crowd.holders.is_empty() && crowd.waiters.is_empty() {
            self.crowd = None;
        } else if contenders == crowd.waiting {
            // No task would notice that the store is back.
            self.end_outage();
        }
    }

    pub(super) fn outage(&self) -> Option<&Outage> {
        self.crowd.as_ref()?.outage.as_ref()
    }

    pub(super) fn note_failure(&mut self, since: Moment, error: &Error) -> Outage {
        if self.outage().is_none() {
            self.wake();
        }
        let (since, retry) =
            self.crowd().outage.take().map_or_else(|| (since, Arc::default()), |old| (old.since, old.retry));
        self.crowd().outage.insert(Outage { since, last_error: error.clone(), retry }).clone()
    }

    pub(super) fn note_answer(&mut self) {
        self.answers = self.answers.wrapping_add(1);
        self.end_outage();
    }

    /// Records that the call with these signals waits at the store.
    pub(super) fn note_waiting(&mut self, stop: &Stop) {
        self.crowd().changed_hands_at = self.changed_hands_at();
        self.crowd().contender = Some(stop.clone());
        self.note_answer();
    }

    pub(super) fn blocker(&self) -> Option<String> {
        self.crowd.as_ref()?.contender.as_ref()?.notes().blocker.clone()
    }

    pub(super) fn changed_hands_at(&self) -> Option<Moment> {
        let crowd = self.crowd.as_ref()?;
        crowd.changed_hands_at.max(crowd.contender.as_ref().and_then(|stop| stop.notes().changed_hands_at))
    }

    /// Whether a writer holds the lock here, or a contender waits at the store.
    pub(super) fn is_busy(&self) -> bool {
        self.writers > 0 || self.crowd.as_ref().is_some_and(|crowd| crowd.waiting > 0)
    }

    /// What has delayed a task without an answer of its own, which arrived when `answers` were known.
    pub(super) fn delay(&self, mode: Mode, answers: u32) -> Delay {
        let age = |answers| self.answers.wrapping_sub(answers);
        let last_busy = self.crowd.as_ref().and_then(|crowd| crowd.last_busy);
        let was_busy = self.is_busy() || last_busy.is_some_and(|busy| age(busy) <= age(answers));
        match self.outage() {
            Some(outage) => Delay::Outage(outage.clone()),
            None if answers == self.answers => Delay::Unanswered,
            None if was_busy || mode.is_exclusive() => Delay::Contended,
            None => Delay::Queued,
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.entries == 0 && self.waiters().next().is_none()
    }

    fn admits(&self, mode: Mode) -> bool {
        let follows = |crowd: &Crowd| crowd.shared.admit(mode, self.entries, crowd.outage.is_some());
        !self.writer_has_turn && self.crowd.as_deref().is_none_or(follows)
    }

    fn note_busy(&mut self) {
        if let Some(crowd) = &mut self.crowd {
            crowd.last_busy = Some(self.answers);
        }
    }

    fn end_outage(&mut self) {
        if let Some(outage) = self.crowd.as_mut().and_then(|crowd| crowd.outage.take()) {
            outage.retry.notify_waiters();
            self.wake();
        }
    }

    fn waiters(&self) -> impl Iterator<Item = (&u64, &Arc<WaiterState>)> {
        self.crowd.iter().flat_map(|crowd| &crowd.waiters)
    }

    fn crowd(&mut self) -> &mut Crowd {
        self.crowd.get_or_insert_default()
    }
}
