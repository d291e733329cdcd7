//! The lock of Redisson's `RLock` (class `RedissonLock`): a hash with a field for the owner, which counts its holds.
//!
//! 1. **Acquire** (`reentrant/acquire.lua`): if the hash does not exist, or has the owner's field, add one to the count
//!    and set the ttl. Otherwise return the remaining ttl.
//! 2. **Renew** (`reentrant/renew.lua`): restart the ttl if the hold still exists.
//! 3. **Release** (`reentrant/release.lua`): subtract one from the count. At zero, delete the hash and publish a
//!    message, which wakes the waiters.
//!
//! We add two things. Each hold has its own field, named after its claim, so a request that is repeated after a lost
//! reply counts once. And step 1 creates a fencing token, which a re-entry keeps. Unlike in Redisson, a re-entry never
//! shortens the ttl, and a release that leaves other holds does not change it.

mod clash;
pub(crate) mod layout;
pub(crate) mod options;

use std::sync::{Arc, Once};
use std::time::Duration;

use lock_core::backend::wait::Attempt;
use lock_core::backend::{Backend, Claim, Grant, Guarantees, Inspection, Renew, Renewal, Stop, Undone, async_trait};
use lock_core::{Effect, Error, FencingToken, LockKey, Moment, Release, Result};

use self::layout::{Names, Reader, id, label, owner};
use self::options::ReentrantOptions;
use crate::connection::{Call, Calls, Channel, Connection, Script, Ttl, guarantees};
use crate::error::{Failure, explain};
use crate::strategy::ledger::Ledger;
use crate::strategy::{REQUESTS_TO_ACQUIRE, Scripts, answer, fence, force, renewal, replication};

const NAME: &str = "redis-reentrant";

#[doc = include_str!("reentrant/doc.md")]
#[derive(Debug)]
pub struct Reentrant {
    connection: Connection,
    options: ReentrantOptions,
    channel: Channel,
    reader: Reader,
    pub(crate) scripts: Scripts<Script>,
    ledger: Ledger,
    clash_warning: Once,
}

impl Reentrant {
    /// Step 1, once. A waiter repeats it whenever the lock may have become free. Only a waiter has a `stop`.
    async fn attempt(&self, claim: &Claim, ttl: &Ttl, names: &Names, stop: Option<&Stop>) -> Result<Attempt> {
        let call = Call {
            keys: &[claim.key.as_str(), &names.fence],
            args: &[&owner(claim), &id(claim), label(claim), &ttl.millis, &ttl.fence_millis],
        };
        let sent_at = Moment::now();
        let answer: Result<i64, Failure> = match &self.options.min_replicas {
            None => self.scripts.acquire.run_idempotent(&self.connection, &call).await,
            Some(min_replicas) => {
                let undo = self.end_hold(claim, None, "acquire");
                // Boxed, to keep the future of the usual attempt small.
                Box::pin(min_replicas.acquire(&self.connection, &self.scripts.acquire, &call, undo)).await
            }
        };
        let is_unknown = answer.as_ref().is_err_and(clash::is_refusal);
        if let Some(stop) = stop.filter(|stop| is_unknown || stop.is_waiting()) {
            stop.report_clash(is_unknown.then_some(clash::UNKNOWN));
        }
        if is_unknown {
            return Box::pin(self.busy_if_expiring(&claim.key)).await;
        }
        Ok(match answer.map_err(|failure| explain_key(&failure, "acquire", &claim.key))? {
            busy @ ..=0 => answer::busy(busy),
            token => {
                let grant = Grant::new(claim.clone(), sent_at, ttl.given);
                Attempt::Granted(grant.with_fencing_token(FencingToken::new(token.unsigned_abs())))
            }
        })
    }

    /// Ends an attempt that has found a hash of an unknown format. With a ttl, it may be a lock of another program.
    async fn busy_if_expiring(&self, key: &LockKey) -> Result<Attempt> {
        match self.connection.transport().command::<i64>(redis::cmd("PTTL").arg(key.as_str())).await {
            Ok(clash::NO_TTL) => Err(clash::error("acquire", key)),
            // The hash has gone meanwhile, so a waiter tries again at once.
            Ok(..0) => Ok(Attempt::Busy { remaining: answer::remaining(1) }),
            Ok(pttl) => {
                self.clash_warning.call_once(clash::warn);
                Ok(Attempt::Busy { remaining: answer::remaining(pttl.max(1)) })
            }
            Err(failure) => Err(explain_key(&failure, "acquire", key).with_effect(Effect::None)),
        }
    }

