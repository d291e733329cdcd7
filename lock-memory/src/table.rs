//! The algorithm of [`Memory`](crate::Memory): a FIFO queue lock with leases. It follows no published algorithm.
//!
//! 1. **Acquire.** If the lock is free, the claim gets it, with the next fencing token. The claims that hold a lock
//!    together form its *hold*. An exclusive claim joins the hold if its owner is the writer. A reader or a permit
//!    joins it if the holders admit it and nobody waits. Any other claim joins the end of the queue.
//! 2. **Renew.** If the claim still holds the lock, its ttl restarts. Only its last renewal can shorten it.
//! 3. **Release.** The claim leaves the hold, as it does at the end of its ttl. In the same step, the waiters get
//!    the lock in their order, until one is not admitted.
//!
//! The table does no I/O and reads no clock: the caller passes the time.

use std::collections::HashMap;
use std::sync::Arc;

use lock_core::backend::{Claim, Grant, Inspection, Renew};
use lock_core::{FencingToken, LockKey, Moment};
use tokio::sync::{Notify, oneshot};

use crate::hold::Hold;
use crate::queue::{Queue, Ticket, Waiter};

/// While the table has fewer keys than this, it removes an expired entry only when a request uses its key.
pub(crate) const MIN_SWEEP_SIZE: usize = 64;

/// All locks of one [`Memory`](crate::Memory). A key without a holder and waiters has no entry.
#[derive(Debug)]
pub(crate) struct Table {
    pub(crate) entries: HashMap<LockKey, Entry>,
    last_token: u64,
    last_ticket: Ticket,
    sweep_at: usize,
    /// Whether a test has begun an outage.
    pub(crate) is_down: bool,
}

/// The result of [`Table::join`].
#[derive(Debug)]
pub(crate) enum Joined {
    /// The claim has the lock.
    Granted(Grant),
    /// The claim waits in the queue.
    Queued(Queued),
}

/// The waiter's side of a queue entry.
#[derive(Debug)]
pub(crate) struct Queued {
    pub(crate) ticket: Ticket,
    /// Receives the grant. Close it before leaving the queue, so that no grant can arrive unnoticed.
    pub(crate) grant: oneshot::Receiver<Grant>,
    /// Notified when the entry has become the first, or when the hold ends earlier than the first waiter expects.
    pub(crate) recheck: Arc<Notify>,
}

#[derive(Debug, Default)]
pub(crate) struct Entry {
    hold: Option<Hold>,
    pub(crate) queue: Queue,
}

impl Table {
    pub(crate) fn new() -> Self {
        Self {
            entries: HashMap::new(),
            last_token: 0,
            last_ticket: Ticket::default(),
            sweep_at: MIN_SWEEP_SIZE,
            is_down: false,
        }
    }

    /// Grants the lock if the claim is admitted and nobody waits, or if it is a repetition or a re-entry.
    pub(crate) fn try_join(&mut self, claim: &Claim, now: Moment) -> Option<Grant> {
        self.update(&claim.key, now, |entry, last_token| entry.grant(claim, now, last_token))
    }

    /// As [`try_join`](Self::try_join), but adds the claim to the queue if the lock is not granted.
    pub(crate) fn join(&mut self, claim: &Claim, now: Moment) -> Joined {
        let ticket = self.last_ticket.next();
        self.update(&claim.key, now, |entry, last_token| {
            if let Some(grant) = entry.grant(claim, now, last_token) {
                return Joined::Granted(grant);
            }
            let (sender, grant) = oneshot::channel();
            let recheck = Arc::new(Notify::new());
            entry.queue.join(ticket, Waiter { claim: claim.clone(), grant: sender, recheck: Arc::clone(&recheck) });
            Joined::Queued(Queued { ticket, grant, recheck })
        })
    }

    /// Restarts the claim's ttl. Returns `false` if the claim does not hold the lock.
    pub(crate) fn renew(&mut self, renew: &Renew<'_>, now: Moment) -> bool {
        let key = &renew.grant.claim.key;
        self.update(key, now, |entry, _| entry.hold.as_mut().is_some_and(|hold| hold.renew(renew, now)))
    }

    /// Releases the claim. Returns `false` if the claim does not hold the lock.
    pub(crate) fn release(&mut self, claim: &Claim, now: Moment) -> bool {
        self.update(&claim.key, now, |entry, _| entry.end(claim))
    }

    /// Hands the lock over if the hold has ended. If `ticket` is the first waiter, returns when it may be admitted.
    /// That waiter must call this again at that time.
    pub(crate) fn watch(&mut self, key: &LockKey, ticket: Ticket, now: Moment) -> Option<Moment> {
        self.update(key, now, |entry, _| {
            let ends = entry.hold.as_ref()?.makes_room_at()?;
            entry.queue.watch(ticket, ends).then_some(ends)
        })
    }

    /// Removes a waiter. Does nothing if the waiter has already been served.
    pub(crate) fn leave(&mut self, key: &LockKey, ticket: Ticket, now: Moment) {
        self.update(key, now, |entry, _| drop(entry.queue.leave(ticket)));
    }

