//! A lock whose value, the *stamp*, says when it expires.
//!
//! | step | commands |
//! | --- | --- |
//! | acquire | `SETNX key stamp`; if it returns 0, `GET key`; if that stamp has passed, `GETSET key stamp` |
//! | renew | `SET key stamp XX`, without an owner check |
//! | release | `GET key`; if the value has our id, `DEL key` |
//! | wait | try again every 100 ms |
//!
//! After a GETSET, the client has the lock only if the reply is the stamp that GET has read.
//!
//! # Source
//!
//! The design pattern "Locking with SETNX" on the Redis documentation's page for SETNX. The page now advises against
//! it, and keeps it because old code refers to it. On that page, the winner tests whether the stamp that GETSET returns
//! *has passed*. The blog articles, and this type, test whether it *is the stamp that GET has read*. The page also says
//! that the loser's stamp does no harm. This is true only for a release that does not compare.
//!
//! This type adds a renewal, which the original lacks. It also appends the claim's id to the stamp
//! (`1767225600000:4f3a...`). The id distinguishes clients that write within the same millisecond, and lets an undo
//! recognise its own entry.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::future::{join_all, try_join_all};
use lock_core::backend::wait::{self, Attempt};
use lock_core::backend::{
    Backend, Claim, Grant, Guarantees, Inspection, OwnerCheck, Renew, Renewal, Stop, Undone, async_trait,
};
use lock_core::{LockKey, Moment, Release, Result};
use redis::aio::ConnectionManager;
use redis::cmd;

use crate::blind_delete::BlindDelete;
use crate::connection::{Connection, id};
use crate::error::{foreign, lost};
use crate::options::{NaiveOptions, POLL_INTERVAL};
use crate::stamp::{self, WallClock};

const NAME: &str = "naive-getset";

/// Acquires with SETNX, whose value is the lock's expiry time, and takes an expired lock over with GETSET. This was the
/// usual lock before `SET NX PX` existed.
///
/// The key never expires in Redis. Its value is a stamp: the time at which the lock ends, by the wall clock of the
/// client that wrote it. Every other client compares the stamp with its own wall clock.
///
/// # What breaks it
///
/// - **S11**: a client whose clock is fast by more than the lease's remaining time acquires a lock that is still held.
/// - **S12**: several clients find an expired stamp and send GETSET. Exactly one of them wins, but each loser has
///   overwritten the stamp, and the last write stays. The winner's release then does not find its own stamp and deletes
///   nothing. The lock stays locked until the loser's stamp has passed. A GETSET that arrives just after the release,
///   and returns nil, has the same effect.
/// - **S19**: between GET and DEL the lease can end and another client can acquire the lock. The DEL then deletes that
///   client's lock.
/// - **S29**: the renewal does not check the owner, so it can overwrite another client's lock.
///
/// # What leaves it stuck
///
/// - **S04**: a retry after a lost reply finds the client's own entry and treats it as another client's.
///
/// If a holder dies, the lock is free when its stamp has passed. The key itself stays in Redis.
#[derive(Clone)]
pub struct GetSet {
    pub(crate) redis: Connection,
    clock: WallClock,
}

#[async_trait]
impl Backend for GetSet {
    fn name(&self) -> &str {
        NAME
    }

    fn guarantees(&self) -> Guarantees {
        Guarantees { request_limit: self.redis.request_limit(), ..Self::GUARANTEES }
    }

    fn grown_request_limit(&self) -> Option<Duration> {
        self.redis.grown_request_limit()
    }

