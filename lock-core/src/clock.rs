use std::num::NonZeroI64;
use std::sync::LazyLock;
use std::time::Duration;

use tokio::time::Instant;

pub(crate) const YEAR: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// An instant on a clock that also counts the time during which the machine is suspended.
///
/// It is tokio's clock plus the time spent suspended, so it still works with tokio's paused time in tests. The time
/// spent suspended is read from the system on Linux, Android and Apple's systems. Elsewhere it is taken as zero, so
/// there the clock counts suspends only if `std::time::Instant` does, as on Windows.
///
/// Its range is about 290 years.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Moment {
    /// Nanoseconds since [`START`], never zero. Each held lease stores several moments, and this form has half the size
    /// of an `Instant`, even in an `Option`.
    nanos: NonZeroI64,
}

/// Represents [`START`] itself, because a moment cannot be zero.
const AFTER_START: NonZeroI64 = NonZeroI64::new(1).expect("one is not zero");

/// When this process first read the clock.
static START: LazyLock<Instant> = LazyLock::new(|| Instant::from_std(std::time::Instant::now()));

impl Moment {
    /// Later than every other instant.
    pub(crate) const NEVER: Self = Self { nanos: NonZeroI64::MAX };

    /// Returns the current instant.
    #[must_use]
    pub fn now() -> Self {
        let now = Instant::now();
        let nanos = match now.checked_duration_since(*START) {
            Some(since_start) => signed_nanos(since_start),
            // A paused clock may have started earlier.
            None => -signed_nanos(START.duration_since(now)),
        };
        let suspended = suspended(nanos);
        #[cfg(test)]
        let suspended = suspended + signed_nanos(suspend::pretended());
        Self::at(nanos + suspended)
    }

    /// Returns this instant plus `duration`, or `None` if the result is out of the clock's range.
    #[must_use]
    pub fn checked_add(self, duration: Duration) -> Option<Self> {
        self.nanos.get().checked_add(i64::try_from(duration.as_nanos()).ok()?).map(Self::at)
    }

    /// Returns this instant plus `duration`, where `duration` is capped at ten times
    /// [`Lease::MAX_TTL`](crate::Lease::MAX_TTL).
    #[must_use]
    pub fn saturating_add(self, duration: Duration) -> Self {
        Self::at(self.nanos.get().saturating_add(signed_nanos(duration.min(YEAR * 10))))
    }

    pub(crate) fn saturating_sub(self, duration: Duration) -> Self {
        Self::at(self.nanos.get().saturating_sub(signed_nanos(duration)))
    }

    /// Returns the last multiple of `step` that is not after this instant.
    pub(crate) fn rounded_down(self, step: Duration) -> Self {
        let nanos = self.nanos.get();
        Self::at(nanos - nanos.rem_euclid(signed_nanos(step).max(1)))
    }

    /// Returns the time from `earlier` to this instant, or zero if `earlier` is later.
    #[must_use]
    pub fn saturating_duration_since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.nanos.get().saturating_sub(earlier.nanos.get()).max(0).unsigned_abs())
    }

    /// Returns the time from now to this instant, or zero if it has passed.
    #[must_use]
    pub fn remaining(self) -> Duration {
        self.saturating_duration_since(Self::now())
    }

    fn at(nanos: i64) -> Self {
        Self { nanos: NonZeroI64::new(nanos).unwrap_or(AFTER_START) }
    }
}

fn signed_nanos(duration: Duration) -> i64 {
    let seconds = i64::try_from(duration.as_secs()).unwrap_or(i64::MAX);
    seconds.saturating_mul(1_000_000_000).saturating_add(duration.subsec_nanos().into())
}

/// Waits until `moment`, even if the machine is suspended meanwhile: it checks the clock once a second, because tokio's
/// timers do not count suspend.
pub(crate) async fn sleep_until(moment: Moment) {
    loop {
        let remaining = moment.remaining();
        if remaining.is_zero() {
            return;
        }
        tokio::time::sleep(remaining.min(Duration::from_secs(1))).await;
    }
}

