//! The local queue of one key, and what its tasks know about the store.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use tokio::sync::Notify;

use super::turns::SharedTurns;
use crate::backend::{Blocker, Stop};
use crate::driver::HeldLease;
use crate::driver::fairness::Allowance;
use crate::{Error, Mode, Moment};

#[derive(Debug, Default)]
pub(super) struct KeyQueue {
    /// The number of contenders and holders.
    entries: u32,
    /// How many answers of the store were seen, for any task. It may wrap around.
    pub(super) answers: u32,
    /// How many of the holders are exclusive.
    pub(super) writers: u32,
    writer_has_turn: bool,
    /// The lease that holds the lock or is being released.
    holder: Option<Weak<HeldLease>>,
    contention: Option<Box<Contention>>,
}

/// The state of a key that several tasks use. It is allocated on first use, so that other keys need little memory.
#[derive(Debug, Default)]
struct Contention {
    /// Further leases that hold the lock or are being released, by id. Empty if `KeyQueue::holder` is `None`.
    holders: BTreeMap<u64, Weak<HeldLease>>,
    /// Sorted by ticket, and so by arrival.
    waiters: BTreeMap<u64, Arc<WaiterState>>,
    shared: SharedTurns,
    /// How many contenders wait at the store.
    waiting: usize,
    /// The value of `answers` when the lock was last known to be busy.
    last_busy: Option<u32>,
    outage: Option<Outage>,
    /// The `Stop` of the latest call that waits at the store. It carries the backend's notes about the wait.
    contender: Option<Stop>,
    /// The time for the latest step back.
    allowance: Option<Allowance>,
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
    pub(super) const fn with_turn(mode: Mode) -> Self {
        Self { mode, has_turn: true, is_waiting: false }
    }

    pub(super) const fn without_turn(mode: Mode) -> Self {
        Self { mode, has_turn: false, is_waiting: false }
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
    /// The lock is busy: another client, or another task of this process, holds it.
    Contended,
    /// The store is still granting the lock to the readers and permits ahead.
    Queued,
    /// The store has not answered yet.
    Unanswered,
    /// The store cannot be reached.
    Outage(Outage),
}

#[derive(Debug, Default)]
pub(super) struct WaiterState {
    pub(super) mode: Mode,
    pub(super) gives_up_at: Option<Moment>,
    pub(super) has_turn: AtomicBool,
    pub(super) wake: Notify,
}

impl KeyQueue {
    /// Whether a task that arrives now gets a turn.
    pub(super) fn is_open(&self, mode: Mode) -> bool {
        self.waiters().next().is_none() && self.admits(mode)
    }

    pub(super) fn add_contender(&mut self, Contender { mode, has_turn, is_waiting }: Contender) {
        self.entries += 1;
        if is_waiting {
            self.contention().waiting += 1;
        }
        if has_turn && mode.is_exclusive() {
            self.writer_has_turn = true;
        } else if has_turn {
            self.contention().shared.add(mode, is_waiting);
        }
    }

    pub(super) fn remove_contender(&mut self, Contender { mode, has_turn, is_waiting }: Contender) {
        self.entries -= 1;
        if is_waiting {
            self.contention().waiting -= 1;
            self.note_busy();
        }
        if has_turn && mode.is_exclusive() {
            self.writer_has_turn = false;
        } else if has_turn {
            self.contention().shared.remove(mode, is_waiting);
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
                self.contention().changed_hands_at = Some(held.granted_at);
            }
        } else if let Some(contention) = &mut self.contention {
            contention.shared.note_grant(contender.is_waiting);
        }
        match self.holder {
            None => self.holder = Some(Arc::downgrade(held)),
            Some(_) => drop(self.contention().holders.insert(held.id, Arc::downgrade(held))),
        }
        self.note_answer();
    }

    pub(super) fn remove_holder(&mut self, held: &HeldLease, had_turn: bool) {
        self.entries -= 1;
        if held.grant.claim.mode.is_exclusive() {
            self.writers -= 1;
            self.writer_has_turn &= !had_turn;
            if let Some(contention) = self.contention.as_mut().filter(|_| self.writers == 0) {
                contention.changed_hands_at = Some(Moment::now());
            }
            self.note_busy();
        }
        let further = self.contention.as_mut().map(|contention| &mut contention.holders);
        if self.holder.take_if(|holder| std::ptr::eq(holder.as_ptr(), held)).is_some() {
            self.holder = further.and_then(BTreeMap::pop_first).map(|(_, next)| next);
        } else if let Some(further) = further {
            further.remove(&held.id);
        }
    }

    pub(super) fn holders(&self) -> impl Iterator<Item = &Weak<HeldLease>> {
        let further = self.contention.iter().flat_map(|contention| contention.holders.values());
        self.holder.iter().chain(further)
    }

