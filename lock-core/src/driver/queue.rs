//! The local queue: tasks of one `Locks` that want the same key wait in memory, first come, first served, and only the
//! first contends at the store. A writer keeps this turn until it has released the lock, and a permit until its grant. A
//! reader passes it on as soon as it has a place in the store's queue, so that one release admits many readers.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use tokio::sync::Notify;

use super::HeldLease;
use crate::backend::Stop;
use crate::{Error, LockKey, Mode, Moment};

/// How many readers of one key wait at the store together. Each costs the store an entry, and requests to keep it.
const READERS_AT_STORE: usize = 100;

/// One queue per key that a task of this process wants or holds. Other keys use no memory.
#[derive(Debug, Default)]
pub(crate) struct LocalQueue {
    slots: Mutex<HashMap<LockKey, Slot>>,
    next_ticket: AtomicU64,
}

#[derive(Debug, Default)]
struct Slot {
    /// The number of queue entries, with or without the turn.
    entries: u32,
    /// How many answers of the store were seen, for any task.
    answers: u32,
    /// How many of the holders are exclusive.
    writers: u32,
    /// Whether an entry has the turn: the right to contend for the lock.
    turn_taken: bool,
    /// Whether the store has answered the entry that has the turn.
    answered: bool,
    /// The lease that holds the lock or is being released.
    holder: Option<Weak<HeldLease>>,
    crowd: Option<Box<Crowd>>,
}

/// What only a key has that a task waits for, or whose store does not answer. So a key with one holder needs little
/// memory.
#[derive(Debug, Default)]
struct Crowd {
    /// Further leases that hold the lock or are being released. Empty if the slot has no holder.
    holders: BTreeMap<u64, Weak<HeldLease>>,
    /// Sorted by ticket, and so by arrival.
    waiters: BTreeMap<u64, Arc<WaiterState>>,
    outage: Option<Outage>,
    /// The signals of the call that has last begun to wait at the store.
    contender: Option<Stop>,
}

/// A time in which the store does not answer for a key.
#[derive(Clone, Debug)]
pub(crate) struct Outage {
    pub(crate) since: Moment,
    pub(crate) last_error: Error,
}

#[derive(Debug, Default)]
struct WaiterState {
    has_turn: AtomicBool,
    wake: Notify,
}

impl LocalQueue {
    /// Returns an entry with the turn, or a waiter if another entry has the turn.
    pub(super) fn join(self: &Arc<Self>, key: &LockKey) -> Result<QueueEntry, Waiter> {
        let mut slots = self.slots();
        let (queue, key) = (Arc::clone(self), key.clone());
        let slot = slots.entry(key.clone()).or_default();
        if !slot.turn_taken {
            slot.turn_taken = true;
            slot.entries += 1;
            return Ok(QueueEntry::new(queue, key, true, slot.answers));
        }
        let waiter = Arc::new(WaiterState::default());
        let ticket = self.next_ticket.fetch_add(1, Ordering::Relaxed);
        slot.crowd().waiters.insert(ticket, Arc::clone(&waiter));
        Err(Waiter { queue, key, ticket, state: Some(waiter), answers: slot.answers })
    }

    /// Returns what the backend has named as the reason why the tasks that want `key` must wait.
    pub(super) fn blocker(&self, key: &LockKey) -> Option<String> {
        self.slots().get(key)?.crowd.as_ref()?.contender.as_ref()?.blocker()
    }

    /// Returns an entry that never waits for a turn.
    pub(super) fn bypass(self: &Arc<Self>, key: &LockKey) -> QueueEntry {
        let mut slots = self.slots();
        let slot = slots.entry(key.clone()).or_default();
        slot.entries += 1;
        QueueEntry::new(Arc::clone(self), key.clone(), false, slot.answers)
    }

    /// Returns an entry for one attempt, with the turn if it is free. Fails with the holders if this process holds or
    /// is releasing the lock, and either a holder or `mode` is exclusive.
    pub(super) fn try_join(self: &Arc<Self>, key: &LockKey, mode: Mode) -> Result<QueueEntry, Vec<Arc<HeldLease>>> {
        let mut slots = self.slots();
        let slot = slots.entry(key.clone()).or_default();
        if slot.writers > 0 || (mode.is_exclusive() && slot.holder.is_some()) {
            return Err(slot.holders().filter_map(Weak::upgrade).collect());
        }
        slot.entries += 1;
        let has_turn = !slot.turn_taken;
        slot.turn_taken = true;
        Ok(QueueEntry::new(Arc::clone(self), key.clone(), has_turn, slot.answers))
    }

