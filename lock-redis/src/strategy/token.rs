use std::time::Duration;

use lock_core::backend::wait::Attempt;
use lock_core::backend::{
    Backend, Claim, Fencing, Grant, Guarantees, Inspection, Renew, Renewal, Stop, Undone, async_trait,
};
use lock_core::{Effect, Error, ErrorKind, LockKey, Moment, Release, Result};
use redis::RedisResult;

use crate::connection::{Call, Channel, Connection, Script, SetIfAbsent, Ttl, guarantees};
use crate::error::Failure;
use crate::strategy::Scripts;
use crate::strategy::entry::{Entries, Found};
use crate::strategy::replication::MinReplicas;
#[cfg(feature = "deadpool")]
use crate::strategy::watch;
use crate::strategy::{answer, keys, probe};

/// A lock that is a string key, set if it is absent: the algorithm of redis.io's "Distributed Locks with Redis" for a
/// single instance, with a fencing token.
///
/// Acquiring is one script. If the key is free, it stores the fencing token and then runs `SET key value PX ttl`.
/// Releasing deletes the key if it still holds the value of the claim ([`Unlock`] says how), and wakes the waiters. The
/// lock is not re-entrant.
///
/// # Keys
///
/// `<prefix><name>` holds `<claim in hex>[:label]` and lives as long as the lease. `hasp-fence:{<prefix><name>}` holds
/// the last fencing token and outlives the lock by a day. Waiters subscribe to the channel
/// `hasp-released:{<prefix><name>}`. All of these share one cluster slot. A lock whose own key begins with
/// `hasp-fence:`, `hasp-released:`, `hasp-queue:` or `hasp-alive:` is refused.
///
/// An ACL user needs `~<prefix>* ~hasp-fence:* resetchannels &hasp-released:*` and these commands:
///
/// - always: HELLO, SELECT, INFO, CLIENT, EVALSHA, EVAL, SET, GET, DEL, PTTL, PEXPIRE, TIME, PING, PUBLISH, SUBSCRIBE
///   and UNSUBSCRIBE
/// - to inspect and list: PUBSUB and SCAN
/// - under Sentinel: ROLE
/// - for [`min_replicas`](TokenOptions::with_min_replicas): WAIT
/// - for [`Unlock::Watch`]: WATCH, UNWATCH, MULTI and EXEC
/// - in a cluster: CLUSTER, ASKING, SPUBLISH, SSUBSCRIBE, SUNSUBSCRIBE, MULTI and EXEC
///
/// The constructor names a missing right in its error. Locks also work without INFO, CLIENT and the channel.
///
/// # Failover
///
/// Replication is asynchronous. A replica that is promoted without the last grants does not know them, and grants the
/// same lock to another client inside the first holder's lease. The first holder learns of this at its next renewal. An
/// old master that does not know of its demotion also grants locks. `min_replicas` makes both less likely, and prevents
/// neither.
///
/// # Other libraries
///
/// A lock of another library that is a plain string with the same key excludes this one, and this one excludes it.
///
/// # Examples
///
/// ```no_run
/// # async fn example() -> lock_core::Result<()> {
/// use lock_core::Locks;
/// use lock_redis::Token;
///
/// let locks = Locks::new(Token::connect("redis://127.0.0.1").await?);
/// let guard = locks.lock("orders/42")?.acquire().await?;
/// println!("fencing token: {:?}", guard.fencing_token());
/// guard.release().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Token {
    connection: Connection,
    options: TokenOptions,
    entries: Entries,
    channel: Channel,
    pub(crate) scripts: Scripts<Script>,
}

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
    /// empty, to share locks with other libraries by their own names. Then [`list`](Backend::list) is unsupported.
    pub prefix: String,
    /// How a release compares and deletes the key; by script unless set.
    pub unlock: Unlock,
    /// How many replicas must have a grant or a renewal before it counts; none unless set.
    pub min_replicas: Option<MinReplicas>,
    /// Whether each grant has a fencing token; yes unless set.
    pub fencing: bool,
    /// How long the last fencing token outlives its lock; a day unless set, and at most 365 days. It takes about 150
    /// bytes per name, so 1,000 new names a second take about 13 GB. After it has expired, tokens still grow with the
    /// server's clock, unless that clock steps back by more than this time.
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
    /// or one of its pool. Releases do not wait for replicas.
    ///
    /// With this option a failover loses fewer locks, and an old master without any replica grants none. It does not
    /// make Redis consistent:
    ///
    /// - The promoted replica may be one that does not have the lock, unless `count` is the number of all replicas.
    /// - A replica that restarts loses the locks that it has only in memory.
    /// - An old master that is cut off together with `count` replicas still grants locks.
    #[must_use]
    pub fn with_min_replicas(mut self, count: u32, limit: Duration) -> Self {
        self.min_replicas = Some(MinReplicas::new(count, limit));
        self
    }

    /// Makes grants without a fencing token. For each pair of acquire and release, the server then needs less than half
    /// of the processor time. With 256 tasks on the server's own machine, this gave 1.3 times the throughput.
    ///
    /// A free lock is acquired by a plain `SET NX PX`, and no key stays behind. A script runs only if the lock is held,
    /// so an attempt that does not get the lock takes two requests instead of one. (With `min_replicas`, a script acquires
    /// the lock.)
    ///
    /// Without a token, the protected resource cannot refuse the late write of a client that has lost the lock, for
    /// example because it was suspended. Use this only if such a write does no harm, or if the resource detects it by
    /// other means.
    ///
    /// Clients with and without this option exclude each other.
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

