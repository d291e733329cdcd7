//! A waiter's place in the queue, and when it asks again.

use std::time::Duration;

/// The reply to an acquire request that has not got the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Place {
    /// The remaining ttl of the lock, if it has one. A reader or a permit that waits for a group gets the time after
    /// which it may fit instead: see `holds/acquire.lua`.
    pub(crate) remaining: Option<Duration>,
    /// How many waiters are ahead.
    pub(crate) ahead: u32,
    /// Whether the request must be repeated at once, because one script looks at a limited number of waiters.
    pub(crate) is_unfinished: bool,
}

/// When a lock expires without a release, each waiter asks this much later than the waiter ahead of it.
const STAGGER: Duration = Duration::from_millis(500);

impl Place {
    /// The longest pause until the next request. `jitter` is a random number from 0 to 1.
    pub(crate) fn pause(&self, heartbeat: Duration, jitter: f64) -> Duration {
        if self.is_unfinished {
            return Duration::ZERO;
        }
        // Up to a tenth earlier, so that waiters which began together do not keep asking together.
        let heartbeat = heartbeat.mul_f64(1.0 - jitter / 10.0);
        // One millisecond more, because the lock still exists during its last millisecond.
        let ended = self.remaining.map(|left| left + Duration::from_millis(1) + STAGGER.saturating_mul(self.ahead));
        ended.map_or(heartbeat, |ended| ended.min(heartbeat))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEARTBEAT: Duration = Duration::from_secs(6);

    fn millis(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn place(remaining: u64, ahead: u32) -> Place {
        Place { remaining: Some(millis(remaining)), ahead, is_unfinished: false }
    }

    #[test]
    fn the_first_waiter_asks_at_the_end_of_the_lock_and_the_others_in_order() {
        for (remaining, ahead, pause) in [(900, 0, 901), (900, 1, 1_401), (900, 3, 2_401), (30_000, 0, 6_000)] {
            assert_eq!(place(remaining, ahead).pause(HEARTBEAT, 0.0), millis(pause));
        }
        assert_eq!(Place { remaining: None, ..place(0, 0) }.pause(HEARTBEAT, 1.0), millis(5_400));
        assert_eq!(Place { is_unfinished: true, ..place(1, 1) }.pause(HEARTBEAT, 0.0), Duration::ZERO);
    }
}
