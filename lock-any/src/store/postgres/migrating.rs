//! Creates the functions for shared locks and permits when a claim first needs them. An earlier version has not created
//! them, and a user of exclusive locks may lack the right to do so.

use std::time::Duration;

use lock_core::backend::{Backend, Claim, Grant, Guarantees, Inspection, Renew, Renewal, Stop, Undone, async_trait};
use lock_core::{Effect, Error, ErrorKind, LockKey, Mode, Release, Result};
use lock_postgres::Lease;

use super::lacks_tables;

#[derive(Debug)]
pub(super) struct Migrating(pub(super) Lease);

impl Migrating {
    /// Migrates if `claim` has failed for want of its function. Otherwise returns `error`.
    async fn repair(&self, claim: &Claim, error: Error) -> Result<()> {
        if claim.mode.is_exclusive() || !lacks_tables(&error) {
            return Err(error);
        }
        self.0.migrate().await.map_err(|error| {
            if error.kind() != ErrorKind::Rejected || error.is_temporary() {
                return error.with_effect(Effect::None);
            }
            let message = format!(
                "the database lacks the functions for shared locks and permits, and this user cannot create them; run \
                 this program once as the owner of the tables ({})",
                error.problem()
            );
            Error::new(ErrorKind::Rejected, Effect::None, self.name(), "acquire", message).with_key(&claim.key)
        })
    }
}

#[deny(clippy::missing_trait_methods)]
#[async_trait]
impl Backend for Migrating {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn guarantees(&self) -> Guarantees {
        self.0.guarantees()
    }

    fn supports(&self, mode: Mode) -> bool {
        self.0.supports(mode)
    }

    fn grown_request_limit(&self) -> Option<Duration> {
        self.0.grown_request_limit()
    }

    async fn try_acquire(&self, claim: &Claim) -> Result<Option<Grant>> {
        match self.0.try_acquire(claim).await {
            Err(error) => self.repair(claim, error).await?,
            answer => return answer,
        }
        self.0.try_acquire(claim).await
    }

    async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        match self.0.acquire(claim, stop).await {
            Err(error) => self.repair(claim, error).await?,
            answer => return answer,
        }
        self.0.acquire(claim, stop).await
    }

    async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        self.0.renew(batch).await
    }

    async fn release(&self, grant: &Grant) -> Result<Release> {
        self.0.release(grant).await
    }

    async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        self.0.abandon(claim).await
    }

    async fn inspect(&self, key: &LockKey) -> Result<Inspection> {
        self.0.inspect(key).await
    }

    async fn list(&self, prefix: &str) -> Result<Vec<LockKey>> {
        self.0.list(prefix).await
    }

    async fn force_release(&self, key: &LockKey) -> Result<Release> {
        self.0.force_release(key).await
    }

    async fn force_release_seen(&self, key: &LockKey, seen: &Inspection) -> Result<Release> {
        self.0.force_release_seen(key, seen).await
    }

    async fn close(&self) -> Result<()> {
        self.0.close().await
    }
}
