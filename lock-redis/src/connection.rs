//! A connection to Redis: it sends requests to the server, and passes messages from the server on to the waiters.
//!
//! This file has the type, and what the rest of the crate reads from it. Its public methods are in [`constructors`] and
//! [`for_strategies`].
//!
//! Long functions that are rarely awaited return a `BoxFuture`, so that they are compiled only once. The compiler
//! translates the body of an `async fn` again in each crate that awaits it, and several times in this one.

pub(crate) mod background;
mod channel;
mod client;
mod constructors;
pub(crate) mod credentials;
mod for_strategies;
pub(crate) mod guarantees;
pub(crate) mod hand_overs;
mod identity;
mod listener;
pub(crate) mod listing;
mod liveness;
mod options;
pub(crate) mod risk;
mod script;
mod set_if_absent;
mod sharding;
pub(crate) mod subscriber;
mod subscriptions;
pub(crate) mod transport;
mod ttl;

use std::fmt;
use std::sync::Arc;

use lock_core::Result;

pub use self::channel::Channel;
pub use self::identity::Identity;
pub use self::listener::Listener;
pub use self::options::ConnectionOptions;
pub use self::risk::Risk;
pub(crate) use self::script::Calls;
#[cfg_attr(not(feature = "lab"), allow(unreachable_pub, reason = "only the hooks export it"))]
pub use self::script::Shortcut;
pub use self::script::{Call, Script};
pub use self::set_if_absent::SetIfAbsent;
use self::subscriber::Subscriber;
use self::subscriptions::Subscriptions;
use self::transport::Transport;
use self::transport::cluster::Cluster;
use self::transport::dedicated::{DedicatedConnection, Purpose};
use self::transport::pool::NamedPool;
pub use self::ttl::{Digits, Ttl};
use crate::error::Failure;

/// A connection to one Redis. It is cheap to clone. Clones share the underlying connections, and so do the strategies
/// that are built on them.
///
/// | constructor | requests use | waiters are |
/// | --- | --- | --- |
/// | [`connect_with`](Connection::connect_with), [`from_client`](Connection::from_client) | one multiplexed connection | woken by push |
/// | [`connect_sentinel`](Connection::connect_sentinel), [`from_sentinel`](Connection::from_sentinel) | one multiplexed connection to the current master | woken by push |
/// | [`connect_cluster`](Connection::connect_cluster), [`from_cluster`](Connection::from_cluster) | two multiplexed connections per master of a Redis Cluster | woken by push |
/// | [`from_manager_with_pushes`](Connection::from_manager_with_pushes) | the program's multiplexed connection | woken by push |
/// | [`from_manager`](Connection::from_manager) | the program's multiplexed connection | polling; woken by push with [`with_pubsub`](Connection::with_pubsub) |
/// | [`from_pool`](Connection::from_pool) | a connection of the program's pool for each request | polling; woken by push with [`with_pubsub`](Connection::with_pubsub) |
///
/// Prefer the first three rows. A pool is slower, because it checks a connection before each use, which costs a round
/// trip. If a request needs a dedicated connection, add a pool with [`with_pool`](Connection::with_pool).
///
/// # Examples
///
/// ```no_run
/// # async fn example() -> lock_core::Result<()> {
/// use std::time::Duration;
///
/// use lock_core::Locks;
/// use lock_redis::{Connection, ConnectionOptions, Reentrant, ReentrantOptions, Token, TokenOptions};
///
/// let options = ConnectionOptions::new().with_request_limit(Duration::from_millis(500));
/// let connection = Connection::connect_with("redis://127.0.0.1", options).await?;
/// let jobs = Locks::new(Token::from_connection(connection.clone(), TokenOptions::new().with_prefix("jobs:")).await?);
/// let trees = Locks::new(Reentrant::from_connection(connection, ReentrantOptions::new()).await?);
/// # Ok(())
/// # }
/// ```
///
/// # What it checks
///
/// If the user may run `INFO`, every constructor checks that the server is Redis 6.0 or newer, and neither Garnet nor
/// Kvrocks. If the server's `maxmemory-policy` may evict locks, it logs a warning (with `tracing`), and refuses the
/// server if that is nearly full. Without `INFO`, Garnet is still refused, except over a pool or a manager. The
/// constructor of the strategy tests the user's permissions. [`ConnectionOptions::quick_start`] makes fewer checks.
///
/// # When the server loses its data
///
/// This applies to the first three rows. A holder confirms its locks as soon as its connection ends, or the server
/// announces a flush. After a restart, a flush or a failover, new grants wait for the *lock delay* of two to three
/// seconds, so that former holders can stop. So does the constructor of a strategy. [`Risk::DataLoss`] skips that wait.
///
/// # When the server becomes a replica
///
/// Connections that this crate opens, and those of a pool, reconnect. A `ConnectionManager` does not.
#[derive(Clone)]
pub struct Connection {
    transport: Arc<Transport>,
    subscriptions: Option<Arc<Subscriptions>>,
    dedicated_pool: Option<NamedPool>,
    options: ConnectionOptions,
}

impl Connection {
    /// Whether the check of the server is left to the constructor of the strategy, which sends it together with its own
    /// tests. A cluster is checked first, because its version decides whether channels are sharded.
    pub(crate) fn checks_later(&self) -> bool {
        self.options.quick_start && self.cluster().is_none()
    }

    pub(crate) fn options(&self) -> &ConnectionOptions {
        &self.options
    }

    pub(crate) fn pool(&self) -> Option<&NamedPool> {
        self.dedicated_pool.as_ref()
    }

    /// A dedicated connection to the server that has `key`, or `None` if there is no way to get one.
    pub(crate) async fn dedicated(&self, key: &str, purpose: Purpose) -> Result<Option<DedicatedConnection>, Failure> {
        match (self.transport.dedicated(key, purpose).await?, &self.dedicated_pool) {
            (None, Some(pool)) => DedicatedConnection::from_pool(pool, self.options.request_limit).await.map(Some),
            (dedicated, _) => Ok(dedicated),
        }
    }

    /// Chooses a key for a test. In a cluster, this is the first of `candidates` whose master answers, so that a master
    /// which is down does not fail the constructor.
    pub(crate) fn choose_for_test<T>(&self, candidates: impl Fn(u32) -> T, key: impl Fn(&T) -> String) -> T {
        // The search needs an end, because all candidates have the same slot if the prefix has a hash tag.
        const TRIES: u32 = 1_000;

        let find = |cluster: &Cluster| (0..TRIES).map(&candidates).find(|one| cluster.has_answered_for(&key(one)));
        self.cluster().and_then(find).unwrap_or_else(|| candidates(0))
    }

    pub(crate) fn cluster(&self) -> Option<&Cluster> {
        self.transport.cluster()
    }

    /// Whether this connection can receive messages.
    pub(crate) fn has_pushes(&self) -> bool {
        self.subscriptions.is_some()
    }

    /// Subscribes waiters, if this connection can receive messages.
    pub(crate) fn subscriber(&self) -> Option<Subscriber<'_>> {
        Some(Subscriber { subscriptions: self.subscriptions.as_ref()?, transport: &self.transport })
    }

    pub(crate) fn transport(&self) -> &Transport {
        &self.transport
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection")
            .field("transport", &self.transport)
            .field("pushes", &self.has_pushes())
            .field("pool", &self.dedicated_pool.is_some())
            .field("options", &self.options)
            .finish()
    }
}