    async fn try_acquire(&self, claim: &Claim) -> Result<Option<Grant>> {
        let key = &claim.key;
        let ttl = Self::GUARANTEES.round_ttl(claim.lease.ttl(), NAME, "acquire").map_err(|e| e.with_key(key))?;
        let wire_key = self.redis.wire_key(key);

        // Read `sent_at` before the wall clock, so that the deadline is never after the stamp.
        let sent_at = Moment::now();
        let setnx = cmd("SETNX").arg(&wire_key).arg(self.clock.stamp(claim, ttl)).to_owned();
        if self.redis.ask("acquire", key, &setnx).await? {
            return Ok(Some(Grant::new(claim.clone(), sent_at, ttl)));
        }

        // If the lock has been released since the SETNX, the next try acquires it.
        let Some(seen) = self.get("acquire", key).await? else { return Ok(None) };
        if self.remaining("acquire", key, &seen)?.is_some() {
            return Ok(None);
        }

        // The client whose GETSET returns the expired stamp has the lock. The others have overwritten its stamp (S12).
        let sent_at = Moment::now();
        let getset = cmd("GETSET").arg(&wire_key).arg(self.clock.stamp(claim, ttl)).to_owned();
        let replaced: Option<Vec<u8>> = self.redis.ask("acquire", key, &getset).await?;
        Ok((replaced == Some(seen)).then(|| Grant::new(claim.clone(), sent_at, ttl)))
    }

    async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        let outcome = |grant: Option<Grant>| grant.map_or(Attempt::Busy { remaining: None }, Attempt::Granted);
        wait::poll(stop, POLL_INTERVAL, || async { self.try_acquire(claim).await.map(outcome) }).await
    }

    async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        let renewals = batch.iter().map(|renew| async move {
            let claim = &renew.grant.claim;
            let key = &claim.key;
            let ttl = Self::GUARANTEES.round_ttl(renew.ttl, NAME, "renew").map_err(|error| error.with_key(key))?;
            let sent_at = Moment::now();
            // XX is required by the contract of `Backend`: without it, a renewal would recreate a released lock.
            let set = cmd("SET").arg(self.redis.wire_key(key)).arg(self.clock.stamp(claim, ttl)).arg("XX").to_owned();
            if self.redis.ask("renew", key, &set).await? {
                Ok(Renewal::new(sent_at, ttl))
            } else {
                Err(lost(key, NAME))
            }
        });
        join_all(renewals).await
    }

    async fn release(&self, grant: &Grant) -> Result<Release> {
        let key = &grant.claim.key;
        let Some(value) = self.get_own("release", &grant.claim).await? else { return Ok(Release::NotHeld) };
        let held = self.remaining("release", key, &value)?.is_some();
        // A client that has acquired the lock since the GET loses it here (S19).
        let deleted = self.delete("release", key).await?;
        // If the stamp had passed, the entry was still ours, but every other client could already acquire the lock.
        Ok(if held { deleted } else { Release::NotHeld })
    }

    async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        if self.get_own("abandon", claim).await?.is_some() {
            let _ = self.delete("abandon", &claim.key).await?;
        }
        Ok(Undone::MayStillLand)
    }

    async fn inspect(&self, key: &LockKey) -> Result<Inspection> {
        let mut found = Inspection::default();
        if let Some(value) = self.get("inspect", key).await? {
            found.remaining = self.remaining("inspect", key, &value)?;
            found.held = found.remaining.is_some();
            found.holder = found.held.then(|| String::from_utf8_lossy(&value).into_owned());
        }
        Ok(found)
    }

    async fn list(&self, prefix: &str) -> Result<Vec<LockKey>> {
        let keys = self.redis.list(prefix).await?;
        // The keys of expired locks stay in Redis, so the stamps decide which locks are held.
        let values = try_join_all(keys.iter().map(|key| self.get("list", key))).await?;
        let held = |value: Option<Vec<u8>>| value.and_then(|value| self.clock.until(stamp::parse(&value)?)).is_some();
        Ok(keys.into_iter().zip(values).filter_map(|(key, value)| held(value).then_some(key)).collect())
    }

    async fn force_release(&self, key: &LockKey) -> Result<Release> {
        if let Some(value) = self.get("force_release", key).await? {
            // This fails for a value without a stamp, which is not a lock.
            self.remaining("force_release", key, &value)?;
        }
        let getdel = cmd("GETDEL").arg(self.redis.wire_key(key)).to_owned();
        let deleted: Option<Vec<u8>> = self.redis.ask("force_release", key, &getdel).await?;
        let held = deleted.and_then(|value| self.clock.until(stamp::parse(&value)?)).is_some();
        Ok(if held { Release::Released } else { Release::NotHeld })
    }

    async fn close(&self) -> Result<()> {
        Ok(())
    }
}

