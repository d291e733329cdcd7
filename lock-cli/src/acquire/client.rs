//! The connection of a command to its store.

use std::sync::Arc;
use std::time::Duration;

use lock_any::store::Kind;
use lock_core::backend::Backend;
use lock_core::{Lazy, LockKey, LockSet, Locks, Mode, Options, Result};
use tracing::instrument::WithSubscriber;
use tracing::subscriber::NoSubscriber;

/// The time allowed for a shutdown, unless the request timeout is longer. `docker stop` kills after 10 s.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// A lock that a command asks for.
pub(super) struct WantedLock {
    pub(super) key: LockKey,
    pub(super) mode: Mode,
}

/// The locks of this process.
pub(crate) struct Client {
    /// A waiter replaces them when it disconnects. Keep no clone or lock across an acquisition, because that would keep
    /// the old connections open.
    pub(crate) locks: Locks,
    store: Kind,
    options: Options,
}

impl Client {
    /// `backend` is a connection to `store`.
    pub(super) fn new(store: Kind, backend: Arc<dyn Backend>, options: Options) -> Self {
        Self { locks: Locks::with_options(backend, options.clone()), store, options }
    }

    /// Whether a grant waits for replicas.
    pub(super) fn has_min_replicas(&self) -> bool {
        match &self.store {
            #[cfg(feature = "redis")]
            Kind::Redis(redis) => redis.has_min_replicas(),
            _ => false,
        }
    }

    /// The name by which other clients know this one.
    pub(super) fn label(&self) -> &str {
        self.options.label.as_deref().unwrap_or_default()
    }

    pub(super) fn set(&self, locks: &[WantedLock]) -> Result<LockSet> {
        let each = locks.iter().map(|WantedLock { key, mode }| self.locks.lock(key).map(|lock| lock.with_mode(*mode)));
        self.locks.all(each.collect::<Result<Vec<_>>>()?)
    }

    /// Whether a waiter may disconnect and poll: the store has limited connections, and promises waiters no order.
    pub(super) fn may_disconnect(&self) -> bool {
        match self.store {
            #[cfg(feature = "redis")]
            Kind::Redis(_) | Kind::Redlock(_) => !self.locks.backend().guarantees().fair,
            #[cfg(feature = "postgres")]
            Kind::Postgres(_) => true,
            #[cfg(feature = "mysql")]
            Kind::MySql(_) => true,
            _ => false,
        }
    }

    /// Leaves every queue, and closes all connections. The next request connects again.
    pub(super) async fn disconnect(&mut self) {
        if let Err(error) = shut_down(&self.locks).await {
            tracing::debug!(%error, "the connection was not closed cleanly");
        }
        let store = self.store.clone();
        let connect = move || {
            let mut store = store.clone();
            // The first connection has logged the warnings.
            async move { store.connect().await }.with_subscriber(NoSubscriber::new())
        };
        self.locks = Locks::with_options(Lazy::new(connect), self.options.clone());
    }
}

/// Releases what is left, and leaves every queue.
pub(super) async fn shut_down(locks: &Locks) -> Result<()> {
    locks.shutdown_within(SHUTDOWN_TIMEOUT.max(locks.backend().guarantees().request_limit)).await
}
