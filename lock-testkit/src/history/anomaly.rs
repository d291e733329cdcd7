use std::fmt;

use super::event::Event;
use super::{busy, count, outcome, overlap, token, wake_up, write};

/// One way in which a lock can visibly fail. In Hasp's repository, `./x list` describes each of them.
///
/// # What the checks prove, and what they assume
///
/// One clock provides all timestamps, so the checks need not search for a possible order. Each check sorts the events,
/// goes through them once, and finds every violation. Two intervals that only touch do not overlap. If the events leave
/// open what happened, for example because an answer was lost or a request was pending, the check reports no violation.
///
/// The checks assume that events are recorded at the right time: the start of an acquisition or a release before its
/// request is sent, and an answer after it has arrived. A hold then lasted at least as long as its recorded interval,
/// so every overlap that is found was real. Further assumptions are documented with each anomaly.
///
/// # Readers and permits
///
/// Record them with [`Actor::acquiring_in`](super::Actor::acquiring_in). Holders overlap only if there is no order in
/// which each is [admitted](lock_core::backend::Predecessors::admit) by those before it. So an overlap is a writer
/// beside any other holder, or a permit too many. The tokens, writes and releases of readers and permits are compared
/// only with those of writers. A lock is free only if it has no holder in any mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Anomaly {
    /// Two clients held the lock at once. A hold lasts from the grant until the start of the release or the end of the
    /// actor, regardless of its deadline. No lease can prevent this, because a holder may be paused.
    ///
    /// Holds of the same owner do not overlap, because an owner may hold an exclusive lock more than once. This applies
    /// to all checks.
    RawOverlap,
    /// Two clients held the lock at once, and both were within their deadlines. A renewal moves the deadline unless it
    /// arrived after the deadline. If a holder [affirmed](super::Hold::affirmed) that it held the lock, it counts as
    /// holding it, also after its deadline.
    InLeaseOverlap,
    /// A later grant of a key has no greater fencing token than an earlier one. If two grants were pending at the same
    /// time, either may be the later one. Two grants may have the same token if one owner held the lock without
    /// interruption.
    TokenRegression,
    /// A client wrote to the protected resource based on a value that another client had replaced in the meantime.
    ///
    /// Assumption: reads and writes are recorded in the order in which the resource executed them.
    LostUpdate,
    /// A resource accepted an older token after a newer one. If some writes have no token, the anomaly is that the
    /// resource accepted the write of an earlier holder after that of a later holder. A resource that checks tokens
    /// never does this. Compare it with a resource that does not check them, to see what tokens prevent.
    ///
    /// Assumption: the accepted writes have [the resource's own count](super::Hold::wrote_as), or are recorded in the
    /// order in which the resource accepted them. Of two holders without tokens, the later one is the one whose grant
    /// was answered later.
    StaleWriteAccepted,
    /// A new client could not get the lock in time. A probe without an outcome counts as failed.
    ///
    /// Assumption: no client uses the lock any more when the probe starts.
    Stuck,
    /// A lock was gone before its holder's deadline, although the holder had not released it. An
    /// [affirmation](super::Hold::affirmed) does not move the deadline for this check.
    Stolen,
    /// The only waiter was granted the lock too late: after its bound had passed since the lock was [found
    /// free](super::History::found_free_for). Or it was never granted the lock although it kept waiting.
    ///
    /// Assumption: the waiter was the only one. If another client was granted the lock within the bound, this was not
    /// so, and the check reports no violation.
    LostWakeup,
    /// The store counts fewer holds of an owner than there must be, or more than there can be. A hold may or may not be
    /// counted while its acquisition or release is pending or has an unknown effect, and after its deadline.
    ///
    /// Assumption: the owner did nothing while the store was [read](super::History::found_count).
    CountCorruption,
    /// An attempt ended with "busy", although no other client can have had the lock at any instant of the attempt.
    /// Another client can have had it in three cases: its hold was not known to be gone, its attempt was pending (and
    /// may have had a queue entry), or its attempt had an unknown effect. If a hold is not known to be gone, for
    /// example because its actor was killed, it counts until the lock is [found free](super::History::found_free). It
    /// may outlast its deadline, because the store decides how long it keeps an entry. Other readers and permits
    /// count only while they wait, or if together they do not admit the attempt.
    ///
    /// Assumption: every client that uses the key is recorded, and a refused attempt leaves nothing in the store.
    UnjustifiedBusy,
    /// A release answered "released" although the lock belonged to another client or was known to be lost. Or an
    /// acquire reported a failure without effect, although the client then held the lock.
    ///
    /// Assumption: the names of actors are unique.
    DishonestOutcome,
}