    /// Step 2, for all leases that are due. They are sent in batches.
    async fn renew_locks(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        let add = |renew: &Renew<'_>, calls: &mut Calls| {
            let claim = &renew.grant.claim;
            let ttl = self.ttl(renew.ttl, "renew", &claim.key)?;
            let names = Names::new(&claim.key, "renew")?;
            let token = fence::argument(renew.grant.fencing_token);
            let args =
                &[&*owner(claim), &id(claim), &ttl.millis, &ttl.fence_millis, renewal::is_last_argument(renew), &token];
            calls.push(&Call { keys: &[claim.key.as_str(), &names.fence], args });
            Ok(ttl.given)
        };
        let min_replicas = self.options.min_replicas.as_ref();
        renewal::run(&self.connection, min_replicas, &self.scripts.renew, NAME, batch, &add).await
    }

    /// Step 3: ends the hold of `claim`, if it has one.
    async fn end_hold(&self, claim: &Claim, grant: Option<&Grant>, operation: &'static str) -> Result<Release> {
        let token = grant.and_then(|grant| grant.fencing_token);
        let names = Names::new(&claim.key, operation)?;
        let channel = self.channel.to_publish(names.channel);
        let args = [&*owner(claim), &id(claim), &channel, self.channel.publish(), &fence::argument(token)];
        let answer = fence::release(&self.scripts.release, &self.connection, claim.key.as_str(), &args).await;
        let answer = answer.map_err(|failure| explain_key(&failure, operation, &claim.key))?;
        if let Some(grant) = grant {
            grant.report_waiters(Channel::waiters(&self.connection, &channel, answer), REQUESTS_TO_ACQUIRE);
        }
        Ok(self.channel.released(answer))
    }

    /// Reads the lock, and ends the grant that it has found: all holds of that owner with that token.
    async fn force(&self, key: &LockKey, seen: Option<&Inspection>) -> Result<Release> {
        let explain = |failure| explain_key(&failure, "force_release", key);
        let names = Names::new(key, "force_release")?;
        let read = force::read::<Vec<Vec<u8>>>(&self.connection, "HKEYS", key.as_str()).await;
        let (last, fields) = read.map_err(|failure| explain(failure).with_effect(Effect::None))?;
        // A lock has only one owner. The script checks this too, but would block the server for long on a large hash.
        if fields.iter().filter(|field| !field.starts_with(clash::CLAIM.as_bytes())).count() > 1 {
            return Err(clash::error("force_release", key));
        }
        let fields = fields.iter().map(|field| (String::from_utf8_lossy(field).into_owned(), String::new()));
        let found = layout::inspection(fields, last.token());
        let is_meant = seen.is_none_or(|seen| found.has_grant_of(seen));
        let owner = found.holder.as_deref().filter(|_| is_meant);
        let channel = self.channel.to_publish(names.channel);
        let call = Call {
            keys: if last.is_readable() { &[key.as_str(), &names.fence] } else { &[key.as_str()] },
            args: &[&channel, self.channel.publish(), owner.unwrap_or_default(), &last.argument()],
        };
        Ok(self.channel.released(self.scripts.force_release.run(&self.connection, &call).await.map_err(explain)?))
    }

    fn ttl(&self, ttl: Duration, operation: &'static str, key: &LockKey) -> Result<Ttl> {
        let ttl = Ttl::new(ttl, NAME, operation).map_err(|error| error.with_key(key))?;
        Ok(ttl.with_fence_outlives(self.options.fence_outlives))
    }
}

#[async_trait]
impl Backend for Reentrant {
    fn name(&self) -> &str {
        NAME
    }

    fn guarantees(&self) -> Guarantees {
        let request_limit = self.connection.options().request_limit;
        Guarantees { wake_up: self.channel.wake_up(), request_limit, ..Self::GUARANTEES }
    }

    fn grown_request_limit(&self) -> Option<Duration> {
        self.connection.grown_request_limit()
    }

    async fn try_acquire(&self, claim: &Claim) -> Result<Option<Grant>> {
        let ttl = self.ttl(claim.lease.ttl(), "acquire", &claim.key)?;
        let names = Names::new(&claim.key, "acquire")?;
        let granted = answer::granted(self.attempt(claim, &ttl, &names, None).await?);
        self.ledger.granted(self, granted, None).await
    }

