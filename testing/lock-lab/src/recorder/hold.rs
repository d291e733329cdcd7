//! The leases of a play: from each grant until the lease ended, and what the holder did afterwards.

use std::sync::Arc;

use lock_testkit::history::{Event, Op, Phase};

use super::step::{Step, Who};
use crate::recording::EventKind;

/// A lock that a client was granted.
#[derive(Debug)]
pub(super) struct Hold {
    number: u64,
    actor: Arc<str>,
    pub(super) key: Arc<str>,
    pub(super) granted_ns: u64,
    /// The last deadline.
    deadline_ns: u64,
    /// When the client began to release the lock, or learned that the lock was lost.
    over_ns: Option<u64>,
    /// When the client got the answer to its release.
    answered_ns: Option<u64>,
    /// When the client last acted as the holder.
    pub(super) acted_ns: u64,
}

impl Hold {
    fn new(granted: &Event, number: u64) -> Self {
        Self {
            number,
            actor: Arc::clone(&granted.actor),
            key: Arc::clone(&granted.key),
            granted_ns: granted.t_ns,
            deadline_ns: granted.deadline_ns.unwrap_or(u64::MAX),
            over_ns: None,
            answered_ns: None,
            acted_ns: granted.t_ns,
        }
    }

    fn add(&mut self, event: &Event) {
        let t_ns = event.t_ns;
        match (event.op, event.phase) {
            (Op::Renew, Phase::Ok) if t_ns <= self.deadline_ns => {
                self.deadline_ns = event.deadline_ns.unwrap_or(u64::MAX);
            }
            // The keeper may have renewed the lease since the last event.
            (Op::Affirm, _) => {
                self.deadline_ns = self.deadline_ns.max(event.deadline_ns.unwrap_or(0));
                self.acted_ns = t_ns;
            }
            (Op::Stop, _) => {
                self.deadline_ns = event.deadline_ns.unwrap_or(self.deadline_ns);
                self.over_ns.get_or_insert(t_ns);
            }
            (Op::Renew, Phase::NotHeld) | (Op::Release, Phase::Invoke) => {
                self.over_ns.get_or_insert(t_ns);
            }
            (Op::Release, _) => self.answered_ns = Some(t_ns),
            _ => {}
        }
    }

    pub(super) fn who(&self) -> Who {
        Who::client(&self.actor)
    }

    /// Whether this is the acquisition of the event.
    pub(super) fn is_of(&self, event: &Event) -> bool {
        event.hold == Some(self.number)
    }

    /// Until when the client held the lock and its lease was running.
    pub(super) fn ended_ns(&self) -> u64 {
        self.over_ns.map_or(self.deadline_ns, |over_ns| over_ns.min(self.deadline_ns))
    }

    /// Whether the lease ended with this event.
    pub(super) fn ended_with(&self, event: &Event) -> bool {
        self.is_of(event) && self.over_ns == Some(event.t_ns) && event.t_ns <= self.deadline_ns
    }

    /// Whether the lease ended by itself. It also does if the client has begun to release the lock, but the release is
    /// still on its way.
    fn has_expired(&self) -> bool {
        let is_late = |answered_ns| answered_ns > self.deadline_ns;
        self.over_ns.is_none_or(|over_ns| over_ns > self.deadline_ns) || self.answered_ns.is_some_and(is_late)
    }
}

/// The holds of all locks whose names contain `key`, in the order of their grants.
pub(super) fn all(events: &[Event], key: &str) -> Vec<Hold> {
    let mut holds: Vec<Hold> = Vec::new();
    for event in events {
        match (event.op, event.phase, event.hold) {
            (Op::Acquire, Phase::Ok, Some(number)) if event.key.contains(key) => holds.push(Hold::new(event, number)),
            (Op::Write, ..) => {
                let holder = holds.iter_mut().rev().find(|hold| hold.actor == event.actor && hold.over_ns.is_none());
                holder.into_iter().for_each(|hold| hold.acted_ns = event.t_ns);
            }
            _ => holds.iter_mut().filter(|hold| hold.is_of(event)).for_each(|hold| hold.add(event)),
        }
    }
    holds
}

/// The ends of the leases that ended by themselves.
pub(super) fn expiries(holds: &[Hold]) -> impl Iterator<Item = Step> {
    let expired = holds.iter().filter(|hold| hold.has_expired());
    expired.map(|hold| Step::new(hold.deadline_ns, hold.who(), EventKind::LeaseEnds, "its lease ends".into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_ends_with_the_release_or_at_the_last_deadline() {
        let event = |t_ns, op, phase, deadline_ns| {
            let mut event = Event::new(t_ns, "a", "k", op, phase);
            (event.hold, event.deadline_ns) = (Some(1), deadline_ns);
            event
        };
        let granted = event(10, Op::Acquire, Phase::Ok, Some(100));
        let extended = event(50, Op::Renew, Phase::Ok, Some(150));
        let releases = |t_ns| event(t_ns, Op::Release, Phase::Invoke, None);
        let released = |t_ns| event(t_ns, Op::Release, Phase::Ok, None);
        for (events, ended_ns, has_expired) in [
            (vec![granted.clone()], 100, true),
            (vec![granted.clone(), extended.clone()], 150, true),
            (vec![granted.clone(), releases(60), released(70)], 60, false),
            (vec![granted.clone(), extended, releases(160)], 150, true),
            // The release is late, so the store ends the lease.
            (vec![granted, releases(60), released(120)], 60, true),
        ] {
            let hold = &all(&events, "k")[0];
            assert_eq!((hold.ended_ns(), hold.has_expired()), (ended_ns, has_expired), "{events:?}");
        }
    }
}
