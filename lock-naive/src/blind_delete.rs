//! A lock that is acquired correctly, but whose release does not check the owner.
//!
//! | step | commands |
//! | --- | --- |
//! | acquire | `SET key id NX PX ms` |
//! | renew | `PEXPIRE key ms`, without an owner check |
//! | release | `DEL key`, without an owner check |
//! | wait | try again every 100 ms |
//!
//! # Source
//!
//! The section "Patterns" on the Redis documentation's page for SET. It shows this acquire with a DEL as the release,
//! and then advises against that release, because it can delete the lock of the next holder. Articles often copy only
//! the first half, with a constant as the value. Here the value is the claim's id. The release does not check the id,
//! but an undo does.

use std::time::Duration;

use futures_util::future::join_all;
use lock_core::backend::wait::{self, Attempt};
use lock_core::backend::{
    Backend, Claim, Exclusion, Expiry, Fencing, Grant, Guarantees, Inspection, NodeFailure, OwnerCheck, Renew, Renewal,
    Stop, Undone, WakeUp, async_trait,
};
use lock_core::{LockKey, Moment, Release, Result};
use redis::aio::ConnectionManager;
use redis::cmd;

use crate::connection::{Connection, id};
use crate::error::lost;
use crate::options::{NaiveOptions, POLL_INTERVAL};

const NAME: &str = "naive-blind-delete";

/// Acquires with SET NX PX, and releases with a DEL that does not check the owner.
///
/// # What breaks it
///
/// - **S18**: a holder releases after its lease has ended. If another client has acquired the lock in the meantime,
///   this deletes that client's lock, and a third client can acquire it. The late holder's release still returns
///   "released" (S24).
/// - **S29**: the renewal does not check the owner, so it can extend another client's lock.
///
/// To fix this, compare the value and delete the key in one atomic step, as the script of `lock_redis::Token` does.
///
/// # What leaves it stuck
///
/// - **S04**: a retry after a lost reply finds the client's own entry and treats it as another client's.
#[derive(Clone, Debug)]
pub struct BlindDelete {
    pub(crate) redis: Connection,
}

#[async_trait]
impl Backend for BlindDelete {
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
        let set =
            cmd("SET").arg(self.redis.wire_key(key)).arg(id(claim)).arg("NX").arg("PX").arg(ttl.as_millis()).to_owned();
        let sent_at = Moment::now();
        if self.redis.ask("acquire", key, &set).await? {
            return Ok(Some(Grant::new(claim.clone(), sent_at, ttl)));
        }
        self.redis.refuse_foreign_type("acquire", key).await?;
        Ok(None)
    }

    async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        let outcome = |grant: Option<Grant>| grant.map_or(Attempt::Busy { remaining: None }, Attempt::Granted);
        wait::poll(stop, POLL_INTERVAL, || async { self.try_acquire(claim).await.map(outcome) }).await
    }

    async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        let renewals = batch.iter().map(|renew| async move {
            let key = &renew.grant.claim.key;
            let ttl = Self::GUARANTEES.round_ttl(renew.ttl, NAME, "renew").map_err(|error| error.with_key(key))?;
            let pexpire = cmd("PEXPIRE").arg(self.redis.wire_key(key)).arg(ttl.as_millis()).to_owned();
            let sent_at = Moment::now();
            if self.redis.ask("renew", key, &pexpire).await? {
                Ok(Renewal::new(sent_at, ttl))
            } else {
                Err(lost(key, NAME))
            }
        });
        join_all(renewals).await
    }

    async fn release(&self, grant: &Grant) -> Result<Release> {
        // If the lease has ended, this deletes the lock of the next holder (S18).
        self.delete("release", &grant.claim.key).await
    }

    async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        // The undo is not part of the published algorithm. It compares first, because the claim may never have held the
        // lock.
        let key = &claim.key;
        let value = self.redis.read_string("abandon", key, cmd("GET").arg(self.redis.wire_key(key))).await?;
        if value.is_some_and(|value| value.ends_with(id(claim).as_bytes())) {
            let _ = self.delete("abandon", key).await?;
        }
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

impl BlindDelete {
    /// Deletes the key without an owner check.
    async fn delete(&self, operation: &'static str, key: &LockKey) -> Result<Release> {
        let deleted: bool = self.redis.ask(operation, key, cmd("DEL").arg(self.redis.wire_key(key))).await?;
        Ok(if deleted { Release::Released } else { Release::NotHeld })
    }

    /// The guarantees with the default options. Those of an instance differ only in `request_limit`, which is that of
    /// its [`NaiveOptions`].
    pub const GUARANTEES: Guarantees = Guarantees {
        exclusion: Exclusion::BestEffort,
        fencing: Fencing::None,
        fair: false,
        reentrant: false,
        idempotent_acquire: false,
        release_check: OwnerCheck::None,
        renew_check: OwnerCheck::None,
        frees_after_crash: true,
        trusts_client_clock: false,
        wake_up: WakeUp::Poll,
        node_failure: NodeFailure::LosesLocks,
        expiry: Expiry::Entry,
        outlives_client: true,
        min_ttl: Duration::from_millis(100),
        ttl_step: Duration::from_millis(1),
        request_limit: NaiveOptions::REQUEST_TIMEOUT,
    };

    /// Connects to the server at `url`, such as `redis://user:password@host:6379/0`, with the default options.
    ///
    /// # Errors
    ///
    /// As for [`connect_with`](BlindDelete::connect_with).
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
    /// As for [`connect_with`](BlindDelete::connect_with).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is kept.
    pub async fn from_manager(manager: ConnectionManager, options: NaiveOptions) -> Result<Self> {
        Ok(Self { redis: Connection::from_manager(manager, options, NAME).await? })
    }
}
