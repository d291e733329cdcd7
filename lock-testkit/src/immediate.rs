use std::time::Duration;

use lock_core::backend::{
    Backend, Claim, Exclusion, Expiry, Fencing, Grant, Guarantees, Inspection, NodeFailure, OwnerCheck, Renew, Renewal,
    Stop, Undone, WakeUp, async_trait,
};
use lock_core::{LockKey, Moment, Release, Result};

/// A store that grants everything at once and remembers nothing. So what is measured is the cost of `lock-core`.
#[derive(Debug)]
pub struct Immediate;

#[async_trait]
impl Backend for Immediate {
    fn name(&self) -> &str {
        "immediate"
    }

    fn guarantees(&self) -> Guarantees {
        Guarantees {
            exclusion: Exclusion::BestEffort,
            fencing: Fencing::None,
            fair: false,
            reentrant: false,
            idempotent_acquire: true,
            release_check: OwnerCheck::None,
            renew_check: OwnerCheck::None,
            frees_after_crash: true,
            trusts_client_clock: false,
            wake_up: WakeUp::Poll,
            node_failure: NodeFailure::EndsHolders,
            expiry: Expiry::Entry,
            outlives_client: false,
            min_ttl: Duration::ZERO,
            ttl_step: Duration::from_nanos(1),
            request_limit: Duration::ZERO,
        }
    }

    async fn try_acquire(&self, claim: &Claim) -> Result<Option<Grant>> {
        Ok(Some(granted(claim)))
    }

    async fn acquire(&self, claim: &Claim, _: &Stop) -> Result<Option<Grant>> {
        // This does not call `try_acquire`, which would allocate another future.
        Ok(Some(granted(claim)))
    }

    async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        let now = Moment::now();
        batch.iter().map(|renew| Ok(Renewal::new(now, renew.ttl))).collect()
    }

    async fn release(&self, _: &Grant) -> Result<Release> {
        Ok(Release::Released)
    }

    async fn abandon(&self, _: &Claim) -> Result<Undone> {
        Ok(Undone::Settled)
    }

    async fn inspect(&self, _: &LockKey) -> Result<Inspection> {
        Ok(Inspection::default())
    }

    async fn list(&self, _: &str) -> Result<Vec<LockKey>> {
        Ok(Vec::new())
    }

    async fn force_release(&self, _: &LockKey) -> Result<Release> {
        Ok(Release::NotHeld)
    }

    async fn close(&self) -> Result<()> {
        Ok(())
    }
}

fn granted(claim: &Claim) -> Grant {
    Grant::new(claim.clone(), Moment::now(), claim.lease.ttl())
}
