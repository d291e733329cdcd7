use std::fmt;
use std::time::Duration;

use crate::clock::YEAR;
use crate::{Advice, Effect, Error, ErrorKind, Moment, Remedy, Result};

/// How long a grant lives without renewal, and whether it is renewed.
///
/// | lease | ends | use it for |
/// | --- | --- | --- |
/// | [`Lease::renewed`] | one ttl after the last renewal | work of unknown length; the default, with 30 s |
/// | [`Lease::fixed`] | after its ttl | work that must not hold the lock for longer |
///
/// Acquiring a lock fails if the ttl is below the backend's minimum ([`Guarantees::min_ttl`]) or above
/// [`Lease::MAX_TTL`].
///
/// # Examples
///
/// ```
/// # fn example(locks: &lock_core::Locks) -> lock_core::Result<()> {
/// use std::time::Duration;
///
/// use lock_core::Lease;
///
/// // After ten minutes the report is assumed to hang, and another machine may start it.
/// let lock = locks.lock("report")?.with_lease(Lease::fixed(Duration::from_secs(600)));
/// # Ok(())
/// # }
/// ```
///
/// [`Guarantees::min_ttl`]: crate::backend::Guarantees::min_ttl
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Lease {
    /// The seconds and nanoseconds of the ttl. A `Duration` beside the flag would need 8 bytes more in each held lease.
    seconds: u64,
    nanos: u32,
    renewed: bool,
}

impl Lease {
    /// The maximum ttl: 365 days.
    pub const MAX_TTL: Duration = YEAR;

    /// Creates a lease that is renewed at every third of `ttl` for as long as its guard lives.
    #[must_use]
    pub const fn renewed(ttl: Duration) -> Self {
        Self { seconds: ttl.as_secs(), nanos: ttl.subsec_nanos(), renewed: true }
    }

    /// Creates a lease that ends after `ttl`, unless it is extended.
    #[must_use]
    pub const fn fixed(ttl: Duration) -> Self {
        Self { renewed: false, ..Self::renewed(ttl) }
    }

    /// Returns how long the lease lives without renewal.
    #[must_use]
    pub const fn ttl(self) -> Duration {
        Duration::new(self.seconds, self.nanos)
    }

    /// Returns whether the lease is renewed.
    #[must_use]
    pub const fn is_renewed(self) -> bool {
        self.renewed
    }
}

impl Default for Lease {
    /// Renewed, with a ttl of 30 s.
    fn default() -> Self {
        Self::renewed(Duration::from_secs(30))
    }
}

impl fmt::Debug for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lease").field("ttl", &self.ttl()).field("renewed", &self.renewed).finish()
    }
}

/// The part of a ttl that a holder gives up because clocks run at different rates: 1 % plus 2 ms. `Locks` subtracts
/// it from every deadline, so a backend needs it only to compute a validity of its own.
///
/// The figures come from `redlock-rb`, the reference implementation of Redlock.
#[must_use]
pub fn drift(ttl: Duration) -> Duration {
    ttl / 100 + Duration::from_millis(2)
}

/// The instant until which a holder may act, if the last request that restarted its ttl was sent at `sent_at`. The time
/// from `sent_at` is rounded down to whole milliseconds, because the stores count in them.
pub(crate) fn deadline(sent_at: Moment, ttl: Duration) -> Moment {
    let safe = ttl.saturating_sub(drift(ttl));
    let rest = Duration::from_nanos(u64::from(safe.subsec_nanos() % 1_000_000));
    sent_at.saturating_add(safe - rest)
}

/// The shortest ttl, within a millisecond, for which [`deadline`] leaves the holder at least `left`.
pub(crate) fn ttl_that_leaves(left: Duration) -> Duration {
    let millis = (left + drift(Duration::ZERO)).as_millis() + 1;
    Duration::from_millis((millis * 100).div_ceil(99).try_into().unwrap_or(u64::MAX))
}

/// Refuses a ttl outside the range from `min_ttl` to [`Lease::MAX_TTL`].
pub(crate) fn check_ttl(ttl: Duration, min_ttl: Duration, backend: &str, operation: &'static str) -> Result<()> {
    let (problem, advice) = if ttl < min_ttl {
        (format!("a ttl of {ttl:?} is below the minimum of {min_ttl:?}"), "use a longer {ttl}")
    } else if ttl > Lease::MAX_TTL {
        let advice = "use a shorter {ttl}, because a renewed lease holds for as long as needed";
        (format!("a ttl of {ttl:?} is above the maximum of 365 days"), advice)
    } else {
        return Ok(());
    };
    let error = Error::new(ErrorKind::InvalidInput, Effect::None, backend, operation, problem);
    Err(error.with_advice(Advice::about(Remedy::Ttl, advice)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_deadline_is_the_send_time_plus_the_ttl_minus_the_drift() {
        let sent_at = Moment::now();
        for (ttl, safe) in [(30_000, 29_698), (1_000, 988), (100, 97), (2, 0), (1, 0)] {
            let deadline = deadline(sent_at, Duration::from_millis(ttl));
            assert_eq!(deadline.saturating_duration_since(sent_at), Duration::from_millis(safe), "{ttl}");
        }
    }
}
