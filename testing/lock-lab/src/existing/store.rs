//! The existing servers of one store, and the check that locks can be kept on them.

use std::net::SocketAddr;
use std::time::Duration;

use lock_core::{Locks, Options};
use lock_memory::Memory;
use lock_stores::adapter::Network;
use lock_stores::client::Description;
use lock_stores::{client, describe};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::deployment::Deployment;
use crate::failure::Failure;
use crate::strategy::address::host_in;
use crate::strategy::endpoint::Endpoint;
use crate::strategy::kind::{Kind, Store};
use crate::strategy::ours;

#[derive(Clone)]
pub(super) struct ExistingStore {
    pub(super) store: Store,
    /// The URLs as the user has given them.
    pub(super) urls: Vec<String>,
    /// Their addresses, for proxies. Empty before the check.
    pub(super) addrs: Vec<SocketAddr>,
}

impl ExistingStore {
    /// The servers as the run with the name `run` uses them.
    pub(super) fn deployment(&self, run: &str) -> Deployment {
        let prefixed = |url: &String| (network(self.store).url_of_run)(url, run);
        Deployment::existing(self.store, self.urls.iter().map(prefixed).zip(self.addrs.iter().copied()))
    }

    /// Connects to each server once, and keeps the addresses.
    pub(super) async fn resolve(&mut self) -> Result<(), Failure> {
        self.addrs = addresses(self.store, &self.urls).await?;
        Ok(())
    }

    /// Checks that the store accepts the user, is new enough, and grants the lock `key`.
    pub(super) async fn check(&self, run: &str, key: &str) -> Result<(), Failure> {
        client(self.store)?.prepare(&self.urls, run).await?;
        let Network { oldest, tested_by, .. } = *network(self.store);
        if let Some(oldest) = oldest {
            self.check_version(oldest).await?;
        }
        let urls = self.deployment(run).urls();
        // The nodes of Redlock are independent, so each gets its own test.
        for urls in urls.chunks(if self.store == Store::Nodes { 1 } else { urls.len() }) {
            try_lock(tested_by, urls.to_vec(), key).await?;
        }
        Ok(())
    }

    async fn check_version(&self, oldest: (u32, u32)) -> Result<(), Failure> {
        let Some(Description { version, .. }) = describe(self.store, &self.urls).await else { return Ok(()) };
        let mut parts = version.split('.').map(|part| part.parse().unwrap_or(0));
        if (parts.next().unwrap_or(0), parts.next().unwrap_or(0)) >= oldest {
            return Ok(());
        }
        let hosts: Vec<_> = self.urls.iter().map(|url| &url[host_in(url)]).collect();
        let ((major, minor), name, hosts) = (oldest, self.store.name(), hosts.join(", "));
        Err(format!("{name}: {hosts} has version {version}, and {major}.{minor} or newer is needed; upgrade it").into())
    }
}

/// Acquires and releases a lock. This finds missing permissions.
async fn try_lock(kind: Kind, urls: Vec<String>, key: &str) -> Result<(), Failure> {
    let locks = Locks::with_options(ours::of(kind, &Endpoint::new(urls, &Memory::new())).await?, Options::new());
    let lock = locks.lock(key)?.with_lease(lock_core::Lease::fixed(Duration::from_secs(1)));
    lock.acquire_within(Duration::from_secs(5)).await?.release().await?;
    Ok(locks.shutdown().await?)
}

async fn addresses(store: Store, urls: &[String]) -> Result<Vec<SocketAddr>, Failure> {
    const LIMIT: Duration = Duration::from_secs(5);

    let mut addrs = Vec::new();
    for url in urls {
        let host = host_with_port(store, url);
        let problem = match timeout(LIMIT, TcpStream::connect(&host)).await {
            Ok(Ok(stream)) => {
                addrs.push(stream.peer_addr()?);
                continue;
            }
            Ok(Err(error)) => error.to_string(),
            Err(_elapsed) => format!("no answer within {LIMIT:?}"),
        };
        let name = store.name();
        return Err(format!("{name}: cannot connect to {host} ({problem}); check the address and the server").into());
    }
    Ok(addrs)
}

fn host_with_port(store: Store, url: &str) -> String {
    let host = url[host_in(url)].trim_end_matches(':');
    if host.rsplit(']').next().is_some_and(|after| after.contains(':')) {
        return host.to_owned();
    }
    format!("{host}:{}", network(store).port)
}

fn network(store: Store) -> &'static Network {
    store.adapter().network.as_ref().expect("--servers names only stores with servers")
}
