use std::time::Duration;

use lock_core::{Effect, Error, ErrorKind, Result};

use crate::connection::Ttl;

/// Options of [`Fair`](crate::Fair). All programs that use the same locks should have the same options.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FairOptions {
    /// The prefix of every key: see [`TokenOptions::prefix`](field@crate::TokenOptions::prefix).
    pub prefix: String,
    /// How often an idle waiter shows that it is alive; 6 s unless set, from 200 ms to 1 hour.
    ///
    /// Each waiter whose machine has failed delays the others by at most this time. A subscribed waiter whose process
    /// has ended causes no delay, because its connection is closed.
    ///
    /// A waiter expires after two and a half heartbeats without a request. A shorter heartbeat skips a paused waiter
    /// sooner, but costs more requests. Keep it longer than two round trips, or waiters miss their turns.
    pub heartbeat: Duration,
    /// How long the last fencing token outlives its lock: see
    /// [`TokenOptions::fence_outlives`](field@crate::TokenOptions::fence_outlives).
    pub fence_outlives: Duration,
}

impl FairOptions {
    /// Returns the default options.
    #[must_use]
    pub fn new() -> Self {
        Self { prefix: "hasp:".to_owned(), heartbeat: Duration::from_secs(6), fence_outlives: Ttl::FENCE_OUTLIVES }
    }

    /// Sets [`prefix`](field@Self::prefix).
    #[must_use]
    pub fn with_prefix(mut self, prefix: impl Into<String>) -> Self {
        self.prefix = prefix.into();
        self
    }

    /// Sets [`heartbeat`](field@Self::heartbeat).
    #[must_use]
    pub const fn with_heartbeat(mut self, heartbeat: Duration) -> Self {
        self.heartbeat = heartbeat;
        self
    }

    /// Sets [`fence_outlives`](field@Self::fence_outlives).
    #[must_use]
    pub const fn with_fence_outlives(mut self, duration: Duration) -> Self {
        self.fence_outlives = duration;
        self
    }

    pub(crate) fn check(&self, strategy: &'static str) -> Result<()> {
        const LONGEST: Duration = Duration::from_secs(60 * 60);

        if (Ttl::MIN * 2..=LONGEST).contains(&self.heartbeat) {
            return Ok(());
        }
        let message = format!("`heartbeat` is {:?}; use a value from 200 ms to 1 hour", self.heartbeat);
        Err(Error::new(ErrorKind::InvalidInput, Effect::None, strategy, "connect", message))
    }

    /// How long a waiter counts as alive after a request. One heartbeat may be lost, and the next may be late.
    pub(crate) fn life(&self) -> Duration {
        self.heartbeat * 5 / 2
    }

    /// The ttl of a lock that is handed over, until its waiter has confirmed it. If the waiter cannot be reached, the
    /// lock is free after this time.
    pub(crate) fn pickup_ttl(&self) -> Duration {
        self.heartbeat / 2
    }
}

impl Default for FairOptions {
    fn default() -> Self {
        Self::new()
    }
}
