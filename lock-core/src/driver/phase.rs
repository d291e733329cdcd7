//! The phases of a lease, and the table of their transitions. `lease_state` decides when each event happens.

use crate::{LossReason, Moment};

/// A lease only moves down this list, and keeps the first reason for its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Held,
    /// The holder has given up its guard. The jobs are asked to stop, and the lease goes on until they have.
    LeftToJobs,
    /// The guard reports the loss, but `take_loss` has not handled it yet.
    Lost(LossReason),
    /// The entry is kept for work that has yet to stop. No renewal begins after the given moment.
    InGrace(LossReason, Moment),
    /// The entry is gone, or expires by itself.
    Expiring(LossReason),
    /// The holder or the keeper sends the release, after any renewal in flight.
    Releasing(LossReason),
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Event {
    LeaveToJobs,
    Lose(LossReason),
    BeginGrace { until: Moment },
    LetExpire,
    Release,
}

impl Phase {
    /// Returns the next phase, or `None` if the event changes nothing.
    pub(super) fn after(self, event: Event) -> Option<Self> {
        use Phase::{Expiring, Held, InGrace, LeftToJobs, Lost, Releasing};

        Some(match (self, event) {
            (Held, Event::LeaveToJobs) => LeftToJobs,
            (Held | LeftToJobs, Event::Lose(reason)) => Lost(reason),
            (Held | LeftToJobs, Event::Release) => Releasing(LossReason::Released),
            (Lost(reason), Event::BeginGrace { until }) => InGrace(reason, until),
            (Lost(reason) | InGrace(reason, _), Event::LetExpire) => Expiring(reason),
            (Lost(reason) | InGrace(reason, _) | Expiring(reason), Event::Release) => Releasing(reason),
            _ => return None,
        })
    }

    /// Why the lease is no longer held.
    pub(crate) fn loss(self) -> Option<LossReason> {
        match self {
            Self::Held | Self::LeftToJobs => None,
            Self::Lost(why) | Self::InGrace(why, _) | Self::Expiring(why) | Self::Releasing(why) => Some(why),
        }
    }

    /// Whether the entry is no longer kept for any work.
    pub(crate) fn is_over(self) -> bool {
        matches!(self, Self::Expiring(_) | Self::Releasing(_))
    }
}
