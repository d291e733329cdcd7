use std::time::Duration;

use crate::Moment;

/// Growing pauses between attempts: each is twice as long as the one before, up to a maximum, with a jitter of a
/// quarter either way.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Backoff {
    next: Duration,
    longest: Duration,
}

impl Backoff {
    /// The pause of a caller that is short of time, for example during a shutdown.
    pub(crate) const HURRIED: Duration = Duration::from_millis(40);

    /// The longest pause of a lease in doubt, without jitter. Its holder must learn of a loss within the time for which
    /// a store that has lost its data grants no locks.
    const IN_DOUBT: Duration = Duration::from_millis(400);

    /// For acquiring and releasing while the store cannot be reached.
    pub(crate) const fn of_outage() -> Self {
        Self { next: Duration::from_millis(50), longest: Duration::from_secs(1) }
    }

    /// For renewing a lease of `ttl`. Several attempts fit into the remaining two thirds of the ttl.
    pub(crate) fn of_renewal(ttl: Duration) -> Self {
        Self { next: (ttl / 20).min(Duration::from_millis(50)), longest: (ttl / 10).min(Duration::from_secs(1)) }
    }

    /// For a release that is repeated until `ttl` has passed: about twenty attempts for a long ttl.
    pub(crate) fn of_pending_release(ttl: Duration) -> Self {
        Self { next: (ttl / 20).min(Duration::from_millis(100)), longest: (ttl / 20).max(Duration::from_secs(1)) }
    }

    /// The next pause, without jitter.
    pub(crate) const fn first(self) -> Duration {
        self.next
    }

    /// Begins with short pauses again.
    pub(crate) fn restart(&mut self) {
        self.next = self.next.min(Self::HURRIED);
    }

    /// Keeps the next pause short, for a lease in doubt.
    pub(crate) fn shorten_for_doubt(&mut self) {
        self.next = self.next.min(Self::IN_DOUBT);
    }

    /// Returns the next pause, and doubles the one after it.
    pub(crate) fn pause(&mut self) -> Duration {
        let pause = self.next;
        self.next = (pause * 2).min(self.longest);
        pause.mul_f64(0.75 + fastrand::f64() / 2.0).max(Duration::from_millis(1))
    }

    /// Returns when to try again. The pauses shrink towards `end`, so that the call succeeds if the store is back by
    /// then.
    pub(crate) fn next_before(&mut self, end: Moment) -> Moment {
        Moment::now().saturating_add(self.pause()).min(Self::halfway_to(end))
    }

    /// Returns the latest moment for the next attempt of a call that gives up at `end`.
    pub(crate) fn halfway_to(end: Moment) -> Moment {
        Moment::now().saturating_add((end.remaining() / 2).max(Self::HURRIED))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_to_the_limit_and_are_never_zero() {
        let mut backoff = Backoff::of_outage();
        let pauses: Vec<_> = (0..10).map(|_| backoff.pause()).collect();
        assert!(pauses[0] >= Duration::from_micros(37_500) && pauses[0] <= Duration::from_micros(62_500));
        assert!(pauses[9] >= Duration::from_millis(750) && pauses[9] <= Duration::from_millis(1_250));
        assert!(Backoff::of_renewal(Duration::from_nanos(1)).pause() >= Duration::from_millis(1));
    }
}
