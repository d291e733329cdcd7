//! Fixtures: a server behind a proxy, its clients, and functions that read the store.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use lock_core::backend::{Backend, Claim};
use lock_core::{Lease, LockKey, Locks, Mode, Options, Owner, Release};
use lock_testkit::fault::{Direction, Proxy};
use lock_testkit::support::{TEST_LIMIT, acquire};
use lock_testkit::{ZooKeeperEnsemble, ZooKeeperEnsembleBuilder};
use lock_zookeeper::{ZooKeeper, ZooKeeperOptions};
use zookeeper_client::{Acls, Client, Connector, CreateMode};

/// The usual session timeout, and the longest that the servers grant. Such a session cannot expire during a test.
pub(crate) const LONG_SESSION: Duration = Duration::from_secs(600);

/// The timeout of a session whose silence or end a test waits for. A quarter of it outlasts a stall of a busy machine.
pub(crate) const SHORT_SESSION: Duration = Duration::from_secs(10);

/// A timeout that one request must exceed and another must meet. It outlasts a stall of a busy machine.
pub(crate) const SHORT_TIMEOUT: Duration = Duration::from_secs(4);

/// An ensemble with a proxy in front of its first server.
pub(crate) struct Fixture {
    pub(crate) ensemble: Arc<ZooKeeperEnsemble>,
    pub(crate) proxy: Proxy,
    /// The chroot of the test's clients. The proxy sees it at the start of each path.
    pub(crate) root: String,
}

impl Fixture {
    /// A new chroot on the server that the tests share, because the start of a JVM is expensive.
    pub(crate) async fn new() -> Self {
        static SHARED: LazyLock<Arc<ZooKeeperEnsemble>> =
            LazyLock::new(|| Arc::new(builder(1).start().expect("ZooKeeper starts")));
        static ROOTS: AtomicUsize = AtomicUsize::new(0);

        let root = format!("/test-{}", ROOTS.fetch_add(1, Ordering::Relaxed));
        let admin = connector().connect(&SHARED.hosts()).await.expect("the server runs");
        admin.mkdir(&root, &CreateMode::Persistent.with_acls(Acls::anyone_all())).await.expect("the server runs");
        Self::on(Arc::clone(&SHARED), root)
    }

    /// An ensemble for this test alone, without a chroot.
    pub(crate) fn private(members: usize) -> Self {
        Self::on(Arc::new(builder(members).start().expect("ZooKeeper starts")), String::new())
    }

    fn on(ensemble: Arc<ZooKeeperEnsemble>, root: String) -> Self {
        let proxy = Proxy::start_zookeeper(ensemble.addr(0)).expect("a proxy starts");
        Self { ensemble, proxy, root }
    }

    pub(crate) fn hosts(&self) -> String {
        format!("{}{}", self.ensemble.hosts(), self.root)
    }

    pub(crate) fn proxy_hosts(&self) -> String {
        format!("{}{}", self.proxy.addr(), self.root)
    }

    /// How many nodes below this path are watched. Watches on children do not count.
    pub(crate) fn watched_below(&self, parent: &str) -> usize {
        let (paths, root) =
            (self.ensemble.command(0, "wchp").expect("the server runs"), format!("{}{parent}/", self.root));
        paths.lines().filter(|path| path.starts_with(&root)).count()
    }

    /// How many requests have passed the proxy, without those that keep a session alive.
    pub(crate) fn requests(&self) -> u64 {
        let counts = self.proxy.counts().into_iter();
        counts.filter(|(command, _)| command != "SYNC" && command != "PING").map(|(_, count)| count).sum()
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
        open(&self.proxy_hosts(), patient()).await
    }

    /// Connects through the proxy, with a short session.
    pub(crate) async fn expiring(&self) -> Arc<dyn Backend> {
        open(&self.proxy_hosts(), short_session()).await
    }

    /// Connects without the proxy.
    pub(crate) async fn direct(&self) -> Arc<dyn Backend> {
        open(&self.hosts(), patient()).await
    }

    /// The bare client library, to read nodes.
    pub(crate) async fn admin(&self) -> Client {
        connector().connect(&self.hosts()).await.expect("the server runs")
    }
}

/// Servers that grant long sessions, and remove no empty container while the tests run.
pub(crate) fn builder(members: usize) -> ZooKeeperEnsembleBuilder {
    ZooKeeperEnsemble::builder(members)
        .config("maxSessionTimeout", &LONG_SESSION.as_millis().to_string())
        .property("znode.container.checkIntervalMs", "3600000")
}

pub(crate) fn connector() -> Connector {
    // A server that is just starting may accept a connection and never answer it.
    Client::connector().with_session_timeout(LONG_SESSION).with_connection_timeout(TEST_LIMIT / 3)
}

/// Options with which nothing fails because the machine is slow.
pub(crate) fn patient() -> ZooKeeperOptions {
    ZooKeeperOptions::new().with_connector(connector()).with_request_limit(TEST_LIMIT).with_connect_limit(TEST_LIMIT)
}

pub(crate) fn short_session() -> ZooKeeperOptions {
    patient().with_connector(Client::connector().with_session_timeout(SHORT_SESSION))
}

pub(crate) async fn open(hosts: &str, config: ZooKeeperOptions) -> Arc<dyn Backend> {
    Arc::new(ZooKeeper::connect_with(hosts, config).await.expect("the servers run"))
}

pub(crate) fn locks(backend: &Arc<dyn Backend>) -> Locks {
    Locks::with_options(Arc::clone(backend), Options::new().with_unavailable_after(TEST_LIMIT))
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
