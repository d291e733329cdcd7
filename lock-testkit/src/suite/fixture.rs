use std::sync::Arc;
use std::time::Duration;

use lock_core::Mode;
use lock_core::backend::{Backend, Guarantees, async_trait};

/// A store with a backend, against which the trials run.
#[async_trait]
pub trait Fixture: Send + Sync + 'static {
    /// The prefix of the trials' names, such as `redis-token over a pool`.
    fn name(&self) -> &str;

    /// The guarantees of the backend in this configuration.
    fn guarantees(&self) -> Guarantees;

    /// What [`Backend::supports`] answers in this configuration. It selects the trials of shared locks and semaphores,
    /// which are listed before any client connects.
    fn supports(&self, mode: Mode) -> bool {
        mode.is_exclusive()
    }

    /// How long an expired lock may still appear held to a client that has not been watching the lock. This is zero,
    /// unless the store's clock is coarser than a few milliseconds.
    fn expiry_lag(&self) -> Duration {
        Duration::ZERO
    }

    /// The clock of the trials.
    fn clock(&self) -> Clock;

    /// A new client with its own connections, on the same store as all clients of this fixture.
    ///
    /// It is called in the runtime of the trial, which ends with the trial. If the store cannot be reached, panic, so
    /// that the trial fails and is not skipped.
    async fn connect(&self) -> Arc<dyn Backend>;
}

/// The clock of a trial, which determines its runtime.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "time is real or it is not")]
pub enum Clock {
    /// Real time, on a runtime with two workers.
    Real,
    /// Paused time, on a single-threaded runtime. The time stands still while there is work, and jumps forward when
    /// there is none. Use it only for a backend without I/O.
    Virtual,
}
