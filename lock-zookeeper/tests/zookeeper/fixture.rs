//! Fixtures: a server behind a proxy, its clients, and functions that read the store.

use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::{Backend, Claim};
use lock_core::{Lease, LockKey, Locks, Mode, Options, Owner, Release};
use lock_testkit::ZooKeeperEnsemble;
use lock_testkit::fault::{Direction, Proxy};
use lock_testkit::support::acquire;
use lock_zookeeper::{ZooKeeper, ZooKeeperOptions};
use zookeeper_client::{Client, Connector};

/// The longest session timeout that a tick of 200 ms allows.
pub(crate) const SESSION: Duration = Duration::from_secs(4);

/// A server with a proxy in front of it.
pub(crate) struct Fixture {
    pub(crate) ensemble: ZooKeeperEnsemble,
    pub(crate) proxy: Proxy,
}

impl Fixture {
    pub(crate) fn new() -> Self {
        let ensemble = ZooKeeperEnsemble::start(1).expect("ZooKeeper starts");
        let proxy = Proxy::start_opaque(ensemble.addr(0)).expect("a proxy starts");
        Self { ensemble, proxy }
    }

    /// A server whose proxy understands the requests.
    pub(crate) fn with_requests() -> Self {
        let ensemble = ZooKeeperEnsemble::start(1).expect("ZooKeeper starts");
        let proxy = Proxy::start_zookeeper(ensemble.addr(0)).expect("a proxy starts");
        Self { ensemble, proxy }
    }

    /// Cuts the connections whose replies are delayed, and ends the delay. A reply that reaches the proxy meanwhile is
    /// lost, too.
    pub(crate) fn lose_delayed_replies(&self) {
        self.proxy.silence_connections();
        self.proxy.set_delay(Direction::ToClient, Duration::ZERO);
        self.proxy.cut_connections();
    }

    /// Connects through the proxy.
    pub(crate) async fn proxied(&self) -> Arc<dyn Backend> {
        open(&self.proxy.addr().to_string(), ZooKeeperOptions::new()).await
    }

    /// Connects without the proxy.
    pub(crate) async fn direct(&self) -> Arc<dyn Backend> {
        open(&self.ensemble.hosts(), ZooKeeperOptions::new()).await
    }

    /// The bare client library, to read nodes.
    pub(crate) async fn admin(&self) -> Client {
        connector().connect(&self.ensemble.hosts()).await.expect("the server runs")
    }
}

pub(crate) fn connector() -> Connector {
    Client::connector().with_session_timeout(SESSION)
}

pub(crate) async fn open(hosts: &str, config: ZooKeeperOptions) -> Arc<dyn Backend> {
    Arc::new(ZooKeeper::connect_with(hosts, config.with_connector(connector())).await.expect("the servers run"))
}

pub(crate) fn locks(backend: &Arc<dyn Backend>) -> Locks {
    Locks::with_options(Arc::clone(backend), Options::new())
}

pub(crate) fn claim(name: &str) -> Claim {
    Claim::new(LockKey::new(name).expect("a key"), Owner::random(), Lease::default())
}

pub(crate) fn claim_in(name: &str, mode: Mode) -> Claim {
    claim(name).with_mode(mode)
}

pub(crate) fn permit(of: usize) -> Mode {
    Mode::permit(of).expect("a valid size")
}

/// Takes and releases the lock. Then its path exists, and the next acquisition begins with a create.
pub(crate) async fn make_path(backend: &Arc<dyn Backend>, name: &str) {
    let grant = acquire(backend, &claim(name)).await;
    assert_eq!(backend.release(&grant).await.expect("the servers run"), Release::Released);
}

/// Takes and releases the lock until the session knows its path as uncontended. Then the next acquisition sends only a
/// create.
pub(crate) async fn make_uncontended(backend: &Arc<dyn Backend>, name: &str) {
    for _ in 0..4 {
        make_path(backend, name).await;
    }
}

/// The children of a lock's path; empty if the path does not exist.
pub(crate) async fn nodes(client: &Client, path: &str) -> Vec<String> {
    match client.list_children(path).await {
        Err(zookeeper_client::Error::NoNode) => Vec::new(),
        children => children.expect("the server runs"),
    }
}

/// The paths of a lock's nodes, in the order of its queue.
pub(crate) async fn queue(client: &Client, name: &str) -> Vec<String> {
    let mut nodes = nodes(client, &format!("/hasp/{name}")).await;
    nodes.sort_by_key(|node| node[node.len() - 10..].to_owned());
    nodes.iter().map(|node| format!("/hasp/{name}/{node}")).collect()
}

pub(crate) const fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// A counter of the ensemble's first server.
pub(crate) fn metric(ensemble: &ZooKeeperEnsemble, name: &str) -> u64 {
    let metrics = ensemble.command(0, "mntr").expect("the server runs");
    let value = metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('\t'));
    value.unwrap_or_else(|| panic!("the server has no metric {name}")).trim().parse().expect("a number")
}
