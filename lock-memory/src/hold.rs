//! The claims that hold a lock.

use std::collections::{BTreeSet, HashMap};

use lock_core::backend::{Claim, ClaimId, Grant, Inspection, Predecessors, Renew};
use lock_core::{FencingToken, Moment, Owner};

/// The claims that hold a lock: those of one writer, which may have re-entered the lock, or a group of readers and
/// permits. Each claim has its own ttl. After a claim with a long ttl is released, the hold therefore ends with the
/// shorter ttls of the others.
///
/// There may be thousands of claims, so adding, renewing or removing one takes logarithmic time.
#[derive(Debug)]
pub(crate) struct Hold {
    /// `None` for a group.
    writer: Option<Owner>,
    token: FencingToken,
    claims: HashMap<ClaimId, HeldClaim>,
    by_end: BTreeSet<(Moment, ClaimId)>,
}

#[derive(Debug)]
struct HeldClaim {
    claim: Claim,
    ends: Moment,
}

impl Hold {
    /// Creates an empty hold for the mode and owner of `first`. The caller then adds that claim.
    pub(crate) fn new(first: &Claim, token: FencingToken) -> Self {
        let writer = first.mode.is_exclusive().then_some(first.owner);
        Self { writer, token, claims: HashMap::new(), by_end: BTreeSet::new() }
    }

    pub(crate) const fn writer(&self) -> Option<Owner> {
        self.writer
    }

    /// Whether the claim is a repetition or a re-entry, and so never waits.
    pub(crate) fn is_repeat_or_reentry(&self, claim: &Claim) -> bool {
        match self.writer {
            Some(writer) => claim.mode.is_exclusive() && claim.owner == writer,
            None => self.claims.contains_key(&claim.id),
        }
    }

    /// Whether the claim may hold the lock together with the current holders.
    pub(crate) fn admits(&self, claim: &Claim) -> bool {
        let holders = match self.writer {
            Some(_) => Predecessors { writers: 1, others: 0 },
            None => Predecessors { writers: 0, others: self.claims.len() },
        };
        holders.admit(claim.mode)
    }

    /// Adds a claim. If the claim is already part of the hold, its ttl restarts, and it still counts once.
    pub(crate) fn add(&mut self, claim: &Claim, now: Moment) -> Grant {
        let ttl = claim.lease.ttl();
        self.remove(claim.id);
        let ends = now.saturating_add(ttl);
        self.claims.insert(claim.id, HeldClaim { claim: claim.clone(), ends });
        self.by_end.insert((ends, claim.id));
        Grant::new(claim.clone(), now, ttl).with_fencing_token(self.token)
    }

    /// Restarts the claim's ttl. Returns `false` if the claim is not part of the hold.
    pub(crate) fn renew(&mut self, renew: &Renew<'_>, now: Moment) -> bool {
        let id = renew.grant.claim.id;
        let Some(held) = self.claims.get_mut(&id) else { return false };
        self.by_end.remove(&(held.ends, id));
        let ends = now.saturating_add(renew.ttl);
        // Only the last renewal shortens the lease. Any other may come from a keeper that has stalled, and would undo
        // an extension.
        held.ends = if renew.last { ends } else { ends.max(held.ends) };
        self.by_end.insert((held.ends, id));
        true
    }

    /// Removes a claim. Returns `false` if the claim is not part of the hold.
    pub(crate) fn remove(&mut self, id: ClaimId) -> bool {
        let Some(held) = self.claims.remove(&id) else { return false };
        self.by_end.remove(&(held.ends, id));
        true
    }

    /// Removes the claims whose ttl has ended.
    pub(crate) fn expire(&mut self, now: Moment) {
        while let Some(&(ends, id)) = self.by_end.first() {
            if ends > now {
                return;
            }
            self.remove(id);
        }
    }

    /// When the hold ends if no claim is renewed; `None` if there is no claim.
    pub(crate) fn ends(&self) -> Option<Moment> {
        self.by_end.last().map(|&(ends, _)| ends)
    }

    /// When a waiter may be admitted if no claim is renewed. In a group, the end of any claim makes room.
    pub(crate) fn makes_room_at(&self) -> Option<Moment> {
        if self.writer.is_some() { self.ends() } else { self.by_end.first().map(|&(ends, _)| ends) }
    }

    pub(crate) fn inspect(&self, now: Moment) -> Inspection {
        let mut seen = Inspection::default();
        let latest_first = self.by_end.iter().rev().filter_map(|(_, id)| self.claims.get(id));
        seen.held = true;
        seen.holder = self.writer.map(|writer| format!("{:032x}", writer.bits()));
        seen.holders = u64::try_from(self.claims.len()).ok().filter(|_| self.writer.is_none());
        seen.label = latest_first.filter_map(|held| held.claim.label.as_deref()).next().map(str::to_owned);
        seen.fencing_token = Some(self.token);
        seen.remaining = self.ends().map(|ends| ends.saturating_duration_since(now));
        seen
    }
}
