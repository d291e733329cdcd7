//! The servers that a client connects to, directly or through proxies.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::path::Path;

use lock_testkit::fault::Proxy;
use lock_testkit::{EtcdCluster, EtcdMember, PgBouncer, PostgresServer, RedisServer, ZooKeeperEnsemble};

use crate::strategy::address::host_in;
use crate::strategy::kind::Store;

/// The servers that a client connects to.
#[derive(Clone)]
pub struct Deployment {
    store: Store,
    servers: Vec<Server>,
    /// The folder of a store that has no servers.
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
    fn private(store: Store, servers: impl Iterator<Item = (String, SocketAddr)>) -> Self {
        Self { is_existing: false, ..Self::existing(store, servers) }
    }

    /// For strategies without a store outside of the process.
    #[must_use]
    pub const fn process() -> Self {
        Self { store: Store::Process, servers: Vec::new(), folder: None, is_existing: false }
    }

    /// For strategies that keep their locks in this folder.
    #[must_use]
    pub fn folder(folder: &Path) -> Self {
        Self { store: Store::Folder, folder: Some(folder.display().to_string()), ..Self::process() }
    }

    /// For strategies that use one Redis server.
    #[must_use]
    pub fn redis(servers: &[&RedisServer]) -> Self {
        Self::private(Store::Redis, servers.iter().map(|server| (server.url(), server.addr())))
    }

    /// For Redlock, which uses several.
    #[must_use]
    pub fn nodes(servers: &[&RedisServer]) -> Self {
        Self { store: Store::Nodes, ..Self::redis(servers) }
    }

    /// For strategies on etcd.
    #[must_use]
    pub fn etcd(cluster: &EtcdCluster) -> Self {
        Self::private(Store::Etcd, cluster.members().iter().map(|member| (EtcdMember::url(member), member.addr())))
    }

    /// For strategies on `ZooKeeper`.
    #[must_use]
    pub fn zookeeper(ensemble: &ZooKeeperEnsemble) -> Self {
        let addrs = (0..ensemble.size()).map(|member| ensemble.addr(member));
        Self::private(Store::ZooKeeper, addrs.map(|addr| (addr.to_string(), addr)))
    }

    /// For strategies on `PostgreSQL`.
    #[must_use]
    pub fn postgres(server: &PostgresServer) -> Self {
        Self::private(Store::Postgres, [(server.url(), server.addr())].into_iter())
    }

    /// A pooler in front of `PostgreSQL`.
    #[must_use]
    pub fn pooler(pooler: &PgBouncer) -> Self {
        Self::private(Store::Postgres, [(pooler.url(), pooler.addr())].into_iter())
    }

    /// Servers that existed before the run, each with its URL and its address.
    pub(crate) fn existing(store: Store, servers: impl Iterator<Item = (String, SocketAddr)>) -> Self {
        let servers = servers.map(|(url, addr)| Server { url, addr }).collect();
        Self { store, servers, folder: None, is_existing: true }
    }

    /// Whether the servers existed before the run.
    pub(crate) const fn is_existing(&self) -> bool {
        self.is_existing
    }

    /// Only this server.
    pub(crate) fn only(&self, server: usize) -> Self {
        Self { servers: vec![self.servers[server].clone()], ..self.clone() }
    }

    /// All servers except this one.
    pub(crate) fn without(mut self, server: usize) -> Self {
        self.servers.remove(server);
        self
    }

    /// Starts a proxy in front of each server.
    ///
    /// # Errors
    ///
    /// If no port is free.
    pub fn proxies(&self) -> io::Result<Vec<Proxy>> {
        let start = match self.store {
            Store::Process | Store::Folder => return Ok(Vec::new()),
            Store::Redis | Store::Nodes => Proxy::start,
            Store::Etcd => Proxy::start_etcd,
            Store::ZooKeeper => Proxy::start_zookeeper,
            Store::Postgres => Proxy::start_postgres,
        };
        self.servers.iter().map(|server| start(server.addr)).collect()
    }

    /// The URLs of the servers, in the form that [`Endpoint`](crate::strategy::endpoint::Endpoint) expects.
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
