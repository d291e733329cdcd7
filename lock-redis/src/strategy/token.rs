//! The lock of redis.io's "Distributed Locks with Redis", sections "Correct Implementation with a Single Instance" and
//! "Extending the lock":
//!
//! 1. **Acquire** with `SET key value NX PX ttl`. The value is unique to the claim. The key expires, so a holder that
//!    crashes keeps the lock only for the ttl.
//! 2. **Renew** with a script that restarts the ttl only if the key still has this value (`token/renew.lua`).
//! 3. **Release** with a script that deletes the key only if it still has this value (`token/release.lua`). A plain
//!    `DEL` could remove the lock of the next holder.
//!
//! We add three things. By default step 1 is a script, too (`token/acquire.lua`), which creates a fencing token with
//! the grant. That script accepts a key that already has the claim's value, so a request may be repeated after a lost
//! reply. And step 3 publishes a message, so waiters need not poll. Steps 2 and 3 also compare the
//! token (`fence.lua`).
//!
//! Each script is written for one lock. `connection/script/batch.rs` runs it for many in one request, and
//! `token/shortcut.rs` makes the usual case cheaper. Neither changes what a script does.
//!
//! A lease counts from `sent_at`, which is taken before the request, so it ends before the server expires the key.

pub(crate) mod options;
mod permits;
pub(crate) mod shortcut;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join};
use lock_core::backend::wait::Attempt;
use lock_core::backend::{
    Backend, Claim, Fencing, Grant, Guarantees, Inspection, Renew, Renewal, Stop, Undone, async_trait,
};
use lock_core::{FencingToken, Lazy, LockKey, Mode, Moment, Release, Result};

use self::options::{TokenOptions, Unlock};
use crate::connection::{Call, Channel, Connection, Script, SetIfAbsent, Ttl, guarantees};
use crate::error::Failure;
use crate::strategy::entry::{self, Entries, is_group};
use crate::strategy::force::Target;
use crate::strategy::ledger::Ledger;
use crate::strategy::queue::holds;
use crate::strategy::{REQUESTS_TO_ACQUIRE, Scripts, answer, fence, keys, renewal, replication};
#[cfg(feature = "deadpool")]
use crate::{
    connection::transport::{failovers::Failovers, pool::NamedPool},
    strategy::watch,
    wire::release_code::NOT_HELD,
};

#[doc = include_str!("token/doc.md")]
#[derive(Debug)]
pub struct Token {
    connection: Connection,
    options: TokenOptions,
    entries: Entries,
    channel: Channel,
    pub(crate) scripts: Scripts<Script>,
    permits: Arc<Lazy>,
    ledger: Ledger,
}

impl Token {
    /// Step 1, once. A waiter repeats it whenever the lock may have become free.
    async fn attempt(&self, claim: &Claim, ttl: &Ttl, key: &str) -> Result<Attempt> {
        let value = keys::of_claim(claim);
        let fence = self.entries.fence(key);
        let attempt = match (&fence, &self.options.min_replicas) {
            (Some(fence), _) => self.acquire_by_script(claim, ttl, &[key, fence], &value).await,
            (None, Some(_)) => self.acquire_by_script(claim, ttl, &[key], &value).await,
            // Boxed, to keep the future of the usual attempt small.
            (None, None) => Box::pin(self.acquire_by_set(claim, ttl, key, &value)).await,
        };
        attempt.map_err(|failure| self.entries.explain(&failure, "acquire", &claim.key))
    }

    /// The plain `SET NX PX`. If the key exists, the script finds out whether it is the claim's own, and when it
    /// expires.
    async fn acquire_by_set(&self, claim: &Claim, ttl: &Ttl, key: &str, value: &str) -> Result<Attempt, Failure> {
        let sent_at = Moment::now();
        let unanswered = match SetIfAbsent::new(key, value, ttl).send(&self.connection).await {
            Ok(true) => return Ok(Attempt::Granted(Grant::new(claim.clone(), sent_at, ttl.given))),
            Ok(false) => None,
            // The request may have been applied, so its error stays if the script fails, too.
            Err(failure) if self.connection.transport().should_repeat(&failure) => Some(failure),
            Err(failure) => return Err(failure),
        };
        self.acquire_by_script(claim, ttl, &[key], value).await.map_err(|failure| unanswered.unwrap_or(failure))
    }

