//! Runs a lock that is not ours. Its *driver* is a program that speaks the protocol of `docs/drivers.md`.
//!
//! The lab knows nothing of its keys, its commands or its guarantees. It is a contender like the others, in those
//! scenarios that need no such knowledge.

mod check;
mod processes;
mod program;
pub(crate) mod sent;
pub(crate) mod translator;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use lock_core::Moment;
pub use lock_stores::driver::Driver;
use lock_testkit::fault::Request;

pub use self::check::check;
pub use self::processes::Processes;
pub use self::program::Program;

/// The scenarios that are played with drivers, in the order in which reports show them.
pub const SCENARIOS: [&str; 21] = [
    "S01", "S04", "S07", "S07+f", "S11", "S12", "S18", "S19", "S28", "S29", "S30", "S31", "S33", "S36", "S36reach",
    "S40flush", "S52", "S59", "S67", "S68", "S69",
];

/// These scenarios change the exit code only if they break the lock, and not if they cannot be judged. Users have lines
/// with `--allow` from releases without them, so every further scenario belongs here too.
pub const FAIL_ONLY_IF_BROKEN: [&str; 7] = ["S12", "S28", "S30", "S36reach", "S40flush", "S68", "S69"];

/// Our locks survive these faults by steps that no published algorithm has, so they fail no driver.
pub(crate) const BEYOND_THE_ALGORITHMS: [&str; 2] = ["S36reach", "S40flush"];

/// A lease whose end a scenario waits for. Both leases are whole seconds, because many locks count in seconds.
pub(crate) const SHORT_LEASE: Duration = Duration::from_secs(2);

/// Some locks round their lease up, or add a second to it.
pub(crate) const ROUNDING: Duration = Duration::from_millis(1_200);

/// A lease that outlives a scenario.
pub const LONG_LEASE: Duration = Duration::from_secs(30);

/// How long a client waits for a short lease to end.
pub(crate) const PATIENCE: Duration = SHORT_LEASE.saturating_mul(4);

/// How long a driver may still send requests of a call that it has answered, for example to the slowest server.
pub(crate) const AFTERMATH: Duration = Duration::from_millis(100);

/// How many requests of one call are disturbed at most.
pub(crate) const MOST_REQUESTS: usize = 50;

/// A driver does not keep to the protocol.
#[derive(Debug)]
pub struct BadDriver {
    name: String,
    problem: String,
}

impl BadDriver {
    fn new(driver: &Driver, problem: impl Into<String>) -> Self {
        Self { name: driver.name.clone(), problem: problem.into() }
    }
}

impl fmt::Display for BadDriver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the driver `{}` {}", self.name, self.problem)
    }
}

impl std::error::Error for BadDriver {}

/// Selects the next requests of a driver from number `turn` on, counted from 1 over all its servers. Also returns the
/// count.
pub(crate) fn requests_from(driver: &Driver, turn: usize) -> (Request, Arc<AtomicUsize>) {
    let (driver, sent) = (driver.clone(), Arc::new(AtomicUsize::new(0)));
    let count = Arc::clone(&sent);
    let request = Request::matching(move |words| {
        driver.may_concern_a_lock(words) && sent.fetch_add(1, Ordering::Relaxed) + 1 >= turn
    });
    (request, count)
}

/// Lets a driver run for this long, as [`within`] counts it.
pub(crate) async fn let_run(time: Duration) {
    within(time, std::future::pending::<()>()).await;
}

/// Lets this much time pass. Returns the longest time in which this task did not run.
pub(crate) async fn longest_stall_in(time: Duration) -> Duration {
    let (end, mut longest) = (Moment::now().saturating_add(time), Duration::ZERO);
    while !end.remaining().is_zero() {
        let before = Moment::now();
        tokio::time::sleep(Duration::from_millis(10)).await;
        longest = longest.max(Moment::now().saturating_duration_since(before));
    }
    longest
}

/// Runs a future for at most `limit`. Time in which this task could not run does not count, because the driver may not
/// have run either.
pub(crate) async fn within<T>(limit: Duration, work: impl Future<Output = T>) -> Option<T> {
    const TICK: Duration = Duration::from_millis(50);

    let mut work = std::pin::pin!(work);
    for _ in 0..limit.as_millis().div_ceil(TICK.as_millis()) {
        if let Ok(done) = tokio::time::timeout(TICK, &mut work).await {
            return Some(done);
        }
    }
    None
}