/// Returns the nanoseconds that the machine has been suspended since boot. `since_start` is tokio's time since
/// [`START`].
#[cfg(any(target_os = "linux", target_os = "android", target_vendor = "apple"))]
fn suspended(since_start: i64) -> i64 {
    use std::sync::atomic::{AtomicI64, Ordering};

    // `AWAKE` is the clock of `Instant`. `TOTAL` runs at the same rate, and also counts suspends. Apple's
    // `CLOCK_MONOTONIC` counts them too, but its rate is adjusted, so it drifts away from `AWAKE`.
    #[cfg(not(target_vendor = "apple"))]
    use nix::libc::{CLOCK_BOOTTIME as TOTAL, CLOCK_MONOTONIC as AWAKE};
    #[cfg(target_vendor = "apple")]
    use nix::libc::{CLOCK_MONOTONIC_RAW as TOTAL, CLOCK_UPTIME_RAW as AWAKE};
    use nix::sys::time::TimeValLike;
    use nix::time::ClockId;

    /// Two clocks cannot be read at the same instant. So growth below 5 ms counts as jitter: the last value is kept,
    /// and paused time stays exact.
    const JITTER: i64 = 5_000_000;
    /// What `AWAKE` showed at [`START`].
    static AWAKE_AT_START: LazyLock<i64> = LazyLock::new(|| read(AWAKE) - signed_nanos(START.into_std().elapsed()));
    static LAST: AtomicI64 = AtomicI64::new(0);

    fn read(clock: nix::libc::clockid_t) -> i64 {
        ClockId::from_raw(clock).now().expect("Linux 2.6.39 and macOS 10.12 have both clocks").num_nanoseconds()
    }

    let last = LAST.load(Ordering::Relaxed);
    // Tokio's clock is `AWAKE`, unless a test has paused it, so this needs only one more reading.
    if read(TOTAL) - (*AWAKE_AT_START + since_start) <= last + JITTER {
        return last;
    }
    // In this order, a pause between the two readings can only hide a suspend until the next reading. It never adds
    // time that was not a suspend.
    let total = read(TOTAL);
    let suspended = total - read(AWAKE);
    if suspended <= last + JITTER { last } else { LAST.fetch_max(suspended, Ordering::Relaxed).max(suspended) }
}

#[cfg(not(any(target_os = "linux", target_os = "android", target_vendor = "apple")))]
fn suspended(_since_start: i64) -> i64 {
    0
}

/// Lets a test simulate a suspend of the machine, for its own thread.
#[cfg(test)]
pub(crate) mod suspend {
    use std::cell::Cell;
    use std::time::Duration;

    thread_local! {
        static PRETENDED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    }

    pub(crate) fn machine(duration: Duration) {
        PRETENDED.set(PRETENDED.get() + duration);
    }

    /// Sets the total time for which the machine has been suspended.
    pub(crate) fn pretend(total: Duration) {
        PRETENDED.set(total);
    }

    pub(super) fn pretended() -> Duration {
        PRETENDED.get()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clock_never_steps_back() {
        let mut last = Moment::now();
        for _ in 0..10_000 {
            let now = Moment::now();
            assert!(now >= last);
            last = now;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn paused_time_moves_the_clock() {
        let start = Moment::now();
        tokio::time::advance(Duration::from_secs(10)).await;
        assert_eq!(Moment::now().saturating_duration_since(start), Duration::from_secs(10));
        sleep_until(start.saturating_add(Duration::from_millis(12_345))).await;
        assert!(start.saturating_add(Duration::from_millis(12_345)) <= Moment::now());
    }

    #[test]
    fn sums_do_not_panic() {
        let now = Moment::now();
        assert_eq!(now.checked_add(Duration::MAX), None);
        assert!(now.saturating_add(Duration::MAX) > now);
        assert_eq!(now.saturating_duration_since(now.saturating_add(Duration::from_secs(1))), Duration::ZERO);
    }
}
