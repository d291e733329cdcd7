use std::fmt;

/// Why a lock is no longer held.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum LossReason {
    /// The deadline passed: a fixed lease ended, or no renewal was answered in time.
    Expired,
    /// The store reports that this client no longer holds the lock: it was released by force, or its data or session
    /// was lost.
    NotHeld,
    /// [`Options::max_hold`](crate::Options::max_hold) was reached.
    MaxHold,
    /// The guard was released. This is not a loss.
    Released,
    /// [`Locks::shutdown`](crate::Locks::shutdown) was called.
    ShutDown,
}

impl fmt::Display for LossReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Expired => "its deadline passed without a renewal",
            Self::NotHeld => "the store reports that this client no longer holds it",
            Self::MaxHold => "it was held for the maximum time, `max_hold`",
            Self::Released => "its guard was released",
            Self::ShutDown => "its client was shut down",
        })
    }
}