    /// Records that the store has granted the lock. From now on, attempts in this process know without a request that
    /// it is held.
    pub(super) fn hold(&self, held: &Arc<HeldLease>, passes_turn: bool) {
        if let Some(slot) = self.slots().get_mut(&held.grant.claim.key) {
            slot.add_holder(held);
            slot.note_answer();
            if passes_turn {
                slot.pass_turn();
            }
            slot.wake_first();
        }
    }

    /// Removes an entry, and the lease that it holds.
    pub(super) fn leave(&self, key: &LockKey, has_turn: bool, held: Option<&HeldLease>) {
        let mut slots = self.slots();
        let Some(slot) = slots.get_mut(key) else { return };
        slot.entries -= 1;
        if let Some(held) = held {
            slot.remove_holder(held);
        }
        if has_turn {
            slot.pass_turn();
        }
        if slot.is_idle() {
            slots.remove(key);
        }
    }

    /// Wakes every waiter, to check its state again.
    pub(super) fn wake_all(&self) {
        self.slots().values().for_each(Slot::wake);
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.slots().is_empty()
    }

    fn slots(&self) -> MutexGuard<'_, HashMap<LockKey, Slot>> {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn outage(&self, key: &LockKey) -> Option<Outage> {
        self.slots().get(key).and_then(|slot| slot.outage().cloned())
    }
}

impl Slot {
    fn crowd(&mut self) -> &mut Crowd {
        self.crowd.get_or_insert_default()
    }

    fn holders(&self) -> impl Iterator<Item = &Weak<HeldLease>> {
        let further = self.crowd.iter().flat_map(|crowd| crowd.holders.values());
        self.holder.iter().chain(further)
    }

    /// The number of entries that hold nothing yet.
    fn contenders(&self) -> usize {
        let further = self.crowd.as_ref().map_or(0, |crowd| crowd.holders.len());
        self.entries as usize - usize::from(self.holder.is_some()) - further
    }

    fn add_holder(&mut self, held: &Arc<HeldLease>) {
        self.writers += u32::from(held.grant.claim.mode.is_exclusive());
        match self.holder {
            None => self.holder = Some(Arc::downgrade(held)),
            Some(_) => drop(self.crowd().holders.insert(held.id, Arc::downgrade(held))),
        }
    }

    fn remove_holder(&mut self, held: &HeldLease) {
        self.writers -= u32::from(held.grant.claim.mode.is_exclusive());
        let further = self.crowd.as_mut().map(|crowd| &mut crowd.holders);
        if self.holder.take_if(|holder| std::ptr::eq(holder.as_ptr(), held)).is_some() {
            self.holder = further.and_then(BTreeMap::pop_first).map(|(_, next)| next);
        } else if let Some(further) = further {
            further.remove(&held.id);
        }
    }

    fn waiters(&self) -> impl Iterator<Item = (&u64, &Arc<WaiterState>)> {
        self.crowd.iter().flat_map(|crowd| &crowd.waiters)
    }

    fn is_first(&self, ticket: u64) -> bool {
        self.waiters().next().is_some_and(|(first, _)| *first == ticket)
    }

    fn wake(&self) {
        for (_, waiter) in self.waiters() {
            waiter.wake.notify_one();
        }
    }

    /// Wakes the first waiter, which watches the entries ahead of it.
    fn wake_first(&self) {
        if let Some((_, first)) = self.waiters().next() {
            first.wake.notify_one();
        }
    }

    /// Passes the turn to the next waiter.
    fn pass_turn(&mut self) {
        self.answered = false;
        match self.crowd.as_mut().and_then(|crowd| crowd.waiters.pop_first()) {
            Some((_, next)) => {
                self.entries += 1;
                next.has_turn.store(true, Ordering::Release);
                next.wake.notify_one();
            }
            None => self.turn_taken = false,
        }
    }

    fn outage(&self) -> Option<&Outage> {
        self.crowd.as_ref()?.outage.as_ref()
    }

    fn note_answer(&mut self) {
        self.answers = self.answers.wrapping_add(1);
        if self.crowd.as_mut().and_then(|crowd| crowd.outage.take()).is_some() {
            self.wake();
        }
    }

    /// Whether the store has answered since `answers` was read, and no call has failed since the last answer.
    fn has_answered_since(&self, answers: u32) -> bool {
        self.answers != answers && self.outage().is_none()
    }

