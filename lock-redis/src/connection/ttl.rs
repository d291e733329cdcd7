//! A ttl in the unit of the server.

use std::fmt;
use std::ops::Deref;
use std::time::Duration;

use lock_core::{Lease, Result};

use crate::connection::guarantees::ONE_SERVER;

/// A ttl that Redis can keep, for the grant and for the command. Strategies that keep their locks in Redis use it, here
/// and in other crates.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Ttl {
    /// The ttl that the lock really gets, in whole milliseconds.
    pub given: Duration,
    /// The ttl in milliseconds, as the argument of a command.
    pub millis: Digits,
    /// How long the server keeps the last fencing token, in milliseconds, as the argument of a command.
    pub fence_millis: Digits,
}

impl Ttl {
    /// The shortest ttl. A slow round trip could use up a shorter one.
    pub const MIN: Duration = Duration::from_millis(100);

    /// How long the last fencing token outlives its lock by default: a day.
    pub const FENCE_OUTLIVES: Duration = Duration::from_secs(24 * 60 * 60);

    /// The unit of a ttl.
    pub const STEP: Duration = Duration::from_millis(1);

    /// Checks `ttl` and rounds it up to whole milliseconds.
    ///
    /// # Errors
    ///
    /// `InvalidInput` below [`MIN`](Ttl::MIN) and above [`Lease::MAX_TTL`].
    pub fn new(ttl: Duration, backend: &str, operation: &'static str) -> Result<Self> {
        Self::with_fence(ttl, Self::FENCE_OUTLIVES, backend, operation)
    }

    /// Like [`new`](Self::new), with the time by which the fence `outlives` the lock. The caller has checked that time.
    pub(crate) fn with_fence(
        ttl: Duration,
        outlives: Duration,
        backend: &str,
        operation: &'static str,
    ) -> Result<Self> {
        let given = ONE_SERVER.round_ttl(ttl, backend, operation)?;
        Ok(Self { given, millis: Digits::of(given), fence_millis: Digits::of(given + outlives) })
    }

    /// Keeps the last fencing token for `duration` longer than the lock, at most for [`Lease::MAX_TTL`].
    #[must_use]
    pub fn with_fence_outlives(mut self, duration: Duration) -> Self {
        self.fence_millis = Digits::of(self.given + duration.min(Lease::MAX_TTL));
        self
    }
}

/// A number, such as the milliseconds of a duration, as a text that needs no allocation.
#[derive(Clone, Copy)]
pub struct Digits {
    text: [u8; Self::MAX],
    start: u8,
}

impl Digits {
    /// The most digits that a number has.
    const MAX: usize = 20;

    /// An empty text.
    pub(crate) const NONE: Self = Self { text: [b'0'; Self::MAX], start: Self::MAX as u8 };

    fn of(duration: Duration) -> Self {
        Self::of_number(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
    }

    pub(crate) fn of_number(mut rest: u64) -> Self {
        let mut digits = Self { text: [b'0'; Self::MAX], start: Self::MAX as u8 - 1 };
        for (at, digit) in digits.text.iter_mut().enumerate().rev() {
            if rest == 0 {
                break;
            }
            *digit += (rest % 10) as u8;
            rest /= 10;
            digits.start = at as u8;
        }
        digits
    }
}

impl Deref for Digits {
    type Target = str;

    fn deref(&self) -> &str {
        std::str::from_utf8(&self.text[self.start.into()..]).expect("digits are ASCII")
    }
}

impl fmt::Debug for Digits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self)
    }
}

#[cfg(test)]
mod tests {
    use lock_core::{Effect, ErrorKind};

    use super::*;

    #[test]
    fn a_ttl_is_rounded_up_and_never_truncated() {
        for (nanos, millis) in
            [(100_000_000, 100), (100_000_001, 101), (100_999_999, 101), (1_999_999_999, 2_000), (2_000_000_000, 2_000)]
        {
            let ttl = Ttl::new(Duration::from_nanos(nanos), "redis", "acquire").unwrap();
            assert_eq!(*ttl.millis, millis.to_string());
            assert_eq!(ttl.given, Duration::from_millis(millis));
            assert_eq!(*ttl.fence_millis, (millis + 86_400_000).to_string());
        }
        assert_eq!(Ttl::new(Lease::MAX_TTL, "redis", "acquire").unwrap().given, Lease::MAX_TTL);
    }

    #[test]
    fn digits_are_those_of_the_number() {
        for millis in [0, 7, 10, 30_000, u64::MAX] {
            assert_eq!(*Digits::of(Duration::from_millis(millis)), millis.to_string());
        }
    }

    #[test]
    fn a_ttl_out_of_range_is_refused_with_the_range() {
        for (ttl, message) in [
            (Duration::ZERO, "below the minimum of 100ms"),
            (Duration::from_micros(99_999), "below the minimum of 100ms"),
            (Duration::MAX, "above the maximum of 365 days"),
        ] {
            let error = Ttl::new(ttl, "redis", "renew").unwrap_err();
            assert_eq!((error.kind(), error.effect()), (ErrorKind::InvalidInput, Effect::None));
            assert!(error.to_string().contains(message), "{error}");
        }
    }
}