impl Token {
    /// The guarantees with default options, for a user who has the rights to publish and subscribe. An instance
    /// may differ in `fencing`, `wake_up` and `request_limit`.
    pub const GUARANTEES: Guarantees = guarantees::ONE_SERVER;

    /// The texts of the scripts.
    pub(crate) const SCRIPTS: Scripts<&'static str> = Scripts {
        acquire: include_str!("token/acquire.lua"),
        renew: include_str!("token/renew.lua"),
        release: include_str!("token/release.lua"),
        force_release: include_str!("token/force_release.lua"),
    };

    /// The texts of the scripts for locks without a fencing token.
    const UNFENCED_SCRIPTS: Scripts<&'static str> =
        Scripts { acquire: include_str!("token/acquire_unfenced.lua"), ..Self::SCRIPTS };

    /// Connects to the server at `url` with the default options. [`Connection::connect_with`] describes the forms of a
    /// URL.
    ///
    /// # Errors
    ///
    /// As for [`from_connection`](Token::from_connection).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is kept.
    pub async fn connect(url: &str) -> Result<Self> {
        Self::connect_with(url, TokenOptions::new()).await
    }

    /// Connects to the server at `url` with `options`.
    ///
    /// # Errors
    ///
    /// As for [`from_connection`](Token::from_connection).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is kept.
    pub async fn connect_with(url: &str, options: TokenOptions) -> Result<Self> {
        Self::from_connection(Connection::connect(url).await?, options).await
    }

    /// Keeps locks over `connection`. The constructor acquires, renews and releases a test lock, `hasp-probe-…`, to
    /// find missing rights, unless the connection has a [`quick_start`](crate::ConnectionOptions::quick_start). Without rights
    /// on the channels, waiters poll.
    ///
    /// # Errors
    ///
    /// - `Rejected` or `Unsupported` if a right or a command is missing; the error names it.
    /// - `Unsupported` for [`Unlock::Watch`] without a pool, and for `min_replicas` over a manager without a pool.
    /// - `InvalidInput` for a prefix with control characters, for `min_replicas` of zero, and for a `fence_outlives`
    ///   above 365 days.
    /// - The errors of [`Connection::connect_with`].
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is kept.
    pub async fn from_connection(connection: Connection, mut options: TokenOptions) -> Result<Self> {
        let name = strategy(options.unlock);
        if options.unlock == Unlock::Watch && connection.cluster().is_some() {
            let message = "`Unlock::Watch` needs a pool, which does not work with a cluster; use `Unlock::Script`";
            return Err(Error::new(ErrorKind::Unsupported, Effect::None, name, "connect", message));
        }
        if options.unlock == Unlock::Watch && connection.pool().is_none() {
            let message = "`Unlock::Watch` needs a pool; add one with `Connection::with_pool`, or use `Unlock::Script`";
            return Err(Error::new(ErrorKind::Unsupported, Effect::None, name, "connect", message));
        }
        let entries = Entries::new(name, &options.prefix, options.fencing.then_some(options.fence_outlives))?;
        if let Some(min_replicas) = &options.min_replicas {
            min_replicas.check(&connection, name).await?;
        }
        let sample = keys::channel_of(&format!("{}probe", options.prefix));
        let channel = Channel::probe(&connection, &sample, name).await?;
        let scripts = if options.fencing { Self::SCRIPTS } else { Self::UNFENCED_SCRIPTS }.map(Script::new);
        if connection.options().quick_start {
            return Ok(Self { connection, options, entries, channel, scripts });
        }
        // The test lock does not wait for replicas.
        let min_replicas = options.min_replicas.take();
        let mut token = Self { connection, options, entries: entries.of_test_lock(), channel, scripts };
        probe::rehearse(&token, !entries.prefix.is_empty()).await?;
        token.options.min_replicas = min_replicas;
        Ok(Self { entries, ..token })
    }

    async fn attempt(&self, claim: &Claim, ttl: &Ttl, key: &str) -> Result<Attempt> {
        let value = keys::of_claim(claim);
        let fence = self.entries.fence(key);
        // Why the plain request has no answer. It may have been applied.
        let mut unanswered = None;
        if fence.is_none() && self.options.min_replicas.is_none() {
            let sent_at = Moment::now();
            match SetIfAbsent::new(key, &value, ttl).send(&self.connection).await {
                Ok(true) => return Ok(Attempt::Granted(Grant::new(claim.clone(), sent_at, ttl.given))),
                Ok(false) => {}
                // As in `run_idempotent`.
                Err(failure) if self.connection.transport().should_repeat(&failure) => {
                    unanswered = Some(failure);
                }
                Err(failure) => return Err(self.entries.explain(&failure, "acquire", &claim.key)),
            }
        }
        let keys = [key, fence.as_deref().unwrap_or_default()];
        let keys = if fence.is_some() { &keys[..] } else { &keys[..1] };
        let call = Call { keys, args: &[&value, &ttl.millis, &ttl.fence_millis] };
        let sent_at = Moment::now();
        let answer = match &self.options.min_replicas {
            None => self.scripts.acquire.run_idempotent(&self.connection, &call).await,
            Some(min_replicas) => {
                let undo = self.unlock(claim, "acquire");
                // Boxed, so that the future of an attempt without replicas does not have its size.
                Box::pin(min_replicas.acquire(&self.connection, &self.scripts.acquire, &call, undo)).await
            }
        };
        match answer {
            Ok(1..) if fence.is_none() => Ok(Attempt::Granted(Grant::new(claim.clone(), sent_at, ttl.given))),
            Ok(answer) => Ok(answer::acquire(answer, claim, sent_at, ttl)),
            Err(failure) => Err(self.entries.explain(&unanswered.unwrap_or(failure), "acquire", &claim.key)),
        }
    }

    async fn unlock(&self, claim: &Claim, operation: &'static str) -> Result<Release> {
        let key = self.entries.key(&claim.key, operation)?;
        let channel = self.channel.to_publish(keys::channel_of(&key));
        let value = keys::of_claim(claim);
        let watched: Option<Result<i64, Failure>> = match (self.options.unlock, self.connection.pool()) {
            #[cfg(feature = "deadpool")]
            (Unlock::Watch, Some(pool)) => {
                let limit = self.connection.options().request_limit;
                // Boxed, so that the future of a release by script does not have its size.
                Some(Box::pin(watch::unlock(pool, limit, &key, &value, &channel)).await)
            }
            (Unlock::Script | Unlock::Watch, _) => None,
        };
        // The script runs too in two cases. A full server refuses every command inside a transaction, even DEL, but a
        // script may delete there. And if the lock is not ours, only the script can detect a replica that lags.
        let watched = watched.filter(|answer| {
            !matches!(answer, Ok(0)) && !matches!(answer, Err(failure) if failure.is_server_code("OOM"))
        });
        let answer = match watched {
            Some(answer) => answer,
            None => {
                let args = [&*value, &channel, self.channel.publish()];
                self.scripts.release.run(&self.connection, &Call { keys: &[&key], args: &args }).await
            }
        };
        answer
            .map(|answer| self.channel.released(answer))
            .map_err(|failure| self.entries.explain(&failure, operation, &claim.key))
    }
}

