//! The existing servers of one store, and the check that locks can be kept on them.

use std::net::SocketAddr;
use std::time::Duration;

use lock_core::{Locks, Options};
use lock_memory::Memory;
use lock_stores::client::Description;
use lock_stores::{client, describe};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::deployment::Deployment;
use crate::failure::Failure;
use crate::strategy::address::{host_in, with_setting};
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
    ///
    /// Some keys of etcd and `ZooKeeper` do not contain the name of their lock. So these stores have a prefix, which is
    /// a path in the URL. On `PostgreSQL` the run has its own schema.
    pub(super) fn deployment(&self, run: &str) -> Deployment {
        let prefixed = |url: &String| match self.store {
            Store::Etcd | Store::ZooKeeper => format!("{}/{run}", url.trim_end_matches('/')),
            Store::Postgres => with_setting(url, "search_path", &format!("\"{run}\"")),
            Store::Process | Store::Folder | Store::Redis | Store::Nodes => url.clone(),
        };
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
        let urls = || self.deployment(run).urls();
        match self.store {
            Store::Process | Store::Folder => {}
            Store::Redis | Store::Nodes => {
                for url in &self.urls {
                    try_lock(Kind::Token, vec![url.clone()], key).await?;
                }
            }
            Store::Etcd => {
                try_lock(Kind::Etcd, urls(), key).await?;
                self.check_version((3, 4)).await?;
            }
            Store::ZooKeeper => {
                self.check_version((3, 5)).await?;
                try_lock(Kind::ZooKeeper, urls(), key).await?;
            }
            Store::Postgres => {
                self.check_version((14, 0)).await?;
                try_lock(Kind::PostgresLease, urls(), key).await?;
            }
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

/// Acquires and releases a lock. This finds missing rights.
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
    let port = match store {
        Store::Process | Store::Folder | Store::Redis | Store::Nodes => 6_379,
        // The client library uses the port of http.
        Store::Etcd => 80,
        Store::ZooKeeper => 2_181,
        Store::Postgres => 5_432,
    };
    format!("{host}:{port}")
}