impl Anomaly {
    /// All anomalies.
    pub const ALL: [Self; 11] = [
        Self::RawOverlap,
        Self::InLeaseOverlap,
        Self::TokenRegression,
        Self::LostUpdate,
        Self::StaleWriteAccepted,
        Self::Stuck,
        Self::Stolen,
        Self::LostWakeup,
        Self::CountCorruption,
        Self::UnjustifiedBusy,
        Self::DishonestOutcome,
    ];

    /// What it means, in half a line: "two clients held the lock at the same time".
    #[must_use]
    pub const fn summary(self) -> &'static str {
        match self {
            Self::RawOverlap => "two clients held the lock at the same time, one of them possibly past its deadline",
            Self::InLeaseOverlap => "two clients held the lock at the same time, both before their deadlines",
            Self::TokenRegression => "a later grant had a fencing token that was not greater than an earlier one",
            Self::LostUpdate => "a write overwrote another client's update that it had not read",
            Self::StaleWriteAccepted => {
                "the resource accepted a write of an earlier holder after one of a later holder"
            }
            Self::Stuck => "a new client could not acquire a lock that should have been free",
            Self::Stolen => "a holder lost the lock before its deadline, through no act of its own",
            Self::LostWakeup => "a waiter went on waiting after the lock had become free",
            Self::CountCorruption => "the store counted more or fewer holds of an owner than the owner had",
            Self::UnjustifiedBusy => "an acquire was refused as busy although the lock was free",
            Self::DishonestOutcome => "an acquire or a release reported something other than what had happened",
        }
    }

    /// Whether the protected data can be damaged. If not, the lock is safe, and only time is lost: a client waits for
    /// longer than it must, or for ever.
    ///
    /// Two holders at once are not the only cause of damage. If tokens do not grow, the resource accepts an earlier
    /// holder's write. A stolen lock, or a count that is too low, is free while its holder relies on it. A client that
    /// gets a false answer keeps a result that no lock protected.
    #[must_use]
    pub const fn is_unsafe(self) -> bool {
        !matches!(self, Self::Stuck | Self::LostWakeup | Self::UnjustifiedBusy)
    }

    /// Searches the events, which may be in any order. It takes O(n log n) steps. Each permit adds one step for each
    /// semaphore size that is in use.
    ///
    /// There is one violation for each hold, write or answer that is wrong, together with the earlier event that it
    /// conflicts with. There is not one for each conflicting pair.
    #[must_use]
    pub fn find(self, events: &[Event]) -> Vec<Violation> {
        let mut in_order: Vec<&Event> = events.iter().collect();
        if !in_order.is_sorted_by_key(|event| event.t_ns) {
            in_order.sort_by_key(|event| event.t_ns);
        }
        let evidence = match self {
            Self::RawOverlap => overlap::raw(&in_order),
            Self::InLeaseOverlap => overlap::in_lease(&in_order),
            Self::TokenRegression => token::regressions(&in_order),
            Self::LostUpdate => write::lost_updates(&in_order),
            Self::StaleWriteAccepted => write::stale_writes(&in_order),
            Self::Stuck => outcome::stuck(&in_order),
            Self::Stolen => outcome::stolen(&in_order),
            Self::LostWakeup => wake_up::lost(&in_order),
            Self::CountCorruption => count::corruptions(&in_order),
            Self::UnjustifiedBusy => busy::unjustified(&in_order),
            Self::DishonestOutcome => outcome::dishonest(&in_order),
        };
        evidence
            .into_iter()
            .map(|events| Violation { anomaly: self, events: events.into_iter().cloned().collect() })
            .collect()
    }
}

impl fmt::Display for Anomaly {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// An anomaly that was found, with the events that prove it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Violation {
    /// The kind of anomaly.
    pub anomaly: Anomaly,
    /// The events that prove it; never empty.
    pub events: Vec<Event>,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:", self.anomaly)?;
        for Event { t_ns, actor, key, op, phase, mode, token, deadline_ns, value, position, .. } in &self.events {
            write!(f, " [{t_ns} ns, {actor}: {op:?} `{key}` {phase:?}")?;
            if !mode.is_exclusive() {
                write!(f, ", {mode}")?;
            }
            for (name, number) in
                [("token", token), ("deadline", deadline_ns), ("value", value), ("position", position)]
            {
                if let Some(number) = number {
                    write!(f, ", {name} {number}")?;
                }
            }
            f.write_str("]")?;
        }
        Ok(())
    }
}
