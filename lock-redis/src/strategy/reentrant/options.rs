//! The options of [`Reentrant`], and the checks of its constructor.

use std::time::Duration;

use lock_core::{Effect, Error, ErrorKind, Lease, Result};

use super::layout::CHANNEL;
use super::{NAME, Reentrant};
use crate::connection::{Channel, Connection, Ttl};
use crate::error::CONNECT;
use crate::strategy::replication::MinReplicas;
use crate::strategy::{Scripts, keys, probe};

/// Options of [`Reentrant`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReentrantOptions {
    /// How many replicas must have a grant or a renewal before it counts; none unless set.
    pub min_replicas: Option<MinReplicas>,
    /// How long the last fencing token outlives its lock: see
    /// [`TokenOptions::fence_outlives`](field@crate::TokenOptions::fence_outlives).
    pub fence_outlives: Duration,
}

impl ReentrantOptions {
    /// Returns the default options.
    #[must_use]
    pub const fn new() -> Self {
        Self { min_replicas: None, fence_outlives: Ttl::FENCE_OUTLIVES }
    }

    /// Makes a grant or a renewal count only when `count` replicas have it within `limit`.
    /// [`TokenOptions::with_min_replicas`](crate::TokenOptions::with_min_replicas) describes the cost, the benefit and
    /// the limits.
    ///
    /// A re-entry is a grant too. If too few replicas have it, it is undone, and the other holds of its owner stay.
    #[must_use]
    pub fn with_min_replicas(mut self, count: u32, limit: Duration) -> Self {
        self.min_replicas = Some(MinReplicas::new(count, limit));
        self
    }

    /// Sets [`fence_outlives`](field@Self::fence_outlives).
    #[must_use]
    pub const fn with_fence_outlives(mut self, duration: Duration) -> Self {
        self.fence_outlives = duration;
        self
    }

    /// Checks the options, and tests the user's permissions with a test lock.
    pub(super) async fn connect(self, connection: Connection) -> Result<Reentrant> {
        if self.fence_outlives > Lease::MAX_TTL {
            let message = "`fence_outlives` is above 365 days; use a shorter one";
            return Err(Error::new(ErrorKind::InvalidInput, Effect::None, NAME, CONNECT, message));
        }
        if let Some(min_replicas) = &self.min_replicas {
            min_replicas.check(&connection, NAME).await?;
        }
        let sample = |name: &str| keys::redisson(CHANNEL, &format!("hasp-{name}"));
        let channel = Channel::probe(&connection, &sample, NAME).await?;
        if connection.options().quick_start {
            return Ok(Reentrant::plain(connection, self, channel));
        }
        // The test lock does not wait for replicas, and its fence has only the lock's own ttl.
        let options = Self { min_replicas: None, fence_outlives: Duration::ZERO };
        let mut reentrant = Reentrant::plain(connection, options, channel);
        probe::run(&reentrant, probe::claim(&reentrant.connection, ""), false).await?;
        let Scripts { acquire, renew, release, .. } = &mut reentrant.scripts;
        reentrant.connection.enable_batches("", &mut [acquire, renew, release]).await;
        Ok(Reentrant { options: self, ..reentrant })
    }
}

impl Default for ReentrantOptions {
    fn default() -> Self {
        Self::new()
    }
}
