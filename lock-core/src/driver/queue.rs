//! The local queue: tasks of one `Locks` that want the same key wait in memory, first come, first served, for a *turn*
//! to contend at the store. A writer has its turn alone, until it has released the lock. Readers and permits have theirs
//! [together](turns), until their grants.
//!
//! If the tasks ahead meet an outage, it also counts against the timeout of each waiting task, from that task's
//! arrival. A waiting task cuts their retry pauses short, so that it does not give up without a recent attempt.

mod key_queue;
mod turns;

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use self::key_queue::{Contender, KeyQueue, WaiterState};
pub(super) use self::key_queue::{Delay, Outage};
use super::HeldLease;
use super::fairness::Allowance;
use crate::backend::{Blocker, Stop};
use crate::{Error, LockKey, Mode, Moment};

/// One queue per key that a task of this process wants or holds. Other keys use no memory.
#[derive(Debug, Default)]
pub(crate) struct LocalQueue {
    by_key: Mutex<HashMap<LockKey, KeyQueue>>,
    next_ticket: AtomicU64,
}

impl LocalQueue {
    /// Returns an entry with a turn, or a waiter.
    pub(super) fn join(
        self: &Arc<Self>,
        key: &LockKey,
        mode: Mode,
        gives_up_at: Option<Moment>,
    ) -> Result<QueueEntry, Waiter> {
        let mut by_key = self.by_key();
        let queue = by_key.entry(key.clone()).or_default();
        if queue.is_open(mode) {
            return Ok(self.enter(queue, key, Contender::with_turn(mode)));
        }
        let waiter = Arc::new(WaiterState { mode, gives_up_at, ..WaiterState::default() });
        let ticket = self.next_ticket.fetch_add(1, Ordering::Relaxed);
        queue.add_waiter(ticket, &waiter);
        Err(Waiter { queue: Arc::clone(self), key: key.clone(), ticket, state: Some(waiter), answers: queue.answers })
    }

    /// Returns what the backend has named as the reason why the tasks that want `key` must wait.
    pub(super) fn blocker(&self, key: &LockKey) -> Option<Blocker> {
        self.by_key().get(key)?.blocker()
    }

    /// Returns when the tasks that want `key` have last seen the lock change hands.
    pub(super) fn changed_hands_at(&self, key: &LockKey) -> Option<Moment> {
        self.by_key().get(key)?.changed_hands_at()
    }

    /// Returns at most `count` of the leases that hold `key` in this process, or are being released.
    pub(super) fn holders(&self, key: &LockKey, count: usize) -> Vec<Arc<HeldLease>> {
        self.by_key().get(key).into_iter().flat_map(KeyQueue::holders).take(count).filter_map(Weak::upgrade).collect()
    }

    /// Whether the holders in this process alone leave no room for a claim with `mode`.
    pub(super) fn is_filled(&self, key: &LockKey, mode: Mode) -> bool {
        self.by_key().get(key).is_some_and(|queue| queue.is_filled(mode))
    }

    /// Returns a writer's entry that never waits for a turn.
    pub(super) fn bypass(self: &Arc<Self>, key: &LockKey) -> QueueEntry {
        self.enter(self.by_key().entry(key.clone()).or_default(), key, Contender::without_turn(Mode::Exclusive))
    }

    /// Returns an entry for one attempt, with a turn if one is free. Fails with the holders if this process holds or
    /// is releasing the lock, and either a holder or `mode` is exclusive.
    pub(super) fn try_join(self: &Arc<Self>, key: &LockKey, mode: Mode) -> Result<QueueEntry, Vec<Arc<HeldLease>>> {
        let mut by_key = self.by_key();
        let queue = by_key.entry(key.clone()).or_default();
        if queue.writers > 0 || (mode.is_exclusive() && queue.holders().next().is_some()) {
            return Err(queue.holders().filter_map(Weak::upgrade).collect());
        }
        let contender = if queue.is_open(mode) { Contender::with_turn(mode) } else { Contender::without_turn(mode) };
        Ok(self.enter(queue, key, contender))
    }

    /// Removes a lease, which has taken over an entry.
    pub(super) fn leave(&self, held: &HeldLease, had_turn: bool) {
        self.change(&held.grant.claim.key, |queue| queue.remove_holder(held, had_turn));
    }

    /// Wakes every waiter, to check its state again.
    pub(super) fn wake_all(&self) {
        self.by_key().values().for_each(KeyQueue::wake);
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.by_key().is_empty()
    }

    fn enter(self: &Arc<Self>, queue: &mut KeyQueue, key: &LockKey, contender: Contender) -> QueueEntry {
        queue.add_contender(contender);
        QueueEntry::new(Arc::clone(self), key.clone(), contender, queue.answers)
    }

    /// Changes the queue of `key`, and gives a turn to each waiter that may then contend.
    fn change(&self, key: &LockKey, change: impl FnOnce(&mut KeyQueue)) {
        let mut by_key = self.by_key();
        let Some(queue) = by_key.get_mut(key) else { return };
        change(queue);
        queue.pass_turns();
        if queue.is_idle() {
            by_key.remove(key);
        }
    }