    fn is_idle(&self) -> bool {
        self.entries == 0 && self.waiters().next().is_none()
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
        self.state = None;
        Some(QueueEntry::new(Arc::clone(&self.queue), self.key.clone(), true, self.answers))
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

    /// Whether the lock is known to be held, here or elsewhere, or the store has answered other tasks since this one
    /// arrived.
    pub(super) fn is_contended(&self) -> bool {
        let contended = |slot: &Slot| slot.answered || slot.writers > 0 || slot.has_answered_since(self.answers);
        self.queue.slots().get(&self.key).is_some_and(contended)
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        let Some(waiter) = self.state.take() else { return };
        let mut slots = self.queue.slots();
        let Some(slot) = slots.get_mut(&self.key) else { return };
        let was_first = slot.is_first(self.ticket);
        slot.crowd().waiters.remove(&self.ticket);
        if was_first {
            slot.wake_first();
        }
        // The turn cannot arrive after this check, because the mutex is locked.
        if waiter.has_turn.load(Ordering::Acquire) {
            slot.entries -= 1;
            slot.pass_turn();
        }
        if slot.is_idle() {
            slots.remove(&self.key);
        }
    }
}

/// The entry of a task that contends for a key, or of a lease that holds it. Dropping it lets the next waiter continue.
#[derive(Debug)]
pub(crate) struct QueueEntry {
    queue: Arc<LocalQueue>,
    key: LockKey,
    has_turn: bool,
    /// How many answers were known when the task arrived.
    answers: u32,
    is_left: AtomicBool,
}

impl QueueEntry {
    fn new(queue: Arc<LocalQueue>, key: LockKey, has_turn: bool, answers: u32) -> Self {
        Self { queue, key, has_turn, answers, is_left: AtomicBool::new(false) }
    }

    /// Returns the queue, and whether this entry has the turn. The caller must leave the queue instead of this entry.
    pub(super) fn into_parts(self) -> (Arc<LocalQueue>, bool) {
        self.is_left.store(true, Ordering::Release);
        (Arc::clone(&self.queue), self.has_turn)
    }

    /// Records that the store did not answer, at least since `since`. Returns the outage.
    pub(super) fn note_failure(&self, since: Moment, error: &Error) -> Outage {
        let mut slots = self.queue.slots();
        let slot = slots.entry(self.key.clone()).or_default();
        let since = slot.outage().map_or(since, |outage| outage.since.min(since));
        let outage = Outage { since, last_error: error.clone() };
        slot.crowd().outage = Some(outage.clone());
        slot.wake();
        outage
    }

    /// Records that the store has answered.
    pub(super) fn note_answer(&self) {
        if let Some(slot) = self.queue.slots().get_mut(&self.key) {
            slot.answered |= self.has_turn;
            slot.note_answer();
        }
    }

    /// Records that the store has answered, and that the call with these signals waits for its turn there. A reader
    /// lets the next task follow it.
    pub(super) fn note_waiting(&mut self, stop: &Stop, mode: Mode) {
        self.note_answer();
        let mut slots = self.queue.slots();
        let Some(slot) = slots.get_mut(&self.key) else { return };
        slot.crowd().contender = Some(stop.clone());
        if self.has_turn && mode == Mode::Shared && slot.contenders() < READERS_AT_STORE {
            self.has_turn = false;
            slot.pass_turn();
            slot.wake_first();
        }
    }

    /// Whether the store has answered other tasks since this one arrived. If so, a wait without an answer means
    /// contention.
    pub(super) fn is_contended(&self) -> bool {
        self.queue.slots().get(&self.key).is_some_and(|slot| slot.has_answered_since(self.answers))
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
        self.queue.leave(&self.key, self.has_turn, None);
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
        let first = queue.join(&key()).unwrap();
        let mut waiters: Vec<_> = (0..3).map(|_| queue.join(&key()).unwrap_err()).collect();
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
        let a = queue.join(&key()).unwrap();
        let (b, mut c) = (queue.join(&key()).unwrap_err(), queue.join(&key()).unwrap_err());
        drop(a);
        drop(b);
        assert!(c.take_entry().is_some());
        assert!(queue.is_empty());
    }

    #[test]
    fn thousands_of_waiters_leave_and_the_last_keeps_its_position() {
        let queue = Arc::new(LocalQueue::default());
        let head = queue.join(&key()).unwrap();
        let mut waiters: Vec<_> = (0..50_000).map(|_| queue.join(&key()).unwrap_err()).collect();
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
        let entry = queue.join(&key()).unwrap();
        let waiter = queue.join(&key()).unwrap_err();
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
