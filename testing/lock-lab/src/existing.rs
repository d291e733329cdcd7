//! Servers that existed before the run, and that may hold the data of other programs.
//!
//! A run uses them only as any client does, and every key that it writes contains the run's own random name. There is
//! no handle with which a scenario could stop, configure or flush such a server: `Lab` refuses it, and
//! the fault is left out. At the end, [`remove_keys`](ExistingServers::remove_keys) deletes the keys of the run.

mod memory;
mod option;
mod store;

use std::fmt;
use std::time::Duration;

use lock_stores::client;

use crate::deployment::Deployment;
use crate::failure::Failure;
use crate::strategy::kind::Store;

pub use self::memory::Evictions;
pub use self::option::ParseError;
use self::store::ExistingStore;

/// The servers that existed before the run, by store. The default has none.
#[derive(Clone, Default)]
pub struct ExistingServers {
    /// The random name of the run. It is a part of every key of the run, and of no other key.
    run: String,
    stores: Vec<ExistingStore>,
}

impl ExistingServers {
    /// The servers that `options` name. Each option is a list such as
    /// `redis=redis://host:6379,etcd=http://host:2379,zookeeper=host:2181`. No I/O: [`check`](Self::check) must follow.
    ///
    /// # Errors
    ///
    /// If an option cannot be read. The error does not repeat it, because it may contain a password.
    pub fn new(options: &[String]) -> Result<Self, ParseError> {
        let stores = option::parse(options)?.into_iter();
        let stores = stores.map(|(store, urls)| ExistingStore { store, urls, addrs: Vec::new() }).collect();
        Ok(Self { run: format!("hasp-compare-{:016x}", fastrand::u64(..)), stores })
    }

    /// Connects to the servers, and checks that locks can be kept there. After an error, no server is used any more.
    ///
    /// # Errors
    ///
    /// The error says which server cannot be used, why, and what to do. It contains no password.
    ///
    /// # Cancel safety
    ///
    /// Not cancel safe: a few keys may be left. Call [`remove_keys`](Self::remove_keys).
    pub async fn check(&mut self) -> Result<(), Failure> {
        let checked = self.check_all().await;
        if checked.is_err() {
            // This error is the one to report. A server that cannot be used has no keys of the run.
            drop(self.remove_keys().await);
            self.stores.clear();
        }
        checked
    }

    async fn check_all(&mut self) -> Result<(), Failure> {
        for existing in &mut self.stores {
            existing.resolve().await?;
        }
        for existing in &self.stores {
            existing.check(&self.run, &self.key("check")).await?;
        }
        Ok(())
    }

    /// Removes every key of the run. Call it when all clients of the run have ended.
    ///
    /// # Errors
    ///
    /// If a store cannot be reached, or refuses a request. The error names the keys that may be left.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: the remaining keys are left, and it can be called again.
    pub async fn remove_keys(&self) -> Result<(), Failure> {
        const LIMIT: Duration = Duration::from_secs(60);

        let removing = async {
            for existing in &self.stores {
                // The last request of a client that was killed may arrive late, so look again.
                while client(existing.store)?.remove(&existing.urls, &self.run).await? > 0 {}
            }
            Ok(())
        };
        let removed = tokio::time::timeout(LIMIT, removing).await;
        let removed: Result<(), Failure> = removed.unwrap_or_else(|_| Err(format!("not done after {LIMIT:?}").into()));
        removed.map_err(|error| {
            format!("keys of this run may be left on your servers: {error}; remove those with `{}`", self.run).into()
        })
    }

    /// Whether all stores are private.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.stores.is_empty()
    }

    /// Whether the servers of this store existed before the run.
    #[must_use]
    pub fn contains(&self, store: Store) -> bool {
        self.stores.iter().any(|existing| existing.store == store)
    }

    /// The name of a lock or of a raw key, which every key of the run must have. Without existing servers, it is `name`
    /// itself.
    #[must_use]
    pub fn key(&self, name: &str) -> String {
        if self.is_empty() { name.to_owned() } else { format!("{}-{name}", self.run) }
    }

    /// The servers of a store; none if they are private.
    #[must_use]
    pub fn deployment(&self, store: Store) -> Option<Deployment> {
        Some(self.stores.iter().find(|existing| existing.store == store)?.deployment(&self.run))
    }

    fn redis_urls(&self) -> Vec<(Store, &String)> {
        let stores = self.stores.iter().filter(|existing| matches!(existing.store, Store::Redis | Store::Nodes));
        stores.flat_map(|existing| existing.urls.iter().map(|url| (existing.store, url))).collect()
    }
}

impl fmt::Debug for ExistingServers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Without the URLs, which may contain passwords.
        let stores: Vec<_> = self.stores.iter().map(|existing| existing.store).collect();
        f.debug_struct("ExistingServers").field("run", &self.run).field("stores", &stores).finish_non_exhaustive()
    }
}
