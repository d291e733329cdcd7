//! Measures a driver by its own clock, so that the time in the pipe does not count.

use std::time::Duration;

use lock_lab::driver::{Driver, LONG_LEASE, Program};
use lock_lab::failure::Failure;

use crate::measure::{Amount, Samples, Stopwatch};

/// How long a new driver runs before it is measured. A JVM compiles its code in this time.
const WARM_UP: Duration = Duration::from_secs(2);

/// A driver that answers `time`. It runs for all rounds.
#[derive(Debug)]
pub(crate) struct TimedDriver {
    program: Program,
    key: String,
}

impl TimedDriver {
    pub(crate) async fn start(driver: &Driver, urls: &[String]) -> Result<Self, Failure> {
        let program = Program::start(driver, urls, LONG_LEASE, None).await?;
        let timed = Self { program, key: format!("pair-{:x}", fastrand::u64(..)) };
        timed.pairs(Amount::Time(WARM_UP)).await?;
        Ok(timed)
    }

    /// Acquires and releases one lock until it has reached `amount`.
    pub(crate) async fn pairs(&self, amount: Amount) -> Result<Samples, Failure> {
        /// Enough that the first pair after a wait for the pipe does not move the median.
        const AT_ONCE: usize = 20;

        let (watch, mut samples) = (Stopwatch::start(), Samples::default());
        while !amount.is_reached(&samples, watch.elapsed()) {
            self.program.time(&self.key, AT_ONCE).await?.into_iter().for_each(|time| samples.record(time));
        }
        Ok(samples)
    }
}
