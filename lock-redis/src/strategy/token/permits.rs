//! The permits of [`Token`]. They are the [`holds`] of a [`Queue`], as those of `Fair` are, so both strategies share a
//! semaphore. Their waiters also subscribe to the lock's channel, so the release of an exclusive lock wakes them.

use std::time::Duration;

use lock_core::backend::{Backend, Claim, Grant, Guarantees, Inspection, Renew, Renewal, Stop, Undone, async_trait};
use lock_core::{Lazy, LockKey, Mode, Release, Result};

use super::Token;
use super::options::TokenOptions;
use crate::connection::{Channel, Connection};
use crate::strategy::fence::ANY_GRANT;
use crate::strategy::queue::{Queue, holds, options::FairOptions};

/// The backend for the permits. It is created on first use, because it needs permissions that a user of exclusive locks
/// may lack.
pub(super) fn backend(connection: &Connection, options: &TokenOptions, channel: &Channel, has_batches: bool) -> Lazy {
    let fence_outlives = if options.fencing { options.fence_outlives } else { Duration::ZERO };
    let of_fair = FairOptions::new().with_prefix(&options.prefix).with_fence_outlives(fence_outlives);
    let connection = connection.clone();
    let name = options.unlock.strategy();
    let pushes = channel.pushes();
    Lazy::new(move || {
        let connection = connection.clone();
        let options = of_fair.clone();
        async move {
            let mut queue = Queue::new(connection.clone(), options.clone(), name).await?;
            queue.is_woken_by_token = pushes;
            if has_batches {
                connection.enable_batches_lazily(&options.prefix, &mut queue.batched_scripts());
            }
            Ok(Permits { queue })
        }
    })
}

/// The queue as a backend, which [`Lazy`] needs.
#[derive(Debug)]
struct Permits {
    queue: Queue,
}

#[async_trait]
impl Backend for Permits {
    fn name(&self) -> &str {
        self.queue.entries.strategy
    }

    fn guarantees(&self) -> Guarantees {
        Token::GUARANTEES
    }

    fn supports(&self, mode: Mode) -> bool {
        matches!(mode, Mode::Permit { .. })
    }

    async fn try_acquire(&self, claim: &Claim) -> Result<Option<Grant>> {
        self.queue.try_acquire(claim).await
    }

    async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        self.queue.acquire(claim, stop).await
    }

    async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        self.queue.renew(batch).await
    }

    async fn release(&self, grant: &Grant) -> Result<Release> {
        self.queue.release(&grant.claim, grant.fencing_token, "release").await
    }

    async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        self.queue.release(claim, ANY_GRANT, "abandon").await.map(|_| Undone::MayStillLand)
    }

    async fn inspect(&self, key: &LockKey) -> Result<Inspection> {
        holds::inspect(&self.queue.connection, &self.queue.entries, key).await
    }

    async fn list(&self, prefix: &str) -> Result<Vec<LockKey>> {
        self.queue.entries.list(&self.queue.connection, prefix).await
    }

    async fn force_release(&self, key: &LockKey) -> Result<Release> {
        self.queue.force(key, None).await
    }

    async fn close(&self) -> Result<()> {
        Ok(())
    }
}
