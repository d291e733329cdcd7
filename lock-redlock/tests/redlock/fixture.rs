//! The fixture: nodes behind proxies, and functions that read the nodes directly.

use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::Backend;
use lock_core::{Lease, Locks, Moment, Options};
use lock_redis::{ConnectionOptions, Risk};
use lock_redlock::{Redlock, RedlockOptions};
use lock_testkit::RedisNodes;
use lock_testkit::fault::{Proxy, Request};
use lock_testkit::support::{TEST_LIMIT, fixed_claim, soon};

/// A time that outlasts every test. As the node timeout, it fails a test whose round waits for a silent node.
pub(crate) const NEVER: Duration = millis(600_000);

/// The timeout for a test in which some nodes must time out, and others must answer on a machine that stalls.
pub(crate) const SHORT_TIMEOUT: Duration = millis(3_000);

pub(crate) const fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// The nodes, with one client's proxy before each of them.
pub(crate) struct Fixture {
    pub(crate) nodes: Arc<RedisNodes>,
    pub(crate) proxies: Vec<Proxy>,
}

impl Fixture {
    pub(crate) fn new(count: usize) -> Self {
        Self::on(Arc::new(RedisNodes::start(count).unwrap()))
    }

    /// Proxies of another client before the same nodes.
    pub(crate) fn on(nodes: Arc<RedisNodes>) -> Self {
        let proxies = nodes.iter().map(|node| Proxy::start(node.addr()).unwrap()).collect();
        Self { nodes, proxies }
    }

    /// A client with this node timeout. Every node has already loaded the scripts.
    pub(crate) async fn redlock(&self, limit: Duration) -> Redlock {
        let urls: Vec<_> =
            self.nodes.iter().zip(&self.proxies).map(|(node, proxy)| node.url_at(proxy.addr())).collect();
        // The request timeout is longer, because calls continue after their round has ended.
        let connection = without_lock_delay().with_request_limit(limit * 2);
        let redlock = Redlock::connect_with(&urls, options(limit).with_connection(connection)).await.unwrap();
        self.all_vote(&redlock).await;
        redlock
    }

    pub(crate) async fn fenced(&self, limit: Duration) -> Redlock {
        let redlock = self.redlock(limit).await.fenced();
        self.all_vote(&redlock).await;
        redlock
    }

    /// Waits until every node votes, including nodes that were down, and has loaded the scripts.
    pub(crate) async fn all_vote(&self, redlock: &Redlock) {
        let limit = Moment::now().saturating_add(TEST_LIMIT);
        loop {
            assert!(Moment::now() < limit, "not all nodes vote");
            // A round may fail because of a connection that was lost with its node.
            let Ok(Some(grant)) = redlock.try_acquire(&fixed_claim("vote", millis(5_000))).await else { continue };
            soon(redlock.close()).await.unwrap();
            let votes = self.holding("vote");
            let released = redlock.release(&grant).await;
            soon(redlock.close()).await.unwrap();
            if votes == self.nodes.len() && released.is_ok() && self.holding("vote") == 0 {
                return;
            }
            (0..self.nodes.len()).for_each(|node| self.delete(node, "vote"));
        }
    }

    /// How many nodes hold the lock, for any claim.
    pub(crate) fn holding(&self, name: &str) -> usize {
        (0..self.nodes.len()).filter(|&node| self.value(node, name).is_some()).count()
    }

    /// The value of the lock's key on a node.
    pub(crate) fn value(&self, node: usize, name: &str) -> Option<String> {
        self.nodes[node].command(&["GET", &format!("hasp:{name}")]).unwrap()
    }

    pub(crate) fn delete(&self, node: usize, name: &str) {
        self.nodes[node].command::<()>(&["DEL", &format!("hasp:{name}")]).unwrap();
    }
}

/// The default options for a server that has just started.
pub(crate) fn without_lock_delay() -> ConnectionOptions {
    ConnectionOptions::new().with_accepted(Risk::DataLoss)
}

/// Options whose only timeout is that per node.
pub(crate) fn options(limit: Duration) -> RedlockOptions {
    RedlockOptions::new().with_node_limit(limit).with_connection(without_lock_delay().with_request_limit(NEVER))
}

/// As `Redlock::connect`, without its timeouts, which a busy machine exceeds.
pub(crate) async fn connect<U: AsRef<str>>(urls: impl IntoIterator<Item = U>) -> lock_core::Result<Redlock> {
    soon(Redlock::connect_with(urls, options(NEVER))).await
}

pub(crate) fn locks(redlock: Redlock, lease: Lease) -> Locks {
    Locks::with_options(redlock, Options::new().with_lease(lease))
}

/// Matches the requests about one lock.
pub(crate) fn about(name: &str) -> Request {
    Request::any().with_argument(format!("hasp:{name}"))
}
