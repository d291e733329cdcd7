//! The servers that a client connects to, directly or through proxies.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::path::Path;

use lock_testkit::fault::Proxy;
use lock_testkit::{PgBouncer, RedisServer};

use crate::address::host_in;
use crate::kind::Store;

/// The servers that a client connects to.
#[derive(Clone)]
pub struct Deployment {
    store: Store,
    servers: Vec<Server>,
    /// The directory of a store that has no servers.
    folder: Option<String>,
    is_existing: bool,
}

#[derive(Clone)]
struct Server {
    /// Its URL, which may contain a password.
    url: String,
    addr: SocketAddr,
}

impl Deployment {
    /// Private servers, each with its URL and its address.
    pub(crate) fn private(store: Store, servers: impl IntoIterator<Item = (String, SocketAddr)>) -> Self {
        Self { is_existing: false, ..Self::existing(store, servers) }
    }

    /// For strategies that keep their locks in this directory.
    pub(crate) fn folder(folder: &Path) -> Self {
        Self { folder: Some(folder.display().to_string()), ..Self::private(Store::Folder, []) }
    }

    /// Private Redis servers: one, the nodes of Redlock, or those of a cluster.
    pub fn redis<'a>(store: Store, servers: impl IntoIterator<Item = &'a RedisServer>) -> Self {
        Self::private(store, servers.into_iter().map(|server| (server.url(), server.addr())))
    }

    /// A pooler in front of `PostgreSQL`.
    #[must_use]
    pub fn pooler(pooler: &PgBouncer) -> Self {
        Self::private(Store::Postgres, [(pooler.url(), pooler.addr())])
    }

    /// Servers that existed before the run, each with its URL and its address.
    pub fn existing(store: Store, servers: impl IntoIterator<Item = (String, SocketAddr)>) -> Self {
        let servers = servers.into_iter().map(|(url, addr)| Server { url, addr }).collect();
        Self { store, servers, folder: None, is_existing: true }
    }

    /// Whether the servers existed before the run.
    #[must_use]
    pub const fn is_existing(&self) -> bool {
        self.is_existing
    }

    /// Only this server.
    #[must_use]
    pub fn only(&self, server: usize) -> Self {
        Self { servers: vec![self.servers[server].clone()], ..self.clone() }
    }

    /// All servers except this one.
    #[must_use]
    pub fn without(mut self, server: usize) -> Self {
        self.servers.remove(server);
        self
    }

    /// Starts a proxy in front of each server.
    ///
    /// # Errors
    ///
    /// If no port is free.
    pub fn proxies(&self) -> io::Result<Vec<Proxy>> {
        let Some(network) = &self.store.adapter().network else { return Ok(Vec::new()) };
        self.servers.iter().map(|server| (network.proxy)(server.addr)).collect()
    }

    /// The URLs of the servers, in the form that [`Endpoint`](crate::endpoint::Endpoint) expects.
    #[must_use]
    pub fn urls(&self) -> Vec<String> {
        self.servers.iter().map(|server| server.url.clone()).chain(self.folder.clone()).collect()
    }

    /// The same URLs with the addresses of these proxies, one for each server.
    #[must_use]
    pub fn urls_through(&self, proxies: &[Proxy]) -> Vec<String> {
        let through = |(server, proxy): (&Server, &Proxy)| {
            let mut url = server.url.clone();
            url.replace_range(host_in(&url), &proxy.addr().to_string());
            url
        };
        self.servers.iter().zip(proxies).map(through).chain(self.folder.clone()).collect()
    }
}

impl fmt::Debug for Deployment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Without the URLs, which may contain passwords.
        f.debug_struct("Deployment").field("store", &self.store).finish_non_exhaustive()
    }
}