    /// `keys` are the lock and, with fencing tokens, its fence.
    async fn acquire_by_script(
        &self,
        claim: &Claim,
        ttl: &Ttl,
        keys: &[&str],
        value: &str,
    ) -> Result<Attempt, Failure> {
        let call = Call { keys, args: &[value, &ttl.millis, &ttl.fence_millis] };
        let sent_at = Moment::now();
        let answer: i64 = match &self.options.min_replicas {
            None => self.scripts.acquire.run_idempotent(&self.connection, &call).await?,
            Some(min_replicas) => {
                let undo = self.unlock(claim, None, "acquire");
                // Boxed, to keep the future of the usual attempt small.
                Box::pin(min_replicas.acquire(&self.connection, &self.scripts.acquire, &call, undo)).await?
            }
        };
        let grant = || Grant::new(claim.clone(), sent_at, ttl.given);
        Ok(match answer {
            ..=0 => answer::busy(answer),
            1.. if !self.options.fencing => Attempt::Granted(grant()),
            token => Attempt::Granted(grant().with_fencing_token(FencingToken::new(token.unsigned_abs()))),
        })
    }

    /// Step 2, for all leases that are due. They are sent in batches.
    async fn renew_locks(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        let add = |renew: &Renew<'_>, calls: &mut _| renewal::add_entry(&self.entries, renew, calls);
        let min_replicas = self.options.min_replicas.as_ref();
        renewal::run(&self.connection, min_replicas, &self.scripts.renew, self.name(), batch, &add).await
    }

    /// Step 3. Without `grant`, it ends whichever grant the claim has.
    async fn unlock(&self, claim: &Claim, grant: Option<&Grant>, operation: &'static str) -> Result<Release> {
        let token = grant.and_then(|grant| grant.fencing_token);
        let key = self.entries.key(&claim.key, operation)?;
        let channel = self.channel.to_publish(keys::channel_of(&key));
        let value = keys::of_claim(claim);
        let answer = match (self.options.unlock, self.connection.pool()) {
            #[cfg(feature = "deadpool")]
            (Unlock::Watch, Some(pool)) if self.pool_leads_to_master() => {
                // Boxed, to keep the future of the usual release small.
                Box::pin(self.unlock_by_watch(pool, &key, &value, token, &channel)).await
            }
            (Unlock::Script | Unlock::Watch, _) => self.unlock_by_script(&key, &value, token, &channel).await,
        };
        let answer = answer.map_err(|failure| self.entries.explain(&failure, operation, &claim.key))?;
        if let Some(grant) = grant {
            grant.report_waiters(Channel::waiters(&self.connection, &channel, answer), REQUESTS_TO_ACQUIRE);
        }
        Ok(self.channel.released(answer))
    }

    async fn unlock_by_script(
        &self,
        key: &str,
        value: &str,
        token: Option<FencingToken>,
        channel: &str,
    ) -> Result<i64, Failure> {
        let args = [value, channel, self.channel.publish(), &fence::argument(token)];
        fence::release(&self.scripts.release, &self.connection, key, &args).await
    }

    /// A pool does not follow the sentinels, so after a failover it may lead to the old master.
    #[cfg(feature = "deadpool")]
    fn pool_leads_to_master(&self) -> bool {
        self.connection.transport().failovers().is_none_or(Failovers::is_empty)
    }

    /// Compares and deletes in a transaction, and leaves two cases to the script.
    #[cfg(feature = "deadpool")]
    async fn unlock_by_watch(
        &self,
        pool: &NamedPool,
        key: &str,
        value: &str,
        token: Option<FencingToken>,
        channel: &str,
    ) -> Result<i64, Failure> {
        match watch::unlock(pool, self.connection.options().request_limit, key, value, token, channel).await {
            // The lock is not ours, unless this is a replica that lags. Only the script can detect that.
            Ok(NOT_HELD) => self.unlock_by_script(key, value, token, channel).await,
            // A full server refuses every command inside a transaction, even DEL, but a script may delete there.
            Err(failure) if failure.is_server_code("OOM") => self.unlock_by_script(key, value, token, channel).await,
            answer => answer,
        }
    }

