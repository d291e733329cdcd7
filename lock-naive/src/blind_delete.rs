use std::time::Duration;

use futures_util::future::join_all;
use lock_core::backend::{
    Backend, Claim, Exclusion, Expiry, Fencing, Grant, Guarantees, Inspection, NodeFailure, OwnerCheck, Renew, Renewal,
    Stop, Undone, WakeUp, async_trait,
};
use lock_core::{LockKey, Moment, Release, Result};
use redis::aio::ConnectionManager;
use redis::cmd;

use crate::connection::{Connection, id};
use crate::error::lost;
use crate::ttl::round_up;
use crate::{NaiveOptions, poll};

const NAME: &str = "naive-blind-delete";

/// Acquires with SET NX PX, and releases with a DEL that does not check the owner.
///
/// | step | commands |
/// | --- | --- |
/// | acquire | `SET key id NX PX ms` |
/// | renew | `PEXPIRE key ms`, without an owner check |
/// | release | `DEL key`, without an owner check |
/// | wait | try again every 100 ms |
///
/// # What breaks it
///
/// - **S18**: a holder releases after its lease has ended. If another client has acquired the lock in the meantime,
///   this deletes that client's lock, and a third client can acquire it. The late holder's release still returns
///   "released" (S24).
/// - **S29**: the renewal does not check the owner, so it can extend another client's lock.
/// - **S04**: a retry after a lost reply finds the client's own entry and treats it as another client's.
///
/// To fix this, compare the value and delete the key in one atomic step, as the script of `lock_redis::Token` does.
///
/// # Source
///
/// The section "Patterns" on the Redis documentation's page for SET. It shows this acquire with a DEL as the release,
/// and then advises against that release, for the reason above. Articles often copy only the first half, with a
/// constant as the value. Here the value is the claim's id. The release does not check the id, but an undo does.
#[derive(Clone, Debug)]
pub struct BlindDelete {
    pub(crate) redis: Connection,
}

impl BlindDelete {
    /// The guarantees with the default options.
    #[doc(hidden)]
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
        request_limit: NaiveOptions::REQUEST_LIMIT,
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
    /// `Unavailable` if the server does not answer within the request limit.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is kept.
    pub async fn connect_with(url: &str, options: NaiveOptions) -> Result<Self> {
        Ok(Self { redis: Connection::open(url, options, NAME).await? })
    }

    /// Uses a connection that the program already has. The request limit of `options` applies in addition to the
    /// manager's limits.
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

    async fn renew_one(&self, renew: &Renew<'_>) -> Result<Renewal> {
        let key = &renew.grant.claim.key;
        let ttl = round_up(renew.ttl, &Self::GUARANTEES, NAME, "renew").map_err(|error| error.with_key(key))?;
        let pexpire = cmd("PEXPIRE").arg(self.redis.wire_key(key)).arg(millis(ttl)).to_owned();
        let sent_at = Moment::now();
        if self.redis.ask("renew", key, &pexpire).await? {
            Ok(Renewal::new(sent_at, ttl))
        } else {
            Err(lost(key, NAME))
        }
    }
}

#[async_trait]
impl Backend for BlindDelete {
    fn name(&self) -> &str {
        NAME
    }

    fn guarantees(&self) -> Guarantees {
        Guarantees { request_limit: self.redis.request_limit(), ..Self::GUARANTEES }
    }

    async fn try_acquire(&self, claim: &Claim) -> Result<Option<Grant>> {
        let key = &claim.key;
        let ttl = round_up(claim.lease.ttl(), &Self::GUARANTEES, NAME, "acquire").map_err(|e| e.with_key(key))?;
        let set =
            cmd("SET").arg(self.redis.wire_key(key)).arg(id(claim)).arg("NX").arg("PX").arg(millis(ttl)).to_owned();
        let sent_at = Moment::now();
        if self.redis.ask("acquire", key, &set).await? {
            return Ok(Some(Grant::new(claim.clone(), sent_at, ttl)));
        }
        self.redis.refuse_foreign_type("acquire", key).await?;
        Ok(None)
    }

    async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        poll::acquire(self, claim, stop).await
    }

    async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        join_all(batch.iter().map(|renew| self.renew_one(renew))).await
    }

    async fn release(&self, grant: &Grant) -> Result<Release> {
        self.redis.delete("release", &grant.claim.key).await
    }

    async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        let _ = self.redis.compare_then_delete("abandon", claim).await?;
        Ok(Undone::MayStillLand)
    }

    async fn inspect(&self, key: &LockKey) -> Result<Inspection> {
        self.redis.inspect(key).await
    }

    async fn list(&self, prefix: &str) -> Result<Vec<LockKey>> {
        self.redis.list(prefix).await
    }

    async fn force_release(&self, key: &LockKey) -> Result<Release> {
        self.redis.force_delete(key).await
    }

    async fn close(&self) -> Result<()> {
        Ok(())
    }
}

/// The ttl in the unit of PX and PEXPIRE. `round_up` has already rounded it to whole milliseconds.
fn millis(ttl: Duration) -> u128 {
    ttl.as_millis()
}
