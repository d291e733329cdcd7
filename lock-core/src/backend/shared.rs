use std::sync::Arc;
use std::time::Duration;

use crate::backend::{Backend, Claim, Grant, Guarantees, Inspection, Renew, Renewal, Stop, Undone, async_trait};
use crate::{LockKey, Mode, Release, Result};

/// Makes a shared backend a backend too, such as an `Arc<dyn Backend>` that is chosen at run time.
#[deny(clippy::missing_trait_methods)]
#[async_trait]
impl<B: Backend + ?Sized> Backend for Arc<B> {
    fn name(&self) -> &str {
        (**self).name()
    }

    fn guarantees(&self) -> Guarantees {
        (**self).guarantees()
    }

    fn supports(&self, mode: Mode) -> bool {
        (**self).supports(mode)
    }

    fn grown_request_limit(&self) -> Option<Duration> {
        (**self).grown_request_limit()
    }

    async fn try_acquire(&self, claim: &Claim) -> Result<Option<Grant>> {
        (**self).try_acquire(claim).await
    }

    async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        (**self).acquire(claim, stop).await
    }

    async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        (**self).renew(batch).await
    }

    async fn release(&self, grant: &Grant) -> Result<Release> {
        (**self).release(grant).await
    }

    async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        (**self).abandon(claim).await
    }

    async fn inspect(&self, key: &LockKey) -> Result<Inspection> {
        (**self).inspect(key).await
    }

    async fn list(&self, prefix: &str) -> Result<Vec<LockKey>> {
        (**self).list(prefix).await
    }

    async fn force_release(&self, key: &LockKey) -> Result<Release> {
        (**self).force_release(key).await
    }

    async fn force_release_seen(&self, key: &LockKey, seen: &Inspection) -> Result<Release> {
        (**self).force_release_seen(key, seen).await
    }

    async fn close(&self) -> Result<()> {
        (**self).close().await
    }
}
