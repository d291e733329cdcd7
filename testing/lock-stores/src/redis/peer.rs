//! `rslock`, on one server or on five.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use lock_core::backend::async_trait;
use rslock::LockManager;

use crate::Failure;
use crate::endpoint::Endpoint;
use crate::yardstick::{Peer, PeerRelease};

/// The default of our own leases.
const TTL: Duration = Duration::from_secs(30);

pub(super) async fn connect(at: &Endpoint) -> Result<Arc<dyn Peer>, Failure> {
    let manager = LockManager::new(at.urls.clone());
    // Unlike `acquire`, `lock` does not retry for ever if no server answers.
    manager.lock("connected", TTL).await?.release().await;
    Ok(Arc::new(Rslock(manager)))
}

struct Rslock(LockManager);

#[async_trait]
impl Peer for Rslock {
    async fn acquire(&self, name: &str) -> Result<PeerRelease, Failure> {
        Ok(self.0.acquire(name, TTL).await?.release().map(Ok).boxed())
    }
}
