//! The local queue: tasks of one `Locks` that want the same key wait in memory, first come, first served, for a *turn*
//! to contend at the store. A writer has its turn alone, until it has released the lock. Readers and permits have theirs
//! [together](turns), until their grants.
//!
//! Waiting tasks share the outage that the tasks ahead of them see, but only from their own arrival. They also cut
//! short the retry pauses of those tasks, so that no task gives up without a fresh attempt.

mod slot;
mod turns;

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use self::slot::{Contender, Slot, WaiterState};
pub(super) use self::slot::{Delay, Outage};
use super::HeldLease;
use crate::backend::Stop;
use crate::{Error, LockKey, Mode, Moment};

/// One queue per key that a task of this process wants or holds. Other keys use no memory.
#[derive(Debug, Default)]
pub(crate) struct LocalQueue {
    slots: Mutex<HashMap<LockKey, Slot>>,
    next_ticket: AtomicU64,
}

impl LocalQueue {
    /// Returns an entry with a turn, or a waiter.
    pub(super) fn join(self: &Arc<Self>, key: &LockKey, mode: Mode) -> Result<QueueEntry, Waiter> {
        let mut slots = self.slots();
        let slot = slots.entry(key.clone()).or_default();
        if slot.is_open(mode) {
            return Ok(self.enter(slot, key, Contender::new(mode, true)));
        }
        let waiter = Arc::new(WaiterState { mode, ..WaiterState::default() });
        let ticket = self.next_ticket.fetch_add(1, Ordering::Relaxed);
        slot.add_waiter(ticket, &waiter);
        Err(Waiter { queue: Arc::clone(self), key: key.clone(), ticket, state: Some(waiter), answers: slot.answers })
    }

    /// Returns what the backend has named as the reason why the tasks that want `key` must wait.
    pub(super) fn blocker(&self, key: &LockKey) -> Option<String> {
        self.slots().get(key)?.blocker()
    }

    /// Returns when the tasks that want `key` have last seen the lock change hands.
    pub(super) fn changed_hands_at(&self, key: &LockKey) -> Option<Moment> {
        self.slots().get(key)?.changed_hands_at()
    }

    /// Returns at most `count` of the leases that hold `key` in this process, or are being released.
    pub(super) fn holders(&self, key: &LockKey, count: usize) -> Vec<Arc<HeldLease>> {
        self.slots().get(key).into_iter().flat_map(Slot::holders).take(count).filter_map(Weak::upgrade).collect()
    }

    /// Whether the holders in this process alone leave no room for a claim with `mode`.
    pub(super) fn is_filled(&self, key: &LockKey, mode: Mode) -> bool {
        self.slots().get(key).is_some_and(|slot| slot.is_filled(mode))
    }

    /// Returns a writer's entry that never waits for a turn.
    pub(super) fn bypass(self: &Arc<Self>, key: &LockKey) -> QueueEntry {
        self.enter(self.slots().entry(key.clone()).or_default(), key, Contender::new(Mode::Exclusive, false))
    }

    /// Returns an entry for one attempt, with a turn if one is free. Fails with the holders if this process holds or
    /// is releasing the lock, and either a holder or `mode` is exclusive.
    pub(super) fn try_join(self: &Arc<Self>, key: &LockKey, mode: Mode) -> Result<QueueEntry, Vec<Arc<HeldLease>>> {
        let mut slots = self.slots();
        let slot = slots.entry(key.clone()).or_default();
        if slot.writers > 0 || (mode.is_exclusive() && slot.holders().next().is_some()) {
            return Err(slot.holders().filter_map(Weak::upgrade).collect());
        }
        let contender = Contender::new(mode, slot.is_open(mode));
        Ok(self.enter(slot, key, contender))
    }

    /// Removes a lease, which has taken over an entry.
    pub(super) fn leave(&self, held: &HeldLease, had_turn: bool) {
        self.change(&held.grant.claim.key, |slot| slot.remove_holder(held, had_turn));
    }

    /// Wakes every waiter, to check its state again.
    pub(super) fn wake_all(&self) {
        self.slots().values().for_each(Slot::wake);
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.slots().is_empty()
    }

    fn enter(self: &Arc<Self>, slot: &mut Slot, key: &LockKey, contender: Contender) -> QueueEntry {
        slot.add_contender(contender);
        QueueEntry::new(Arc::clone(self), key.clone(), contender, slot.answers)
    }

    /// Changes the queue of `key`, and lets those continue that then may.
    fn change(&self, key: &LockKey, change: impl FnOnce(&mut Slot)) {
        let mut slots = self.slots();
        let Some(slot) = slots.get_mut(key) else { return };
        change(slot);
        slot.pass_turns();
        if slot.is_idle() {
            slots.remove(key);
        }
    }