    /// Reads the lock, and ends the grants that it has found.
    async fn force(&self, key: &LockKey, seen: Option<&Inspection>) -> Result<Release> {
        let lock = self.entries.key(key, "force_release")?;
        let target = Target::read(&self.connection, &self.entries, key, seen).await?;
        let channel = self.channel.to_publish(keys::channel_of(&lock));
        // Without a token the script does not read its second key.
        let keys = [&lock, target.fence.as_ref().unwrap_or(&lock)].into_iter().chain(&target.holds);
        let keys: Vec<_> = keys.map(String::as_str).collect();
        let mut args = vec![&*channel, self.channel.publish()];
        args.extend(target.args.iter().map(String::as_str));
        let answer = self.scripts.force_release.run(&self.connection, &Call { keys: &keys, args: &args }).await;
        Ok(self.channel.released(answer.map_err(|failure| self.entries.explain(&failure, "force_release", key))?))
    }
}

// Semaphores, which `token/permits.rs` describes.
impl Token {
    /// Acquires a permit, or refuses an unsupported mode. Without `stop`, it tries only once.
    fn acquire_permit<'a>(&'a self, claim: &'a Claim, stop: Option<&'a Stop>) -> BoxFuture<'a, Result<Option<Grant>>> {
        Box::pin(async move {
            claim.mode.check(self, "acquire").map_err(|error| error.with_key(&claim.key))?;
            // Checks the input before `permits` is created, because creating it sends requests.
            self.entries.ttl(claim.lease.ttl(), "acquire", &claim.key)?;
            self.entries.key(&claim.key, "acquire")?;
            let mut granted = match stop {
                Some(stop) => self.permits.acquire(claim, stop).await?,
                None => self.permits.try_acquire(claim).await?,
            };
            if let Some(grant) = granted.as_mut().filter(|_| !self.options.fencing) {
                grant.fencing_token = None;
            }
            self.ledger.granted(self, granted, stop).await
        })
    }

    /// Whether `claim` belongs to the backend `permits`.
    fn is_permit(&self, claim: &Claim) -> bool {
        !claim.mode.is_exclusive() && self.supports(claim.mode)
    }

    /// Renews a batch that contains permits.
    fn renew_with_permits<'a>(&'a self, batch: &'a [Renew<'a>]) -> BoxFuture<'a, Vec<Result<Renewal>>> {
        Box::pin(async move {
            let (locks, permits) = holds::by_mode(batch);
            holds::in_order(batch, join(self.renew_locks(&locks), self.permits.renew(&permits)).await)
        })
    }

    /// Counts the holds of a group. `subscribed` is the number of clients on the channel of its releases.
    async fn inspect_group(&self, key: &LockKey, subscribed: Option<u64>) -> Result<Inspection> {
        let mut inspection = holds::inspect(&self.connection, &self.entries, key).await?;
        // Writers only subscribe. Waiters for permits queue, and most also subscribe, so a sum would count them twice.
        inspection.waiters = inspection.waiters.max(subscribed);
        Ok(inspection)
    }
}

#[async_trait]
impl Backend for Token {
    fn name(&self) -> &str {
        self.options.unlock.strategy()
    }

    fn guarantees(&self) -> Guarantees {
        let request_limit = self.connection.options().request_limit;
        let fencing = if self.options.fencing { Fencing::ServerClock } else { Fencing::None };
        Guarantees { fencing, wake_up: self.channel.wake_up(), request_limit, ..Self::GUARANTEES }
    }

    fn supports(&self, mode: Mode) -> bool {
        let has_permits = self.options.min_replicas.is_none() && self.connection.transport().has_groups();
        mode.is_exclusive() || (matches!(mode, Mode::Permit { .. }) && has_permits)
    }

    fn grown_request_limit(&self) -> Option<Duration> {
        self.connection.grown_request_limit()
    }

    async fn try_acquire(&self, claim: &Claim) -> Result<Option<Grant>> {
        if !claim.mode.is_exclusive() {
            return self.acquire_permit(claim, None).await;
        }
        let ttl = self.entries.ttl(claim.lease.ttl(), "acquire", &claim.key)?;
        let key = self.entries.key(&claim.key, "acquire")?;
        let granted = answer::granted(self.attempt(claim, &ttl, &key).await?);
        self.ledger.granted(self, granted, None).await
    }

