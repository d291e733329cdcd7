//! When a store ends the entry of a lock.

use std::pin::pin;
use std::sync::Arc;

use futures_util::StreamExt;
use lock_core::LockKey;
use lock_core::backend::{Backend, Expiry};
use lock_lab::failure::Failure;
use lock_lab::strategy::kind::Store;
use lock_memory::Memory;
use lock_stores::client;
use tokio::sync::watch;

use crate::measure::Stopwatch;
use crate::stores::Stores;

/// Observes the ends of entries. etcd and `ZooKeeper` report every deletion. An entry in Redis has a ttl in
/// milliseconds, which can be read.
#[derive(Clone, Debug)]
pub(super) struct EntryEnds(watch::Receiver<Vec<(String, Stopwatch)>>);

impl EntryEnds {
    /// Starts to observe these stores.
    pub(super) async fn observe(stores: &Stores, of: &[Store]) -> Result<Self, Failure> {
        let sender = Arc::new(watch::Sender::new(Vec::new()));
        let ends = Self(sender.subscribe());
        for store in [Store::Etcd, Store::ZooKeeper].into_iter().filter(|store| of.contains(store)) {
            let urls = stores.endpoint(store, &Memory::new())?.urls;
            let (deletions, sender) = (client(store)?.consensus()?.deletions(&urls).await?, Arc::clone(&sender));
            tokio::spawn(async move {
                let mut deletions = pin!(deletions.take_until(sender.closed()));
                while let Some(name) = deletions.next().await {
                    sender.send_modify(|ends| ends.push((name, Stopwatch::start())));
                }
            });
        }
        Ok(ends)
    }

    /// When the present entry of a lock ends; none if there is none, or if its store does not report it. On a store with
    /// ttls this returns at once, and the time may be in the future.
    pub(super) async fn of(
        mut self,
        store: Store,
        backend: &Arc<dyn Backend>,
        key: &str,
    ) -> Result<Option<Stopwatch>, Failure> {
        let asked = Stopwatch::start();
        let entry = backend.inspect(&LockKey::new(key)?).await?;
        if backend.guarantees().expiry == Expiry::Entry {
            // Kubernetes tells it only to within two seconds.
            return Ok(entry.remaining.filter(|_| store != Store::Kubernetes).map(|remaining| asked.after(remaining)));
        }
        // A lock of `postgres::Advisory` ends with the connection of its holder, and nothing reports that.
        let is_reported = matches!(store, Store::Etcd | Store::ZooKeeper);
        let Some(holder) = entry.holder.filter(|_| is_reported) else { return Ok(None) };
        let ends = self.0.wait_for(|ends| ends.iter().any(|(name, _)| name.ends_with(&holder))).await?;
        Ok(ends.iter().find(|(name, _)| name.ends_with(&holder)).map(|(_, end)| *end))
    }
}
