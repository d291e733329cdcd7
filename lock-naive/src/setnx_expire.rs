//! A lock that takes two commands to acquire, and two to release.
//!
//! | step | commands |
//! | --- | --- |
//! | acquire | `SETNX key id`; if it returns 1, `EXPIRE key seconds` |
//! | renew | `EXPIRE key seconds`, without an owner check |
//! | release | `GET key`; if the value is our id, `DEL key` |
//! | wait | try again every 100 ms |
//!
//! # Source
//!
//! The variant that blog articles call "SETNX + EXPIRE". The article that this type follows compares the reply of SETNX
//! with null. The reply is an integer and never null, so the code as printed *always* acquires. This type tests for 1,
//! as the article intended.

use std::time::Duration;

use futures_util::future::join_all;
use lock_core::backend::wait::{self, Attempt};
use lock_core::backend::{
    Backend, Claim, Grant, Guarantees, Inspection, OwnerCheck, Renew, Renewal, Stop, Undone, async_trait,
};
use lock_core::{Effect, LockKey, Moment, Release, Result};
use redis::aio::ConnectionManager;
use redis::cmd;

use crate::blind_delete::BlindDelete;
use crate::connection::{Connection, id};
use crate::error::lost;
use crate::options::{NaiveOptions, POLL_INTERVAL};

const NAME: &str = "naive-setnx-expire";

/// Acquires with SETNX and sets the ttl with EXPIRE, a second command. Most articles about Redis locks start with this
/// variant. It renews with EXPIRE, and releases with GET and DEL.
///
/// # What breaks it
///
/// - **S19**: between GET and DEL the lease can end and another client can acquire the lock. The DEL then deletes that
///   client's lock.
/// - **S29**: the renewal does not check the owner, so it can extend another client's lock.
///
/// EXPIRE counts whole seconds. If a ttl of half a second is truncated to 0, EXPIRE deletes the key at once, and every
/// client acquires the lock (S03). This type refuses a ttl below 1 s and rounds fractions **up**. The grant reports the
/// rounded ttl.
///
/// # What leaves it stuck
///
/// - **S01, S02**: between SETNX and EXPIRE the lock has no ttl. If the client dies at that point, or the EXPIRE is
///   lost, no client ever gets the lock again. `SET key id NX PX ms` (since Redis 2.6.12) is a single command and has
///   no such gap.
/// - **S04**: a retry after a lost reply finds the client's own entry and treats it as another client's.
/// - **S05**: a SETNX that arrives after its caller has stopped waiting creates a lock without a ttl.
#[derive(Clone, Debug)]
pub struct SetnxExpire {
    pub(crate) redis: Connection,
}

#[async_trait]
impl Backend for SetnxExpire {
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
        let setnx = cmd("SETNX").arg(self.redis.wire_key(key)).arg(id(claim)).to_owned();
        if !self.redis.ask::<bool>("acquire", key, &setnx).await? {
            self.redis.refuse_foreign_type("acquire", key).await?;
            return Ok(None);
        }
        // Until the server has applied EXPIRE, the lock has no ttl (S01).
        let sent_at = Moment::now();
        let expires = self.expire("acquire", key, ttl).await.map_err(|error| error.with_effect(Effect::Unknown))?;
        // If the key no longer exists, another client has deleted it between the two commands.
        Ok(expires.then(|| Grant::new(claim.clone(), sent_at, ttl)))
    }

    async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        let outcome = |grant: Option<Grant>| grant.map_or(Attempt::Busy { remaining: None }, Attempt::Granted);
        wait::poll(stop, POLL_INTERVAL, || async { self.try_acquire(claim).await.map(outcome) }).await
    }

    async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        let renewals = batch.iter().map(|renew| async move {
            let key = &renew.grant.claim.key;
            let ttl = Self::GUARANTEES.round_ttl(renew.ttl, NAME, "renew").map_err(|error| error.with_key(key))?;
            let sent_at = Moment::now();
            if self.expire("renew", key, ttl).await? { Ok(Renewal::new(sent_at, ttl)) } else { Err(lost(key, NAME)) }
        });
        join_all(renewals).await
    }

    async fn release(&self, grant: &Grant) -> Result<Release> {
        self.compare_then_delete("release", &grant.claim).await
    }

    async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        let _ = self.compare_then_delete("abandon", claim).await?;
        Ok(Undone::MayStillLand)
    }

    async fn inspect(&self, key: &LockKey) -> Result<Inspection> {
        self.redis.inspect(key).await
    }

    async fn list(&self, prefix: &str) -> Result<Vec<LockKey>> {
        self.redis.list(prefix).await
    }

    async fn force_release(&self, key: &LockKey) -> Result<Release> {
        self.redis.refuse_foreign_type("force_release", key).await?;
        self.delete("force_release", key).await
    }

    async fn close(&self) -> Result<()> {
        Ok(())
    }
}

impl SetnxExpire {
    /// Sets the key's ttl in whole seconds. Returns `false` if the key does not exist.
    async fn expire(&self, operation: &'static str, key: &LockKey, ttl: Duration) -> Result<bool> {
        self.redis.ask(operation, key, cmd("EXPIRE").arg(self.redis.wire_key(key)).arg(ttl.as_secs())).await
    }

    /// Deletes the key if its value is this claim's. These are two steps: a client that acquires the lock between them
    /// loses it (S19).
    async fn compare_then_delete(&self, operation: &'static str, claim: &Claim) -> Result<Release> {
        let key = &claim.key;
        match self.redis.read_string(operation, key, cmd("GET").arg(self.redis.wire_key(key))).await? {
            Some(value) if value.ends_with(id(claim).as_bytes()) => self.delete(operation, key).await,
            Some(_) | None => Ok(Release::NotHeld),
        }
    }

    async fn delete(&self, operation: &'static str, key: &LockKey) -> Result<Release> {
        let deleted: bool = self.redis.ask(operation, key, cmd("DEL").arg(self.redis.wire_key(key))).await?;
        Ok(if deleted { Release::Released } else { Release::NotHeld })
    }

    /// The guarantees with the default options. Those of an instance differ only in `request_limit`, which is that of
    /// its [`NaiveOptions`].
    pub const GUARANTEES: Guarantees = Guarantees {
        release_check: OwnerCheck::Racy,
        frees_after_crash: false,
        min_ttl: Duration::from_secs(1),
        ttl_step: Duration::from_secs(1),
        ..BlindDelete::GUARANTEES
    };

    /// Connects to the server at `url`, such as `redis://user:password@host:6379/0`, with the default options.
    ///
    /// # Errors
    ///
    /// As for [`connect_with`](SetnxExpire::connect_with).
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
        Ok(Self { redis: Connection::open(url, options, NAME).await? })
    }

    /// Uses a connection that the program already has. The request timeout of `options` applies in addition to the
    /// manager's timeouts.
    ///
    /// # Errors
    ///
    /// As for [`connect_with`](SetnxExpire::connect_with).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is kept.
    pub async fn from_manager(manager: ConnectionManager, options: NaiveOptions) -> Result<Self> {
        Ok(Self { redis: Connection::from_manager(manager, options, NAME).await? })
    }
}