    fn slots(&self) -> MutexGuard<'_, HashMap<LockKey, Slot>> {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn outage(&self, key: &LockKey) -> Option<Outage> {
        self.slots().get(key).and_then(|slot| slot.outage().cloned())
    }
}

/// A task that waits for its turn. Dropping it leaves the queue, or passes the turn on if it has arrived.
#[derive(Debug)]
pub(crate) struct Waiter {
    queue: Arc<LocalQueue>,
    key: LockKey,
    ticket: u64,
    state: Option<Arc<WaiterState>>,
    /// How many answers were known when the task arrived.
    answers: u32,
}

/// What is ahead of a waiter.
#[derive(Debug)]
pub(crate) enum Ahead {
    /// Other waiters. The first of them watches what is ahead.
    Waiters,
    /// A task that contends at the store.
    Contender,
    /// A lease that holds the lock or is being released.
    Holder(Arc<HeldLease>),
}

impl Waiter {
    /// Returns the queue entry if the turn has arrived.
    pub(super) fn take_entry(&mut self) -> Option<QueueEntry> {
        let waiter = self.state.as_ref()?;
        if !waiter.has_turn.load(Ordering::Acquire) {
            return None;
        }
        let contender = Contender::new(waiter.mode, true);
        self.state = None;
        Some(QueueEntry::new(Arc::clone(&self.queue), self.key.clone(), contender, self.answers))
    }

    /// Waits for a change: the turn arrives, another entry is ahead, an outage starts or ends, or `wake_all` is called.
    pub(super) async fn woken(&self) {
        match &self.state {
            Some(waiter) => waiter.wake.notified().await,
            None => std::future::pending().await,
        }
    }

    /// Returns what is ahead. The first waiter is woken when it changes.
    pub(super) fn ahead(&self) -> Ahead {
        let slots = self.queue.slots();
        let Some(slot) = slots.get(&self.key) else { return Ahead::Waiters };
        if !slot.is_first(self.ticket) {
            return Ahead::Waiters;
        }
        if slot.writers == 0 {
            return Ahead::Contender;
        }
        slot.holders().find_map(Weak::upgrade).map_or(Ahead::Contender, Ahead::Holder)
    }

    /// Returns the outage that the tasks ahead have seen.
    pub(super) fn outage(&self) -> Option<Outage> {
        self.queue.outage(&self.key)
    }

    /// Returns why the turn has not arrived.
    pub(super) fn delay(&self) -> Delay {
        match (self.queue.slots().get(&self.key), &self.state) {
            (Some(slot), Some(waiter)) if !slot.is_busy() => slot.delay(waiter.mode, self.answers),
            _ => Delay::Contended,
        }
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        let Some(waiter) = self.state.take() else { return };
        self.queue.change(&self.key, |slot| {
            // The turn cannot arrive after this check, because the mutex is locked.
            if waiter.has_turn.load(Ordering::Acquire) {
                slot.remove_contender(Contender::new(waiter.mode, true));
            } else {
                slot.remove_waiter(self.ticket);
            }
        });
    }
}

/// The entry of a task that contends for a key. Dropping it lets the next waiter continue.
#[derive(Debug)]
pub(crate) struct QueueEntry {
    pub(super) queue: Arc<LocalQueue>,
    key: LockKey,
    contender: Contender,
    /// How many answers were known when the task arrived.
    answers: u32,
    is_left: AtomicBool,
}

impl QueueEntry {
    fn new(queue: Arc<LocalQueue>, key: LockKey, contender: Contender, answers: u32) -> Self {
        Self { queue, key, contender, answers, is_left: AtomicBool::new(false) }
    }

    pub(super) fn has_turn(&self) -> bool {
        self.contender.has_turn
    }

    /// Records that the store has granted the lock. From now on, attempts in this process know without a request that
    /// it is held. The lease must [leave](LocalQueue::leave) the queue instead of this entry.
    pub(super) fn hold(self, held: &Arc<HeldLease>) {
        self.is_left.store(true, Ordering::Release);
        if let Some(slot) = self.queue.slots().get_mut(&self.key) {
            slot.add_holder(self.contender, held);
            slot.pass_turns();
            slot.wake_first();
        }
    }

    /// Records that the store did not answer, at least since `since`. Returns the outage.
    pub(super) fn note_failure(&mut self, since: Moment, error: &Error) -> Outage {
        self.set_waiting(false, |slot| slot.note_failure(since, error))
    }

