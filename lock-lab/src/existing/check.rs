//! Checks that locks can be kept on existing servers, before anything else is done with them.

use std::net::SocketAddr;
use std::time::Duration;

use lock_core::{Locks, Options};
use lock_memory::Memory;
use lock_stores::client::Description;
use lock_stores::{client, describe};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::{ExistingServers, ExistingStore};
use crate::failure::Failure;
use crate::strategy::address::host_in;
use crate::strategy::endpoint::Endpoint;
use crate::strategy::kind::{Kind, Store};
use crate::strategy::ours;

impl ExistingServers {
    /// Checks each store: it must be reachable, accept the user, be new enough, and grant a lock.
    pub(super) async fn check_all(&mut self) -> Result<(), Failure> {
        for existing in &mut self.stores {
            existing.addrs = addresses(existing.store, &existing.urls).await?;
        }
        for existing in &self.stores {
            client(existing.store)?.prepare(&existing.urls, &self.run).await?;
            match existing.store {
                Store::Process => {}
                Store::Redis | Store::Nodes => {
                    for url in &existing.urls {
                        self.try_lock(Kind::Token, vec![url.clone()]).await?;
                    }
                }
                Store::Etcd => {
                    self.try_lock(Kind::Etcd, self.urls(Store::Etcd)).await?;
                    check_version(existing, (3, 4)).await?;
                }
                Store::ZooKeeper => {
                    check_version(existing, (3, 5)).await?;
                    self.try_lock(Kind::ZooKeeper, self.urls(Store::ZooKeeper)).await?;
                }
                Store::Postgres => {
                    check_version(existing, (14, 0)).await?;
                    self.try_lock(Kind::PostgresLease, self.urls(Store::Postgres)).await?;
                }
            }
        }
        Ok(())
    }

    fn urls(&self, store: Store) -> Vec<String> {
        self.deployment(store).map_or_else(Vec::new, |deployment| deployment.urls())
    }

    /// Acquires and releases a lock. This finds missing rights.
    async fn try_lock(&self, kind: Kind, urls: Vec<String>) -> Result<(), Failure> {
        let locks = Locks::with_options(ours::of(kind, &Endpoint::new(urls, &Memory::new())).await?, Options::new());
        let lock = locks.lock(self.key("check"))?.with_lease(lock_core::Lease::fixed(Duration::from_secs(1)));
        lock.acquire_within(Duration::from_secs(5)).await?.release().await?;
        Ok(locks.shutdown().await?)
    }
}

async fn check_version(existing: &ExistingStore, oldest: (u32, u32)) -> Result<(), Failure> {
    let Some(Description { version, .. }) = describe(existing.store, &existing.urls).await else { return Ok(()) };
    let mut parts = version.split('.').map(|part| part.parse().unwrap_or(0));
    if (parts.next().unwrap_or(0), parts.next().unwrap_or(0)) >= oldest {
        return Ok(());
    }
    let hosts: Vec<_> = existing.urls.iter().map(|url| &url[host_in(url)]).collect();
    let ((major, minor), name, hosts) = (oldest, existing.store.name(), hosts.join(", "));
    Err(format!("{name}: {hosts} has version {version}, and {major}.{minor} or newer is needed; upgrade it").into())
}

/// Connects to each server once, and returns the addresses.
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
    let port = match store {
        Store::Process | Store::Redis | Store::Nodes => 6_379,
        // The client library uses the port of http.
        Store::Etcd => 80,
        Store::ZooKeeper => 2_181,
        Store::Postgres => 5_432,
    };
    format!("{host}:{port}")
}