    /// Releases the claim, and removes it from the queue.
    pub(crate) fn abandon(&mut self, claim: &Claim, now: Moment) {
        self.update(&claim.key, now, |entry, _| {
            entry.end(claim);
            entry.queue.abandon(claim.owner, claim.id);
        });
    }

    /// Releases the lock for every claim. Returns `false` if the lock is free.
    pub(crate) fn force_release(&mut self, key: &LockKey, now: Moment) -> bool {
        self.update(key, now, |entry, _| entry.hold.take().is_some())
    }

    pub(crate) fn inspect(&mut self, key: &LockKey, now: Moment) -> Inspection {
        self.update(key, now, |entry, _| entry.inspect(now))
    }

    pub(crate) fn held(&self, prefix: &str, now: Moment) -> Vec<LockKey> {
        let begins = |key: &LockKey| key.as_str().starts_with(prefix);
        let held = self.entries.iter().filter(|(key, entry)| begins(key) && entry.is_held(now));
        held.map(|(key, _)| key.clone()).collect()
    }

    /// The number of keys that have an entry.
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Applies a change to the entry of a key. Every change goes through this function. It removes expired claims,
    /// applies the change, hands a free lock to the next waiter, and removes an empty entry. A free lock therefore has
    /// no waiters, and a new claim cannot overtake a waiter.
    fn update<T>(&mut self, key: &LockKey, now: Moment, change: impl FnOnce(&mut Entry, &mut u64) -> T) -> T {
        self.sweep(now);
        let entry = self.entries.entry(key.clone()).or_default();
        entry.serve(now, &mut self.last_token);
        let answer = change(entry, &mut self.last_token);
        entry.serve(now, &mut self.last_token);
        if entry.hold.is_none() {
            self.entries.remove(key);
        }
        answer
    }

    /// Removes expired entries that no operation has accessed. This happens whenever the table has doubled, so the cost
    /// per key is constant on average.
    fn sweep(&mut self, now: Moment) {
        if self.entries.len() >= self.sweep_at {
            self.entries.retain(|_, entry| entry.is_held(now) || !entry.queue.is_empty());
            self.sweep_at = MIN_SWEEP_SIZE.max(self.entries.len() * 2);
        }
    }
}

impl Entry {
    fn grant(&mut self, claim: &Claim, now: Moment, last_token: &mut u64) -> Option<Grant> {
        let may_join = |hold: &Hold| hold.is_repeat_or_reentry(claim) || (self.queue.is_empty() && hold.admits(claim));
        self.hold.as_ref().is_none_or(may_join).then(|| self.add(claim, now, last_token))
    }

    fn add(&mut self, claim: &Claim, now: Moment, last_token: &mut u64) -> Grant {
        let hold = self.hold.get_or_insert_with(|| {
            *last_token += 1;
            Hold::new(claim, FencingToken::new(*last_token))
        });
        hold.add(claim, now)
    }

    /// Removes the claim from the hold. The hold ends with its last claim.
    fn end(&mut self, claim: &Claim) -> bool {
        let ended = self.hold.as_mut().is_some_and(|hold| hold.remove(claim.id));
        self.hold.take_if(|hold| hold.ends().is_none());
        ended
    }

    /// Removes expired claims. Grants the lock to the waiters in order, until one is not admitted. If a writer gets the
    /// lock, the other exclusive waiters of its owner get it too. Then makes sure that the first remaining waiter has a
    /// timer.
    fn serve(&mut self, now: Moment, last_token: &mut u64) {
        if let Some(hold) = &mut self.hold {
            hold.expire(now);
        }
        self.hold.take_if(|hold| hold.ends().is_none());
        while let Some(first) = self.pop_admitted() {
            self.deliver(first, now, last_token);
            while let Some(writer) = self.hold.as_ref().and_then(Hold::writer)
                && let Some(next) = self.queue.pop_of(writer)
            {
                self.deliver(next, now, last_token);
            }
        }
        if let Some(ends) = self.hold.as_ref().and_then(Hold::makes_room_at) {
            self.queue.ensure_watched(ends);
        }
    }

    /// Removes and returns the first waiter, if the lock is free or its holders admit that waiter.
    fn pop_admitted(&mut self) -> Option<Waiter> {
        self.queue.pop_if(|claim| self.hold.as_ref().is_none_or(|hold| hold.admits(claim)))
    }

    /// Grants the lock to a waiter. If the grant cannot be delivered, the waiter has left, and this releases the lock
    /// again.
    fn deliver(&mut self, waiter: Waiter, now: Moment, last_token: &mut u64) {
        let Waiter { claim, grant: sender, .. } = waiter;
        if sender.send(self.add(&claim, now, last_token)).is_err() {
            self.end(&claim);
        }
    }

    fn is_held(&self, now: Moment) -> bool {
        self.hold.as_ref().and_then(Hold::ends).is_some_and(|ends| ends > now)
    }

    fn inspect(&self, now: Moment) -> Inspection {
        let mut seen = self.hold.as_ref().map_or_default(|hold| hold.inspect(now));
        seen.waiters = u64::try_from(self.queue.len()).ok();
        seen
    }
}