    async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        if !claim.mode.is_exclusive() {
            return self.acquire_permit(claim, Some(stop)).await;
        }
        let ttl = self.entries.ttl(claim.lease.ttl(), "acquire", &claim.key)?;
        let key = self.entries.key(&claim.key, "acquire")?;
        let channel = || keys::channel_of(&key);
        let needs = replication::needs(self.options.min_replicas);
        let attempt = || self.attempt(claim, &ttl, &key);
        let granted = self.channel.wait(&self.connection, channel, stop, needs, &attempt).await?;
        self.ledger.granted(self, granted, Some(stop)).await
    }

    async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        if batch.iter().any(|renew| self.is_permit(&renew.grant.claim)) {
            return self.ledger.renew(batch, || self.renew_with_permits(batch)).await;
        }
        self.ledger.renew(batch, || self.renew_locks(batch)).await
    }

    async fn release(&self, grant: &Grant) -> Result<Release> {
        if self.is_permit(&grant.claim) {
            return self.ledger.release(grant, || self.permits.release(grant)).await;
        }
        self.ledger.release(grant, || self.unlock(&grant.claim, Some(grant), "release")).await
    }

    async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        if self.is_permit(claim) {
            return self.permits.abandon(claim).await;
        }
        // A delayed acquire request may still reach the server after this release.
        self.unlock(claim, None, "abandon").await.map(|_| Undone::MayStillLand)
    }

    async fn inspect(&self, key: &LockKey) -> Result<Inspection> {
        let inspection = self.entries.inspect(&self.connection, &self.channel, key).await?;
        if is_group(&inspection) { self.inspect_group(key, inspection.waiters).await } else { Ok(inspection) }
    }

    async fn list(&self, prefix: &str) -> Result<Vec<LockKey>> {
        self.entries.list(&self.connection, prefix).await
    }

    async fn force_release(&self, key: &LockKey) -> Result<Release> {
        self.force(key, None).await
    }

    async fn force_release_seen(&self, key: &LockKey, seen: &Inspection) -> Result<Release> {
        self.force(key, Some(seen)).await
    }

    async fn close(&self) -> Result<()> {
        // There are no sessions to end: a lock is only its entry, and subscriptions end with their waiters.
        Ok(())
    }
}

impl Token {
    /// The guarantees with default options, for a user who has permission to publish and subscribe. An instance may
    /// differ in `fencing`, `wake_up` and `request_limit`.
    pub const GUARANTEES: Guarantees = guarantees::ONE_SERVER;

    pub(crate) const SCRIPTS: Scripts<&'static str> = Scripts {
        acquire: concat!(include_str!("mint.lua"), include_str!("token/acquire.lua")),
        renew: entry::RENEW,
        release: entry::RELEASE,
        force_release: concat!(
            include_str!("fence.lua"),
            include_str!("replica.lua"),
            include_str!("force.lua"),
            include_str!("token/force_release.lua")
        ),
    };

    /// The scripts for locks with or without fencing tokens.
    fn scripts(fencing: bool) -> Scripts<Script> {
        let acquire = if fencing {
            Script::with_shortcut(Self::SCRIPTS.acquire, shortcut::ACQUIRE)
        } else {
            Script::new(include_str!("token/acquire_unfenced.lua"))
        };
        let release = Script::with_shortcut(Self::SCRIPTS.release, shortcut::RELEASE);
        Scripts { acquire, release, ..Self::SCRIPTS.map(Script::new) }
    }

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
    /// find missing permissions, unless the connection has a [`quick_start`](crate::ConnectionOptions::quick_start).
    /// Without permissions for the channels, waiters poll.
    ///
    /// # Errors
    ///
    /// - `Rejected` or `Unsupported` if a permission or a command is missing; the error names it.
    /// - `Unsupported` for [`Unlock::Watch`] without a pool, and for `min_replicas` over a manager without a pool.
    /// - `InvalidInput` for a prefix with control characters, for `min_replicas` of zero, and for a `fence_outlives`
    ///   above 365 days.
    /// - The errors of [`Connection::connect_with`].
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is kept.
    pub async fn from_connection(connection: Connection, options: TokenOptions) -> Result<Self> {
        let token = options.connect(connection).await?;
        let ledger = Ledger::new(&token.connection, &token.entries.prefix, || Arc::new(token.plain())).await;
        Ok(Self { ledger, ..token })
    }

    /// A copy for the ledger. Its renewals do not move the holder's deadline, so they need not wait for replicas.
    fn plain(&self) -> Self {
        Self {
            connection: self.connection.clone(),
            options: TokenOptions { min_replicas: None, ..self.options.clone() },
            entries: self.entries.clone(),
            channel: self.channel.duplicate(),
            scripts: Self::scripts(self.options.fencing),
            permits: Arc::clone(&self.permits),
            ledger: Ledger::default(),
        }
    }
}