    async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        let ttl = self.ttl(claim.lease.ttl(), "acquire", &claim.key)?;
        let names = Names::new(&claim.key, "acquire")?;
        let channel = || names.channel.clone();
        let needs = replication::needs(self.options.min_replicas);
        let attempt = || self.attempt(claim, &ttl, &names, Some(stop));
        let granted = self.channel.wait(&self.connection, channel, stop, needs, &attempt).await?;
        self.ledger.granted(self, granted, Some(stop)).await
    }

    async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        self.ledger.renew(batch, || self.renew_locks(batch)).await
    }

    async fn release(&self, grant: &Grant) -> Result<Release> {
        self.ledger.release(grant, || self.end_hold(&grant.claim, Some(grant), "release")).await
    }

    async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        // A delayed acquire request may still reach the server after this release.
        self.end_hold(claim, None, "abandon").await.map(|_| Undone::MayStillLand)
    }

    async fn inspect(&self, key: &LockKey) -> Result<Inspection> {
        self.reader.inspect(&self.connection, &self.channel, key).await
    }

    /// Lists the held locks that have a fence. This misses locks that only Redisson uses, because they cannot be
    /// distinguished from other hashes.
    async fn list(&self, prefix: &str) -> Result<Vec<LockKey>> {
        self.reader.list(&self.connection, prefix).await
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

impl Reentrant {
    /// The guarantees with default options, for a user who has permission to publish and subscribe. An instance may
    /// differ in `wake_up` and `request_limit`.
    pub const GUARANTEES: Guarantees = Guarantees { reentrant: true, ..guarantees::ONE_SERVER };

    pub(crate) const SCRIPTS: Scripts<&'static str> = Scripts {
        acquire: concat!(
            include_str!("mint.lua"),
            include_str!("reentrant/clash.lua"),
            include_str!("reentrant/acquire.lua")
        ),
        renew: concat!(include_str!("fence.lua"), include_str!("replica.lua"), include_str!("reentrant/renew.lua")),
        release: concat!(include_str!("fence.lua"), include_str!("replica.lua"), include_str!("reentrant/release.lua")),
        force_release: concat!(
            include_str!("fence.lua"),
            include_str!("replica.lua"),
            include_str!("reentrant/force_release.lua")
        ),
    };

    /// Connects to the server at `url` with the default options. [`Connection::connect_with`] describes the forms of a
    /// URL.
    ///
    /// # Errors
    ///
    /// As for [`from_connection`](Reentrant::from_connection).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is kept.
    pub async fn connect(url: &str) -> Result<Self> {
        Self::connect_with(url, ReentrantOptions::new()).await
    }

    /// Connects to the server at `url` with `options`.
    ///
    /// # Errors
    ///
    /// As for [`from_connection`](Reentrant::from_connection).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is kept.
    pub async fn connect_with(url: &str, options: ReentrantOptions) -> Result<Self> {
        Self::from_connection(Connection::connect(url).await?, options).await
    }

    /// Keeps locks over `connection`. The constructor acquires, renews and releases a test lock, `hasp-probe-…`, to
    /// find missing permissions, unless the connection has a [`quick_start`](crate::ConnectionOptions::quick_start).
    /// Without permissions for the channels, waiters poll.
    ///
    /// # Errors
    ///
    /// - `Rejected` or `Unsupported` if a permission or a command is missing; the error names it.
    /// - `Unsupported` for `min_replicas` over a manager without a pool.
    /// - `InvalidInput` for `min_replicas` of zero, and for a `fence_outlives` above 365 days.
    /// - The errors of [`Connection::connect_with`].
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is kept.
    pub async fn from_connection(connection: Connection, options: ReentrantOptions) -> Result<Self> {
        let reentrant = options.connect(connection).await?;
        // The ledger's renewals do not move the holder's deadline, so they need not wait for replicas.
        let options = ReentrantOptions { min_replicas: None, ..reentrant.options };
        let plain = || Self::plain(reentrant.connection.clone(), options, reentrant.channel.duplicate());
        let no_prefix = "";
        let ledger = Ledger::new(&reentrant.connection, no_prefix, || Arc::new(plain())).await;
        Ok(Self { ledger, ..reentrant })
    }

    /// The strategy without batches and without a ledger.
    fn plain(connection: Connection, options: ReentrantOptions, channel: Channel) -> Self {
        let scripts = Self::SCRIPTS.map(Script::new);
        let reader = Reader::default();
        let ledger = Ledger::default();
        Self { connection, options, channel, reader, scripts, ledger, clash_warning: Once::new() }
    }
}

fn explain_key(failure: &Failure, operation: &'static str, key: &LockKey) -> Error {
    explain(failure, NAME, operation).with_key(key)
}