#[async_trait]
impl Backend for Token {
    fn name(&self) -> &str {
        strategy(self.options.unlock)
    }

    fn guarantees(&self) -> Guarantees {
        let request_limit = self.connection.options().request_limit;
        let fencing = if self.options.fencing { Fencing::ServerClock } else { Fencing::None };
        Guarantees { fencing, wake_up: self.channel.wake_up(), request_limit, ..Self::GUARANTEES }
    }

    async fn try_acquire(&self, claim: &Claim) -> Result<Option<Grant>> {
        let ttl = self.entries.ttl(claim.lease.ttl(), "acquire", &claim.key)?;
        let key = self.entries.key(&claim.key, "acquire")?;
        Ok(answer::granted(self.attempt(claim, &ttl, &key).await?))
    }

    async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        let ttl = self.entries.ttl(claim.lease.ttl(), "acquire", &claim.key)?;
        let key = self.entries.key(&claim.key, "acquire")?;
        let channel = || keys::channel_of(&key);
        self.channel.wait(&self.connection, channel, stop, || self.attempt(claim, &ttl, &key)).await
    }

    async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        let min_replicas = self.options.min_replicas.as_ref();
        self.entries.renew(&self.connection, min_replicas, &self.scripts.renew, batch).await
    }

    async fn release(&self, grant: &Grant) -> Result<Release> {
        self.unlock(&grant.claim, "release").await
    }

    async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        // A delayed acquire request may still reach the server after this one, and nothing that is sent now can rule
        // that out.
        self.unlock(claim, "abandon").await.map(|_| Undone::MayStillLand)
    }

    async fn inspect(&self, key: &LockKey) -> Result<Inspection> {
        let redis_key = self.entries.key(key, "inspect")?;
        let mut pipeline = redis::pipe();
        pipeline.cmd("GET").arg(&redis_key).cmd("PTTL").arg(&redis_key);
        pipeline.cmd("GET").arg(keys::sibling(keys::FENCE, &redis_key));
        pipeline.cmd("PUBSUB").arg(self.channel.count()).arg(keys::channel_of(&redis_key));
        type Replies =
            (RedisResult<Option<Vec<u8>>>, RedisResult<i64>, RedisResult<Option<u64>>, RedisResult<(String, u64)>);
        let found: Result<Replies, Failure> = self.connection.transport().pipeline(pipeline.ignore_errors()).await;
        let (value, remaining, token, waiters) =
            found.map_err(|failure| self.entries.explain(&failure, "inspect", key))?;
        let value = value.map_err(|error| {
            self.entries.explain(&Failure::from(error).at(&self.connection.server()), "inspect", key)
        })?;
        // Without fencing tokens, the last one is that of another client.
        let token = token.ok().flatten().filter(|_| self.options.fencing);
        let entry = Found { value, remaining: remaining.ok(), token };
        // Waiters that poll cannot be counted.
        let waiters = waiters.ok().filter(|_| self.channel.pushes()).map(|(_, waiters)| waiters);
        Ok(entry.inspection(waiters))
    }

    async fn list(&self, prefix: &str) -> Result<Vec<LockKey>> {
        self.entries.list(&self.connection, prefix).await
    }

    async fn force_release(&self, key: &LockKey) -> Result<Release> {
        let redis_key = self.entries.key(key, "force_release")?;
        let channel = self.channel.to_publish(keys::channel_of(&redis_key));
        let call = Call { keys: &[&redis_key], args: &[&channel, self.channel.publish()] };
        let answer = self.scripts.force_release.run(&self.connection, &call).await;
        answer
            .map(|answer| self.channel.released(answer))
            .map_err(|failure| self.entries.explain(&failure, "force_release", key))
    }

    async fn close(&self) -> Result<()> {
        // There are no sessions to end: a lock is only its entry, and subscriptions end with their waiters.
        Ok(())
    }
}

const fn strategy(unlock: Unlock) -> &'static str {
    match unlock {
        Unlock::Script => "redis-token",
        Unlock::Watch => "redis-token-watch",
    }
}
