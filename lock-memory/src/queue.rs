//! The waiters of one key, in the order in which they arrived.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use lock_core::backend::{Claim, ClaimId, Grant};
use lock_core::{Moment, Owner};
use tokio::sync::{Notify, oneshot};

/// The number of a queue entry: lower numbers are served first. The table uses each number once, so the ticket of an
/// entry that no longer exists never refers to another waiter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ticket(u64);

impl Ticket {
    const FIRST: Self = Self(0);
    const LAST: Self = Self(u64::MAX);

    pub(crate) fn next(&mut self) -> Self {
        self.0 += 1;
        *self
    }
}

/// The table's side of a queue entry.
#[derive(Debug)]
pub(crate) struct Waiter {
    pub(crate) claim: Claim,
    pub(crate) grant: oneshot::Sender<Grant>,
    /// Notified when the waiter must check the table again.
    pub(crate) recheck: Arc<Notify>,
}

/// The waiters of one key. Joining and leaving take logarithmic time, in whatever order the waiters leave.
///
/// Only the first waiter has a timer for the end of the current hold. The others sleep.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    waiters: BTreeMap<Ticket, Waiter>,
    /// The same waiters by owner, because all exclusive waiters of an owner get the lock together.
    by_owner: BTreeSet<(Owner, Ticket)>,
    timer: Option<Timer>,
    /// How many waiters the operations so far have accessed. Tests measure the work with it.
    #[cfg(test)]
    pub(crate) accesses: u64,
}

/// The timer that one waiter has for the end of the hold.
#[derive(Clone, Copy, Debug)]
struct Timer {
    waiter: Ticket,
    fires_at: Moment,
}

impl Queue {
    /// Adds a waiter at the end. Its ticket must be the table's newest.
    pub(crate) fn join(&mut self, ticket: Ticket, waiter: Waiter) {
        self.by_owner.insert((waiter.claim.owner, ticket));
        self.waiters.insert(ticket, waiter);
        self.count_access();
    }

    pub(crate) fn leave(&mut self, ticket: Ticket) -> Option<Waiter> {
        self.count_access();
        let waiter = self.waiters.remove(&ticket)?;
        self.by_owner.remove(&(waiter.claim.owner, ticket));
        Some(waiter)
    }

    pub(crate) fn wake_all(&self) {
        self.waiters.values().for_each(|waiter| waiter.recheck.notify_one());
    }

    /// Removes every entry of the claim.
    pub(crate) fn abandon(&mut self, owner: Owner, id: ClaimId) {
        let of_owner: Vec<_> = self.of(owner).collect();
        for ticket in of_owner {
            self.count_access();
            if self.waiters.get(&ticket).is_some_and(|waiter| waiter.claim.id == id) {
                self.leave(ticket);
            }
        }
    }

    /// Removes and returns the first waiter, if its claim is admitted.
    pub(crate) fn pop_if(&mut self, is_admitted: impl FnOnce(&Claim) -> bool) -> Option<Waiter> {
        let (&ticket, _) = self.waiters.first_key_value().filter(|(_, first)| is_admitted(&first.claim))?;
        self.leave(ticket)
    }

    /// Removes and returns the first exclusive waiter of an owner.
    pub(crate) fn pop_of(&mut self, owner: Owner) -> Option<Waiter> {
        let ticket = self.of(owner).find(|ticket| self.waiters[ticket].claim.mode.is_exclusive())?;
        self.leave(ticket)
    }

    fn of(&self, owner: Owner) -> impl Iterator<Item = Ticket> {
        self.by_owner.range((owner, Ticket::FIRST)..=(owner, Ticket::LAST)).map(|&(_, ticket)| ticket)
    }

    /// Records that this waiter sets a timer for the end of the hold. Returns `false` if it is not the first waiter.
    pub(crate) fn watch(&mut self, ticket: Ticket, ends: Moment) -> bool {
        let is_first = self.waiters.first_key_value().is_some_and(|(first, _)| *first == ticket);
        if is_first {
            self.timer = Some(Timer { waiter: ticket, fires_at: ends });
        }
        is_first
    }

    /// Wakes the first waiter, unless its timer fires at `ends` or earlier.
    pub(crate) fn ensure_watched(&mut self, ends: Moment) {
        self.count_access();
        let Some((&first, waiter)) = self.waiters.first_key_value() else { return };
        let fires_in_time = self.timer.is_some_and(|timer| timer.waiter == first && timer.fires_at <= ends);
        if !fires_in_time {
            self.timer = Some(Timer { waiter: first, fires_at: ends });
            waiter.recheck.notify_one();
        }
    }

    fn count_access(&mut self) {
        #[cfg(test)]
        {
            self.accesses += 1;
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.waiters.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiters.is_empty()
    }
}
