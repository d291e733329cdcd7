//! The options of [`Token`], and the checks of its constructor.

use std::sync::Arc;
use std::time::Duration;

use lock_core::{Effect, Error, ErrorKind, Result};

use super::{Token, permits};
use crate::connection::{Channel, Connection, Ttl};
use crate::strategy::entry::Entries;
use crate::strategy::ledger::Ledger;
use crate::strategy::replication::MinReplicas;
use crate::strategy::{Scripts, keys, probe};

/// Options of [`Token`].
///
/// # Examples
///
/// ```no_run
/// # async fn example() -> lock_core::Result<()> {
/// use lock_redis::{Token, TokenOptions};
///
/// let token = Token::connect_with("redis://127.0.0.1", TokenOptions::new().with_prefix("billing:")).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TokenOptions {
    /// The prefix of every key, which separates locks from other keys of the application; `hasp:` unless set. It may be
    /// empty, to share locks with other libraries by their own names. Then [`list`](lock_core::backend::Backend::list)
    /// is unsupported.
    pub prefix: String,
    /// How a release compares and deletes the key; by script unless set.
    pub unlock: Unlock,
    /// How many replicas must have a grant or a renewal before it counts; none unless set.
    pub min_replicas: Option<MinReplicas>,
    /// Whether each grant has a fencing token; true unless set.
    pub fencing: bool,
    /// How long the last fencing token outlives its lock; a day unless set, and at most 365 days. Each name keeps a
    /// small key for this long, so shorten the time if there are many names. After that key has expired, tokens still
    /// grow with the server's clock, unless the clock steps back by more than this time.
    ///
    /// A failover to a replica whose clock is behind also counts as a step back. Tokens then still grow if the replica
    /// has the last token. The default is long enough for a clock that is set to the wrong time zone. If clients set
    /// different values, the last holder's value applies.
    pub fence_outlives: Duration,
}

impl TokenOptions {
    /// Returns the default options.
    #[must_use]
    pub fn new() -> Self {
        Self {
            prefix: "hasp:".to_owned(),
            unlock: Unlock::Script,
            min_replicas: None,
            fencing: true,
            fence_outlives: Ttl::FENCE_OUTLIVES,
        }
    }

    /// Sets [`prefix`](field@Self::prefix).
    #[must_use]
    pub fn with_prefix(mut self, prefix: impl Into<String>) -> Self {
        self.prefix = prefix.into();
        self
    }

    /// Sets [`unlock`](field@Self::unlock).
    #[must_use]
    pub fn with_unlock(mut self, unlock: Unlock) -> Self {
        self.unlock = unlock;
        self
    }

    /// Makes a grant or a renewal count only when `count` replicas have it within `limit` (`WAIT`). A grant that they
    /// do not have in time is undone, and fails with `Unavailable`. A renewal that they do not have in time does not
    /// move the deadline. Keep `limit` well below a third of the shortest ttl.
    ///
    /// Each grant costs a second round trip, and needs a dedicated connection meanwhile. This is one of the
    /// [`Connection`]'s own ([`ConnectionOptions::pinned_connections`](crate::ConnectionOptions::pinned_connections)),
    /// or one of its pool. The grant blocks other clients while it waits, even if it is then undone. There are no
    /// semaphores with this option.
    ///
    /// With this option a failover loses fewer locks, and an old master without any replica grants none. It does not
    /// make Redis consistent:
    ///
    /// - The promoted replica may be one that does not have the lock, unless `count` is the number of all replicas.
    /// - A replica that restarts loses the locks that it has only in memory.
    /// - An old master that is cut off together with `count` replicas still grants locks.
    /// - Releases do not wait for replicas. After a failover, a released lock may reappear until its ttl expires.
    #[must_use]
    pub fn with_min_replicas(mut self, count: u32, limit: Duration) -> Self {
        self.min_replicas = Some(MinReplicas::new(count, limit));
        self
    }