    /// Whether the holders leave no room for a claim with `mode`.
    pub(super) fn is_filled(&self, mode: Mode) -> bool {
        let holders = usize::from(self.holder.is_some())
            + self.contention.as_ref().map_or(0, |contention| contention.holders.len());
        match mode {
            _ if self.writers > 0 => true,
            Mode::Exclusive => holders > 0,
            Mode::Shared => false,
            Mode::Permit { of } => holders >= of.get().into(),
        }
    }

    pub(super) fn add_waiter(&mut self, ticket: u64, waiter: &Arc<WaiterState>) {
        self.contention().waiters.insert(ticket, Arc::clone(waiter));
        if let Some((allowance, end)) = self.contention().allowance.as_ref().zip(waiter.gives_up_at) {
            allowance.leave_time_before(end);
        }
    }

    pub(super) fn note_step_back(&mut self, allowance: Allowance) {
        if let Some(end) = self.waiters().filter_map(|(_, waiter)| waiter.gives_up_at).min() {
            allowance.leave_time_before(end);
        }
        self.contention().allowance = Some(allowance);
    }

    pub(super) fn remove_waiter(&mut self, ticket: u64) {
        let was_first = self.is_first(ticket);
        self.contention().waiters.remove(&ticket);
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

    /// Gives a turn to each waiter that may contend now, and frees unused state. Call this after every change.
    pub(super) fn pass_turns(&mut self) {
        while self.waiters().next().is_some_and(|(_, first)| self.admits(first.mode)) {
            let (_, next) = self.contention().waiters.pop_first().expect("there is a first waiter");
            self.add_contender(Contender::with_turn(next.mode));
            next.has_turn.store(true, Ordering::Release);
            next.wake.notify_one();
        }
        let Some(contention) = &self.contention else { return };
        let contenders = self.entries as usize - usize::from(self.holder.is_some()) - contention.holders.len();
        if contenders == 0 && contention.holders.is_empty() && contention.waiters.is_empty() {
            self.contention = None;
        } else if contenders == contention.waiting {
            // No task is retrying, so none would notice that the store is back.
            self.end_outage();
        }
    }

    pub(super) fn outage(&self) -> Option<&Outage> {
        self.contention.as_ref()?.outage.as_ref()
    }

    pub(super) fn note_failure(&mut self, since: Moment, error: &Error) -> Outage {
        if self.outage().is_none() {
            self.wake();
        }
        let (since, retry) =
            self.contention().outage.take().map_or_else(|| (since, Arc::default()), |old| (old.since, old.retry));
        self.contention().outage.insert(Outage { since, last_error: error.clone(), retry }).clone()
    }

    pub(super) fn note_answer(&mut self) {
        self.answers = self.answers.wrapping_add(1);
        self.end_outage();
    }

    /// Records that the call that `stop` belongs to waits at the store.
    pub(super) fn note_waiting(&mut self, stop: &Stop) {
        self.contention().changed_hands_at = self.changed_hands_at();
        self.contention().contender = Some(stop.clone());
        self.note_answer();
    }

    pub(super) fn blocker(&self) -> Option<Blocker> {
        self.contention.as_ref()?.contender.as_ref()?.notes().blocker.clone()
    }

    pub(super) fn changed_hands_at(&self) -> Option<Moment> {
        let contention = self.contention.as_ref()?;
        contention.changed_hands_at.max(contention.contender.as_ref().and_then(|stop| stop.notes().changed_hands_at))
    }

    /// Whether a writer holds the lock here, or a contender waits at the store.
    pub(super) fn is_busy(&self) -> bool {
        self.writers > 0 || self.contention.as_ref().is_some_and(|contention| contention.waiting > 0)
    }

    /// What has delayed a task that the store has not answered. `answers` is the count at that task's arrival.
    pub(super) fn delay(&self, mode: Mode, answers: u32) -> Delay {
        let age = |answers| self.answers.wrapping_sub(answers);
        let last_busy = self.contention.as_ref().and_then(|contention| contention.last_busy);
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
        let follows =
            |contention: &Contention| contention.shared.admit(mode, self.entries, contention.outage.is_some());
        !self.writer_has_turn && self.contention.as_deref().is_none_or(follows)
    }

    fn note_busy(&mut self) {
        if let Some(contention) = &mut self.contention {
            contention.last_busy = Some(self.answers);
        }
    }

    fn end_outage(&mut self) {
        if let Some(outage) = self.contention.as_mut().and_then(|contention| contention.outage.take()) {
            outage.retry.notify_waiters();
            self.wake();
        }
    }

    fn waiters(&self) -> impl Iterator<Item = (&u64, &Arc<WaiterState>)> {
        self.contention.iter().flat_map(|contention| &contention.waiters)
    }

    fn contention(&mut self) -> &mut Contention {
        self.contention.get_or_insert_default()
    }
}
