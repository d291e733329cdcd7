//! The permits of [`Token`]. They are the [`holds`] of a [`Queue`], as those of `Fair` are, so both strategies share a
//! semaphore. Their waiters also subscribe to the lock's channel, so the release of an exclusive lock wakes them.

use std::time::Duration;

use futures_util::future::{BoxFuture, join};
use lock_core::backend::{Backend, Claim, Grant, Guarantees, Inspection, Renew, Renewal, Stop, Undone, async_trait};
use lock_core::{Lazy, LockKey, Mode, Release, Result};

use super::Token;
use super::options::TokenOptions;
use crate::connection::{Channel, Connection};
use crate::strategy::queue::{Queue, holds, options::FairOptions};

/// The backend for the permits. It is created on first use, because it needs permissions that other users may lack.
pub(super) fn backend(connection: &Connection, options: &TokenOptions, channel: &Channel, has_batches: bool) -> Lazy {
    let fence_outlives = if options.fencing { options.fence_outlives } else { Duration::ZERO };
    let of_fair = FairOptions::new().with_prefix(&options.prefix).with_fence_outlives(fence_outlives);
    let (connection, name, pushes) = (connection.clone(), options.unlock.strategy(), channel.pushes());
    Lazy::new(move || {
        let (connection, options) = (connection.clone(), of_fair.clone());
        async move {
            let mut queue = Queue::new(connection.clone(), options.clone(), name).await?;
            queue.hears_token = pushes;
            if has_batches {
                connection.enable_batches_lazily(&options.prefix, &mut queue.batched_scripts());
            }
            Ok(Permits(queue))
        }
    })
}

impl Token {
    /// Acquires a permit, or refuses an unsupported mode. Without `stop`, it tries only once.
    pub(super) fn acquire_permit<'a>(
        &'a self,
        claim: &'a Claim,
        stop: Option<&'a Stop>,
    ) -> BoxFuture<'a, Result<Option<Grant>>> {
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
            Ok(self.ledger.granted(granted))
        })
    }

    /// Whether `claim` belongs to the backend `permits`.
    pub(super) fn is_permit(&self, claim: &Claim) -> bool {
        !claim.mode.is_exclusive() && self.supports(claim.mode)
    }

    /// Renews a batch that contains permits.
    pub(super) fn renew_with_permits<'a>(&'a self, batch: &'a [Renew<'a>]) -> BoxFuture<'a, Vec<Result<Renewal>>> {
        Box::pin(async move {
            let (locks, permits) = holds::by_mode(batch);
            holds::in_order(batch, join(self.prolong(&locks), self.permits.renew(&permits)).await)
        })
    }

    /// Counts the holds of a group. `subscribed` is the number of clients on the channel of its releases.
    pub(super) async fn inspect_group(&self, key: &LockKey, subscribed: Option<u64>) -> Result<Inspection> {
        let mut inspection = holds::inspect(&self.connection, &self.entries, key).await?;
        // Writers only subscribe. Waiters for permits queue, and most also subscribe, so a sum would count them twice.
        inspection.waiters = inspection.waiters.max(subscribed);
        Ok(inspection)
    }
}

/// The queue as a backend, which [`Lazy`] needs.
#[derive(Debug)]
struct Permits(Queue);

#[async_trait]
impl Backend for Permits {
    fn name(&self) -> &str {
        self.0.entries.strategy
    }

    fn guarantees(&self) -> Guarantees {
        Token::GUARANTEES
    }

    fn supports(&self, mode: Mode) -> bool {
        matches!(mode, Mode::Permit { .. })
    }

    async fn try_acquire(&self, claim: &Claim) -> Result<Option<Grant>> {
        self.0.try_acquire(claim).await
    }

    async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        self.0.acquire(claim, stop).await
    }

    async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        self.0.renew(batch).await
    }

    async fn release(&self, grant: &Grant) -> Result<Release> {
        self.0.release(&grant.claim, grant.fencing_token, "release").await
    }

    async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        self.0.release(claim, None, "abandon").await.map(|_| Undone::MayStillLand)
    }

    async fn inspect(&self, key: &LockKey) -> Result<Inspection> {
        holds::inspect(&self.0.connection, &self.0.entries, key).await
    }

    async fn list(&self, prefix: &str) -> Result<Vec<LockKey>> {
        self.0.entries.list(&self.0.connection, prefix).await
    }

    async fn force_release(&self, key: &LockKey) -> Result<Release> {
        self.0.force(key, None).await
    }

    async fn close(&self) -> Result<()> {
        Ok(())
    }
}
