//! Migrates when a claim finds that something is missing:
//!
//! - The tables, after the database has lost them. The backend refuses a claim only when their leases have ended.
//! - The functions for shared locks and permits, in a database that an older client has set up. They are not created on
//!   connecting, because a user who needs only exclusive locks may lack the permission.

use std::time::Duration;

use lock_core::backend::{Backend, Claim, Grant, Guarantees, Inspection, Renew, Renewal, Stop, Undone, async_trait};
use lock_core::cli::RECORD_SEPARATOR;
use lock_core::{Effect, Error, ErrorKind, LockKey, Mode, Release, Result};
use lock_postgres::Lease;
use lock_postgres::cli::{are_tables_gone, log_out};

use super::{UNDEFINED_TABLE, as_owner, explain_migration, has_code, lacks_tables};

#[derive(Debug)]
pub(super) struct Migrating {
    pub(super) lease: Lease,
    /// Whether `close` logs out. Set it only if no lock uses the backend afterwards.
    pub(super) logs_out: bool,
}

impl Migrating {
    /// Migrates if `claim` has failed because a table or a function is missing. Otherwise returns `error`.
    async fn repair(&self, claim: &Claim, error: Error) -> Result<()> {
        if error.kind() != ErrorKind::Rejected || !lacks_tables(&error) {
            return Err(error);
        }
        if has_code(&error, &[UNDEFINED_TABLE]) {
            // A restart would fail in the same way, so a candidate waits until somebody else has created them.
            let explain = |error| explain_migration(error).with_effect(Effect::None).with_key(&claim.key).temporary();
            self.lease.migrate().await.map_err(explain)?;
            tracing::warn!("the tables of the locks were gone, and have been created again");
            return Ok(());
        }
        self.lease.migrate().await.map_err(|error| {
            if error.kind() != ErrorKind::Rejected || error.is_temporary() {
                return error.with_effect(Effect::None);
            }
            let message = format!(
                "the database lacks the functions for shared locks and permits, and this user cannot create them ({})",
                error.problem()
            );
            let error = Error::new(ErrorKind::Rejected, Effect::None, self.name(), "acquire", message);
            error.with_advice(as_owner()).with_key(&claim.key)
        })
    }
}

#[deny(clippy::missing_trait_methods)]
#[async_trait]
impl Backend for Migrating {
    fn name(&self) -> &str {
        self.lease.name()
    }

    fn guarantees(&self) -> Guarantees {
        self.lease.guarantees()
    }

    fn supports(&self, mode: Mode) -> bool {
        self.lease.supports(mode)
    }

    fn grown_request_limit(&self) -> Option<Duration> {
        self.lease.grown_request_limit()
    }

    async fn try_acquire(&self, claim: &Claim) -> Result<Option<Grant>> {
        match self.lease.try_acquire(claim).await {
            Err(error) => self.repair(claim, error).await?,
            answer => return answer,
        }
        self.lease.try_acquire(claim).await
    }

    async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        match self.lease.acquire(claim, stop).await {
            Err(error) => self.repair(claim, error).await?,
            answer => return answer,
        }
        self.lease.acquire(claim, stop).await
    }

    async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        self.lease.renew(batch).await
    }

    async fn release(&self, grant: &Grant) -> Result<Release> {
        self.lease.release(grant).await
    }

    async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        self.lease.abandon(claim).await
    }

    async fn inspect(&self, key: &LockKey) -> Result<Inspection> {
        let is_record = || key.as_str().contains(RECORD_SEPARATOR);
        match self.lease.inspect(key).await {
            // The record of a run is gone with the tables. So `once` goes on to its claim, which repairs them.
            Err(error) if lacks_tables(&error) && is_record() && are_tables_gone(&self.lease) => {
                Ok(Inspection::default())
            }
            found => found.map_err(until_repaired),
        }
    }

    async fn list(&self, prefix: &str) -> Result<Vec<LockKey>> {
        self.lease.list(prefix).await.map_err(until_repaired)
    }

    async fn force_release(&self, key: &LockKey) -> Result<Release> {
        self.lease.force_release(key).await
    }

    async fn force_release_seen(&self, key: &LockKey, seen: &Inspection) -> Result<Release> {
        self.lease.force_release_seen(key, seen).await
    }

    async fn close(&self) -> Result<()> {
        if self.logs_out {
            log_out(&self.lease).await;
        }
        self.lease.close().await
    }
}

/// Makes missing tables a temporary error, because the next claim of any client creates them. A program that only reads
/// must not end for this: its restart would create them at once, while their holders may still work.
fn until_repaired(error: Error) -> Error {
    if lacks_tables(&error) { error.temporary() } else { error }
}