    fn by_key(&self) -> MutexGuard<'_, HashMap<LockKey, KeyQueue>> {
        self.by_key.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn outage(&self, key: &LockKey) -> Option<Outage> {
        self.by_key().get(key).and_then(|queue| queue.outage().cloned())
    }
}

/// A task that waits for its turn. Dropping it leaves the queue, or passes the turn on if it has arrived.
#[derive(Debug)]
pub(crate) struct Waiter {
    queue: Arc<LocalQueue>,
    key: LockKey,
    ticket: u64,
    state: Option<Arc<WaiterState>>,
    /// The key's count of answers from the store when the task arrived.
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
        let contender = Contender::with_turn(waiter.mode);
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
        let by_key = self.queue.by_key();
        let Some(queue) = by_key.get(&self.key) else { return Ahead::Waiters };
        if !queue.is_first(self.ticket) {
            return Ahead::Waiters;
        }
        if queue.writers == 0 {
            return Ahead::Contender;
        }
        queue.holders().find_map(Weak::upgrade).map_or(Ahead::Contender, Ahead::Holder)
    }

    /// Returns the outage that the tasks ahead have seen.
    pub(super) fn outage(&self) -> Option<Outage> {
        self.queue.outage(&self.key)
    }

    /// Returns why the turn has not arrived.
    pub(super) fn delay(&self) -> Delay {
        match (self.queue.by_key().get(&self.key), &self.state) {
            (Some(queue), Some(waiter)) if !queue.is_busy() => queue.delay(waiter.mode, self.answers),
            _ => Delay::Contended,
        }
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        let Some(waiter) = self.state.take() else { return };
        self.queue.change(&self.key, |queue| {
            // The turn cannot arrive after this check, because the mutex is locked.
            if waiter.has_turn.load(Ordering::Acquire) {
                queue.remove_contender(Contender::with_turn(waiter.mode));
            } else {
                queue.remove_waiter(self.ticket);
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
    /// The key's count of answers from the store when the task arrived.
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
        if let Some(queue) = self.queue.by_key().get_mut(&self.key) {
            queue.add_holder(self.contender, held);
            queue.pass_turns();
            queue.wake_first();
        }
    }

    /// Records that the store did not answer, at least since `since`. Returns the outage.
    pub(super) fn note_failure(&mut self, since: Moment, error: &Error) -> Outage {
        self.set_waiting(false, |queue| queue.note_failure(since, error))
    }

    /// Whether the store has answered any task of this queue.
    pub(super) fn was_ever_answered(&self) -> bool {
        self.queue.by_key().get(&self.key).is_some_and(|queue| queue.answers > 0)
    }

    /// Records that the store has answered.
    pub(super) fn note_answer(&self) {
        self.queue.change(&self.key, KeyQueue::note_answer);
    }

    /// Records that the store has answered "busy" to the call that `stop` belongs to.
    pub(super) fn note_waiting(&mut self, stop: &Stop) {
        self.set_waiting(true, |queue| {
            queue.note_waiting(stop);
            queue.pass_turns();
            queue.wake_first();
        });
    }

    /// Lets the tasks behind this one shorten its step back.
    pub(super) fn note_step_back(&self, allowance: Allowance) {
        if self.has_turn() {
            self.queue.change(&self.key, |queue| queue.note_step_back(allowance));
        }
    }

    fn set_waiting<T>(&mut self, is_waiting: bool, then: impl FnOnce(&mut KeyQueue) -> T) -> T {
        let mut by_key = self.queue.by_key();
        let queue = by_key.get_mut(&self.key).expect("the queue has this entry");
        queue.remove_contender(self.contender);
        self.contender.is_waiting = is_waiting;
        queue.add_contender(self.contender);
        then(queue)
    }

    /// Returns why the grant has not arrived.
    pub(super) fn delay(&self) -> Delay {
        match self.queue.by_key().get(&self.key) {
            Some(queue) if !self.contender.is_waiting => queue.delay(self.contender.mode, self.answers),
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
        self.queue.change(&self.key, |queue| queue.remove_contender(self.contender));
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
        let first = queue.join(&key(), Mode::Exclusive, None).unwrap();
        let mut waiters: Vec<_> = (0..3).map(|_| queue.join(&key(), Mode::Exclusive, None).unwrap_err()).collect();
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
        let a = queue.join(&key(), Mode::Exclusive, None).unwrap();
        let (b, mut c) = (
            queue.join(&key(), Mode::Exclusive, None).unwrap_err(),
            queue.join(&key(), Mode::Exclusive, None).unwrap_err(),
        );
        drop(a);
        drop(b);
        assert!(c.take_entry().is_some());
        assert!(queue.is_empty());
    }

    #[test]
    fn thousands_of_waiters_leave_and_the_last_keeps_its_position() {
        let queue = Arc::new(LocalQueue::default());
        let head = queue.join(&key(), Mode::Exclusive, None).unwrap();
        let mut waiters: Vec<_> = (0..50_000).map(|_| queue.join(&key(), Mode::Exclusive, None).unwrap_err()).collect();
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
        let mut entry = queue.join(&key(), Mode::Exclusive, None).unwrap();
        let waiter = queue.join(&key(), Mode::Exclusive, None).unwrap_err();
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
