//! The benchmark's clock, its samples, and the figures that it derives from them.

use std::collections::BTreeMap;
use std::time::Duration;

use lock_lab::failure::Failure;
use nix::time::ClockId;

/// The benchmark's clock. Unlike the clock of a lease it ignores suspends, and it is cheap enough not to distort the
/// figures.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stopwatch(std::time::Instant);

impl Stopwatch {
    pub(crate) fn start() -> Self {
        Self(std::time::Instant::now())
    }

    pub(crate) fn elapsed(self) -> Duration {
        self.0.elapsed()
    }

    /// A stopwatch that starts `later` than this one.
    pub(crate) fn after(self, later: Duration) -> Self {
        Self(self.0 + later)
    }

    /// The time between the starts of `earlier` and `self`.
    pub(crate) fn since(self, earlier: Self) -> Duration {
        self.0.saturating_duration_since(earlier.0)
    }

    /// The milliseconds between the starts of `earlier` and `self`; negative if `earlier` started later.
    pub(crate) fn ms_since(self, earlier: Self) -> f64 {
        (self.since(earlier).as_secs_f64() - earlier.since(self).as_secs_f64()) * 1e3
    }
}

/// The time for which a processor has run this thread.
pub(crate) fn processor_time() -> Result<Duration, Failure> {
    Ok(ClockId::CLOCK_THREAD_CPUTIME_ID.now()?.into())
}

/// The figures of one subject in one round, by name.
pub(crate) type Figures = BTreeMap<&'static str, f64>;

/// How much of an operation is measured.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Amount {
    /// As many as begin in this time, and at least one.
    Time(Duration),
    Count(u64),
}

impl Amount {
    pub(crate) fn is_reached(self, samples: &Samples, elapsed: Duration) -> bool {
        match self {
            Self::Time(time) => samples.len() > 0 && elapsed >= time,
            Self::Count(count) => samples.len() as u64 >= count,
        }
    }
}

/// The durations of many operations.
///
/// A plain list, because recording must cost as little as possible.
#[derive(Clone, Debug, Default)]
pub(crate) struct Samples(Vec<Duration>);

impl Samples {
    pub(crate) fn record(&mut self, duration: Duration) {
        self.0.push(duration);
    }

    pub(crate) fn append(&mut self, mut other: Self) {
        self.0.append(&mut other.0);
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn sum(&self) -> Duration {
        self.0.iter().sum()
    }

    /// The shortest one, or zero.
    pub(crate) fn shortest(&self) -> Duration {
        self.0.iter().min().copied().unwrap_or_default()
    }

    /// The longest one, or zero.
    pub(crate) fn longest(&self) -> Duration {
        self.0.iter().max().copied().unwrap_or_default()
    }

    /// The number of samples, and the median and two higher percentiles in microseconds.
    pub(crate) fn figures(mut self) -> Figures {
        self.0.sort_unstable();
        let us = |percent: usize| {
            let rank = (self.0.len() * percent).div_ceil(100).saturating_sub(1);
            self.0.get(rank).map_or(0.0, |sample| sample.as_secs_f64() * 1e6)
        };
        [("ops", self.len() as f64), ("p50_us", us(50)), ("p95_us", us(95)), ("p99_us", us(99))].into()
    }
}

/// The median, or the lower of the two middle values; none without values.
pub(crate) fn median(values: impl IntoIterator<Item = f64>) -> Option<f64> {
    let mut values: Vec<f64> = values.into_iter().collect();
    values.sort_unstable_by(f64::total_cmp);
    values.get(values.len().saturating_sub(1) / 2).copied()
}

/// `a / b`, or zero if `b` is zero.
pub(crate) fn ratio(a: f64, b: f64) -> f64 {
    if b == 0.0 { 0.0 } else { a / b }
}

/// Rounds to four significant digits; more would suggest a precision that the figures do not have.
pub fn round(value: f64) -> f64 {
    const DIGITS: i32 = 4;

    if value == 0.0 || !value.is_finite() {
        return value;
    }
    let scale = 10_f64.powi(DIGITS - 1 - value.abs().log10().floor() as i32);
    (value * scale).round() / scale
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_percentile_is_the_sample_that_so_many_do_not_exceed() {
        let mut samples = Samples::default();
        (1..=200).rev().for_each(|micros| samples.record(Duration::from_micros(micros * 10)));
        let figures = samples.figures();
        for (name, expected) in [("ops", 200.0), ("p50_us", 1_000.0), ("p95_us", 1_900.0), ("p99_us", 1_980.0)] {
            assert!((figures[name] - expected).abs() < 1e-6, "{name}: {} instead of {expected}", figures[name]);
        }
    }

    #[test]
    fn without_samples_all_figures_are_zero() {
        assert!(Samples::default().figures().values().all(|value| *value == 0.0));
    }

    #[test]
    fn the_median_of_an_even_number_is_the_lower_of_the_middle_two() {
        assert_eq!(median([3.0, 1.0, 2.0]), Some(2.0));
        assert_eq!(median([4.0, 1.0, 3.0, 2.0]), Some(2.0));
        assert_eq!(median([]), None);
    }

    #[test]
    fn figures_are_rounded_to_four_significant_digits() {
        for (value, rounded) in [(123_456.0, 123_500.0), (0.001_234_56, 0.001_235), (0.0, 0.0), (-1.0, -1.0)] {
            assert_eq!(round(value), rounded);
        }
    }

    #[test]
    fn the_time_between_two_starts_has_a_sign() {
        let start = Stopwatch::start();
        let later = start.after(Duration::from_millis(20));
        assert!((later.ms_since(start) - 20.0).abs() < 1e-6 && (start.ms_since(later) + 20.0).abs() < 1e-6);
    }
}