    /// Whether the store has answered any task of this queue.
    pub(super) fn was_ever_answered(&self) -> bool {
        self.queue.slots().get(&self.key).is_some_and(|slot| slot.answers > 0)
    }

    /// Records that the store has answered.
    pub(super) fn note_answer(&self) {
        self.queue.change(&self.key, Slot::note_answer);
    }

    /// Records that the store has answered, and that the call with these signals waits there.
    pub(super) fn note_waiting(&mut self, stop: &Stop) {
        self.set_waiting(true, |slot| {
            slot.note_waiting(stop);
            slot.pass_turns();
            slot.wake_first();
        });
    }

    fn set_waiting<T>(&mut self, is_waiting: bool, then: impl FnOnce(&mut Slot) -> T) -> T {
        let mut slots = self.queue.slots();
        let slot = slots.get_mut(&self.key).expect("the slot has this entry");
        slot.remove_contender(self.contender);
        self.contender.is_waiting = is_waiting;
        slot.add_contender(self.contender);
        then(slot)
    }

    /// Returns why the grant has not arrived.
    pub(super) fn delay(&self) -> Delay {
        match self.queue.slots().get(&self.key) {
            Some(slot) if !self.contender.is_waiting => slot.delay(self.contender.mode, self.answers),
            _ => Delay::Contended,
        }
    }

    /// Returns the current outage of this key.
    pub(super) fn outage(&self) -> Option<Outage> {
        self.queue.outage(&self.key)
    }

    /// Lets the next waiter continue before the entry is dropped. Only the first call has an effect.
    pub(super) fn leave(&self) {
        if self.is_left.swap(true, Ordering::AcqRel) {
            return;
        }
        self.queue.change(&self.key, |slot| slot.remove_contender(self.contender));
    }
}

impl Drop for QueueEntry {
    fn drop(&mut self) {
        self.leave();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn key() -> LockKey {
        LockKey::new("k").unwrap()
    }

    #[test]
    fn the_queue_is_first_come_first_served_and_ends_empty() {
        let queue = Arc::new(LocalQueue::default());
        let first = queue.join(&key(), Mode::Exclusive).unwrap();
        let mut waiters: Vec<_> = (0..3).map(|_| queue.join(&key(), Mode::Exclusive).unwrap_err()).collect();
        assert!(waiters.iter_mut().all(|waiter| waiter.take_entry().is_none()));
        drop(first);
        let second = waiters[0].take_entry().unwrap();
        // A waiter that leaves the queue is skipped, even if its turn arrives at that moment.
        waiters.remove(1);
        drop(second);
        let last = waiters[1].take_entry().unwrap();
        drop(last);
        drop(waiters);
        assert!(queue.is_empty());
    }

    #[test]
    fn a_turn_that_arrives_at_a_dropped_waiter_is_passed_on() {
        let queue = Arc::new(LocalQueue::default());
        let a = queue.join(&key(), Mode::Exclusive).unwrap();
        let (b, mut c) =
            (queue.join(&key(), Mode::Exclusive).unwrap_err(), queue.join(&key(), Mode::Exclusive).unwrap_err());
        drop(a);
        drop(b);
        assert!(c.take_entry().is_some());
        assert!(queue.is_empty());
    }

    #[test]
    fn thousands_of_waiters_leave_and_the_last_keeps_its_position() {
        let queue = Arc::new(LocalQueue::default());
        let head = queue.join(&key(), Mode::Exclusive).unwrap();
        let mut waiters: Vec<_> = (0..50_000).map(|_| queue.join(&key(), Mode::Exclusive).unwrap_err()).collect();
        let mut last = waiters.pop().unwrap();
        // Each removal is a lookup. A linear search would take minutes in a debug build.
        waiters.reverse();
        drop(waiters);
        drop(head);
        drop(last.take_entry().unwrap());
        assert!(queue.is_empty());
    }

    #[test]
    fn an_outage_counts_from_the_first_failure_and_ends_with_an_answer() {
        let queue = Arc::new(LocalQueue::default());
        let mut entry = queue.join(&key(), Mode::Exclusive).unwrap();
        let waiter = queue.join(&key(), Mode::Exclusive).unwrap_err();
        let error = Error::new(crate::ErrorKind::Unavailable, crate::Effect::None, "test", "acquire", "away");
        let start = Moment::now();
        let later = start.saturating_add(Duration::from_secs(1));
        entry.note_failure(start, &error);
        assert_eq!(entry.note_failure(later, &error).since, start);
        assert_eq!(waiter.outage().unwrap().since, start);
        entry.note_answer();
        assert!(waiter.outage().is_none() && entry.outage().is_none());
    }
}