    /// Makes grants without a fencing token. The server then needs less processor time for each grant.
    ///
    /// A free lock is acquired by a plain `SET NX PX`, and no key stays behind. A script runs only if the lock is held,
    /// so an attempt that does not get the lock takes two requests instead of one. (With `min_replicas`, a script
    /// acquires the lock.)
    ///
    /// Without a token, the protected resource cannot refuse the late write of a client that has lost the lock, for
    /// example because it was suspended. Use this only if such a write does no harm, or if the resource detects it by
    /// other means.
    ///
    /// Clients with and without this option exclude each other. Without tokens, `force_release_seen` cannot distinguish
    /// one group of permits from the next. A holder can also miss a forced release, if a delayed copy of its acquire
    /// request takes the lock again before the next renewal.
    #[must_use]
    pub const fn without_fencing(mut self) -> Self {
        self.fencing = false;
        self
    }

    /// Sets [`fence_outlives`](field@Self::fence_outlives).
    #[must_use]
    pub const fn with_fence_outlives(mut self, duration: Duration) -> Self {
        self.fence_outlives = duration;
        self
    }

    /// Checks the options, and tests the user's permissions with a test lock.
    pub(super) async fn connect(mut self, connection: Connection) -> Result<Token> {
        let name = self.unlock.strategy();
        if self.unlock == Unlock::Watch && connection.cluster().is_some() {
            let message = "`Unlock::Watch` needs a pool, which does not work with a cluster; use `Unlock::Script`";
            return Err(Error::new(ErrorKind::Unsupported, Effect::None, name, "connect", message));
        }
        if self.unlock == Unlock::Watch && connection.pool().is_none() {
            let message = "`Unlock::Watch` needs a pool; add one with `Connection::with_pool`, or use `Unlock::Script`";
            return Err(Error::new(ErrorKind::Unsupported, Effect::None, name, "connect", message));
        }
        let entries = Entries::new(name, &self.prefix, self.fencing.then_some(self.fence_outlives))?;
        if let Some(min_replicas) = &self.min_replicas {
            min_replicas.check(&connection, name).await?;
        }
        let sample = |name: &str| keys::channel_of(&format!("{}{name}", self.prefix));
        let channel = Channel::probe(&connection, &sample, name).await?;
        let scripts = Token::scripts(self.fencing);
        let permits = Arc::new(permits::backend(&connection, &self, &channel, false));
        let ledger = Ledger::default();
        if connection.options().quick_start {
            return Ok(Token { connection, options: self, entries, channel, scripts, permits, ledger });
        }
        // The test lock does not wait for replicas.
        let min_replicas = self.min_replicas.take();
        let mut token =
            Token { connection, options: self, entries: entries.of_test_lock(), channel, scripts, permits, ledger };
        probe::run(&token, probe::claim(&token.connection, &entries.prefix), !entries.prefix.is_empty()).await?;
        token.options.min_replicas = min_replicas;
        let Scripts { acquire, renew, release, .. } = &mut token.scripts;
        let has_batches = token.connection.enable_batches(&entries.prefix, &mut [acquire, renew, release]).await;
        let permits = permits::backend(&token.connection, &token.options, &token.channel, has_batches);
        Ok(Token { entries, permits: Arc::new(permits), ..token })
    }
}

impl Default for TokenOptions {
    fn default() -> Self {
        Self::new()
    }
}

/// How [`Token`] releases a lock without deleting the key of another holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Unlock {
    /// A script compares and deletes: one round trip.
    Script,
    /// `WATCH`, `GET`, compare, `MULTI`, `DEL`, `EXEC`, on a dedicated connection of a pool: four round trips. On a
    /// shared connection this would be unsafe, because the `EXEC` of another task ends the `WATCH`.
    ///
    /// This shows the correct way to release a lock without scripts. For real use choose `Script`. The user also needs
    /// the commands WATCH, UNWATCH, MULTI and EXEC. A full server (`maxmemory`, `noeviction`) refuses every command
    /// inside a transaction; then the script releases the lock.
    Watch,
}

impl Unlock {
    /// The name of the strategy that releases in this way.
    pub(super) const fn strategy(self) -> &'static str {
        match self {
            Self::Script => "redis-token",
            Self::Watch => "redis-token-watch",
        }
    }
}
