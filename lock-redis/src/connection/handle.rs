use std::fmt;
use std::sync::Arc;

use redis::{Cmd, FromRedisValue, Pipeline};

use crate::connection::options::ConnectionOptions;
use crate::connection::subscriptions::{Subscription, Subscriptions};
use crate::connection::transport::Transport;
use crate::connection::transport::cluster::Cluster;
use crate::connection::transport::dedicated::Purpose;
use crate::connection::transport::pinned::Pinned;
use crate::connection::transport::pool::NamedPool;
use crate::error::Failure;
use crate::wire::pubsub_command::PubSubCommand;
use crate::wire::request::{Request, typed};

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
/// Prefer the first row: the throughput of a pool is 5 to 8 times lower. If a request needs a dedicated connection, add
/// a pool with [`with_pool`](Connection::with_pool).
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
/// Every constructor checks that the server is Redis 6.2 or newer, and logs a warning (with `tracing`) if its
/// `maxmemory-policy` may evict locks. The constructor of the strategy tests the rights of the user.
/// [`ConnectionOptions::quick_start`] makes fewer checks.
///
/// # When the server becomes a replica
///
/// Connections that this crate opens, and those of a pool, reconnect. A `ConnectionManager` does not.
#[derive(Clone)]
pub struct Connection {
    pub(super) transport: Arc<Transport>,
    pub(super) subscriptions: Option<Arc<Subscriptions>>,
    pub(super) pinned: Option<NamedPool>,
    pub(super) options: ConnectionOptions,
}

impl Connection {
    pub(crate) fn options(&self) -> &ConnectionOptions {
        &self.options
    }

    pub(crate) fn pool(&self) -> Option<&NamedPool> {
        self.pinned.as_ref()
    }

    /// A dedicated connection to the server that has `key`, or `None` if there is no way to get one.
    pub(crate) async fn pin(&self, key: &str, purpose: Purpose) -> Result<Option<Pinned>, Failure> {
        match (self.transport.pin(key, purpose).await?, &self.pinned) {
            (None, Some(pool)) => Pinned::from_pool(pool, self.options.request_limit).await.map(Some),
            (pinned, _) => Ok(pinned),
        }
    }

    /// The cluster, if this is a connection to one.
    pub(crate) fn cluster(&self) -> Option<&Cluster> {
        self.transport.cluster()
    }

    /// Whether channels are sharded, so that a message goes only to the node that has the slot of its channel.
    pub(crate) fn is_sharded(&self) -> bool {
        self.cluster().is_some_and(Cluster::is_sharded)
    }

    /// Whether this connection can receive messages.
    pub(crate) fn has_pushes(&self) -> bool {
        self.subscriptions.is_some()
    }

    /// Whether a separate connection receives the messages.
    pub(crate) fn has_pubsub(&self) -> bool {
        self.transport.has_pubsub()
    }

    pub(crate) async fn command<T: FromRedisValue + Send>(&self, command: &Cmd) -> Result<T, Failure> {
        typed(self.transport.send(Request::One(command)).await)
    }

    pub(crate) async fn pipeline<T: FromRedisValue + Send>(&self, pipeline: &Pipeline) -> Result<T, Failure> {
        typed(self.transport.send(Request::Many(pipeline)).await)
    }

    pub(crate) fn transport(&self) -> &Transport {
        &self.transport
    }

    /// Subscribes or unsubscribes once, to test the right to do so.
    pub(crate) async fn try_channel(&self, command: PubSubCommand, channel: &str) -> Result<(), Failure> {
        self.transport.find_pubsub_node(channel).await?;
        let reply =
            self.transport.send_pubsub(&self.transport.pubsub_node(channel), command, &[Arc::from(channel)]).await?;
        reply.into_iter().flat_map(|reply| reply.outcomes).collect()
    }

    /// Subscribes one more waiter to `channel`.
    pub(crate) async fn join(&self, subscriptions: &Arc<Subscriptions>, channel: &str) -> Subscription {
        subscriptions.join(channel, &self.transport).await
    }

    pub(crate) fn subscriptions(&self) -> Option<&Arc<Subscriptions>> {
        self.subscriptions.as_ref()
    }

    /// Starts a new owner of the subscriptions if the runtime of the last one has ended.
    pub(crate) fn ensure_owner(&self, subscriptions: &Arc<Subscriptions>) {
        subscriptions.ensure_owner(&self.transport);
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection")
            .field("transport", &self.transport)
            .field("pushes", &self.has_pushes())
            .field("pool", &self.pinned.is_some())
            .field("options", &self.options)
            .finish()
    }
}
