//! A contender's name and timeouts.

use std::time::Duration;

use super::protocol::Limits;
use crate::driver::{LONG_LEASE, SHORT_LEASE};
use crate::strategy::Strategy;

/// The longest time for one step of a scenario. It is far longer than a lease, because the machine may be busy.
pub(crate) const STEP_LIMIT: Duration = Duration::from_secs(20);

/// A contender's name, strategy and lock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Role<'a> {
    pub(crate) name: &'a str,
    pub(crate) strategy: Strategy,
    pub(crate) key: &'a str,
}

/// The timeouts and the threads of a contender.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Setup {
    pub(crate) limits: Limits,
    /// Whether all of it runs on one thread, so that blocking code starves its renewals.
    pub(crate) current_thread: bool,
    /// A driver gets one lease for all its locks when it starts.
    pub(crate) driver_lease: Duration,
    /// Whether the lab waits out a short lease for a driver and then sends `try`, instead of using its own waiter.
    pub(crate) is_successor: bool,
    /// How far its wall clock is ahead from the start.
    pub(crate) clock_ahead: Duration,
}

impl Setup {
    /// Timeouts that are so long that no scenario reaches them.
    pub(crate) const fn lenient() -> Self {
        let session = Duration::from_secs(30);
        let limits = Limits {
            request: STEP_LIMIT,
            are_default: false,
            session,
            unavailable_after: None,
            replicas: None,
            pooler: false,
            sentinel: None,
            has_lock_delay: false,
        };
        Self {
            limits,
            current_thread: false,
            driver_lease: LONG_LEASE,
            is_successor: false,
            clock_ahead: Duration::ZERO,
        }
    }

    /// A short session, so that the store frees the locks of a paused or killed holder soon.
    pub(crate) const fn short_session() -> Self {
        let limits = Limits { session: Duration::from_secs(2), ..Self::lenient().limits };
        Self { limits, ..Self::short_driver_lease() }
    }

    /// As [`lenient`](Self::lenient) for our own strategies.
    pub(crate) const fn short_driver_lease() -> Self {
        Self { driver_lease: SHORT_LEASE, ..Self::lenient() }
    }

    /// For a driver that must get a lock after a short lease, whatever its own waiter would do.
    pub(crate) const fn succeeding(mut self) -> Self {
        self.is_successor = true;
        self
    }

    pub(crate) const fn with_request_limit(mut self, limit: Duration) -> Self {
        self.limits.request = limit;
        self
    }

    pub(crate) const fn with_default_limits(mut self) -> Self {
        self.limits.are_default = true;
        self
    }

    pub(crate) const fn with_unavailable_after(mut self, limit: Duration) -> Self {
        self.limits.unavailable_after = Some(limit);
        self
    }

    /// Requires that this many replicas confirm each lock, if the strategy supports that.
    pub(crate) const fn with_replicas(mut self, count: u32) -> Self {
        self.limits.replicas = Some(count);
        self
    }

    /// Connects to a pooler instead of the server.
    pub(crate) const fn through_pooler(mut self) -> Self {
        self.limits.pooler = true;
        self
    }

    /// Connects to the master that the private sentinel at this port names, without a proxy.
    pub(crate) const fn with_sentinel(mut self, port: u16) -> Self {
        self.limits.sentinel = Some(port);
        self
    }

    /// Keeps the lock delay of Redis. Other scenarios skip it, because their servers have just started.
    pub(crate) const fn with_lock_delay(mut self) -> Self {
        self.limits.has_lock_delay = true;
        self
    }

    pub(crate) const fn on_one_thread(mut self) -> Self {
        self.current_thread = true;
        self
    }
}