impl GetSet {
    async fn get(&self, operation: &'static str, key: &LockKey) -> Result<Option<Vec<u8>>> {
        self.redis.read(operation, key, cmd("GET").arg(self.redis.wire_key(key))).await
    }

    /// The value of the key, if this claim has written it.
    async fn get_own(&self, operation: &'static str, claim: &Claim) -> Result<Option<Vec<u8>>> {
        let key = &claim.key;
        let value = self.redis.read_string(operation, key, cmd("GET").arg(self.redis.wire_key(key))).await?;
        Ok(value.filter(|value| value.ends_with(id(claim).as_bytes())))
    }

    async fn delete(&self, operation: &'static str, key: &LockKey) -> Result<Release> {
        let deleted: bool = self.redis.ask(operation, key, cmd("DEL").arg(self.redis.wire_key(key))).await?;
        Ok(if deleted { Release::Released } else { Release::NotHeld })
    }

    /// The remaining time of an entry by this client's clock; `None` if its stamp has passed.
    fn remaining(&self, operation: &'static str, key: &LockKey, value: &[u8]) -> Result<Option<Duration>> {
        stamp::parse(value)
            .map(|stamp| self.clock.until(stamp))
            .ok_or_else(|| foreign(&self.redis.wire_key(key), "no expiry stamp", NAME, operation).with_key(key))
    }

    /// The guarantees with the default options. Those of an instance differ only in `request_limit`, which is that of
    /// its [`NaiveOptions`].
    pub const GUARANTEES: Guarantees =
        Guarantees { release_check: OwnerCheck::Racy, trusts_client_clock: true, ..BlindDelete::GUARANTEES };

    /// Connects to the server at `url`, such as `redis://user:password@host:6379/0`, with the default options.
    ///
    /// # Errors
    ///
    /// As for [`connect_with`](GetSet::connect_with).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is kept.
    pub async fn connect(url: &str) -> Result<Self> {
        Self::connect_with(url, NaiveOptions::new()).await
    }

    /// Connects to the server at `url` with `options`.
    ///
    /// # Errors
    ///
    /// `InvalidInput` if the URL or an option is invalid; `Rejected` if the server refuses the user or the password;
    /// `Unavailable` if the login does not end within the connect timeout, or a first read within the request timeout.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is kept.
    pub async fn connect_with(url: &str, options: NaiveOptions) -> Result<Self> {
        Ok(Self::on(Connection::open(url, options, NAME).await?))
    }

    /// Uses a connection that the program already has. The request timeout of `options` applies in addition to the
    /// manager's timeouts.
    ///
    /// # Errors
    ///
    /// As for [`connect_with`](GetSet::connect_with).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is kept.
    pub async fn from_manager(manager: ConnectionManager, options: NaiveOptions) -> Result<Self> {
        Ok(Self::on(Connection::from_manager(manager, options, NAME).await?))
    }

    /// Replaces the wall clock, to test a client whose clock is wrong. The default is [`SystemTime::now`].
    #[must_use]
    pub fn with_clock(self, clock: Arc<dyn Fn() -> SystemTime + Send + Sync>) -> Self {
        Self { clock: WallClock(clock), ..self }
    }

    fn on(redis: Connection) -> Self {
        Self { redis, clock: WallClock(Arc::new(SystemTime::now)) }
    }
}

impl fmt::Debug for GetSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GetSet").field("redis", &self.redis).finish_non_exhaustive()
    }
}
