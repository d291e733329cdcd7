//! A connection to Redis: it sends requests to the server, and passes messages from the server on to the waiters.
//!
//! Long functions that are rarely awaited return a `BoxFuture`, so that they are compiled only once. The compiler
//! translates the body of an `async fn` again in each crate that awaits it, and several times in this one.

pub(crate) mod background;
mod channel;
mod client;
pub(crate) mod credentials;
pub(crate) mod guarantees;
pub(crate) mod hand_overs;
mod identity;
mod listener;
pub(crate) mod listing;
mod liveness;
mod options;
mod script;
mod set_if_absent;
mod sharding;
pub(crate) mod subscriber;
mod subscriptions;
pub(crate) mod transport;
mod ttl;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

#[cfg(feature = "deadpool")]
use deadpool_redis::Pool;
use lock_core::{Effect, Error, ErrorKind, Result};
use redis::aio::ConnectionManager;
use redis::{Client, FromRedisValue, ProtocolVersion, PushInfo, Value};
use tokio::sync::mpsc::UnboundedReceiver;

pub use self::channel::Channel;
use self::client::{client_of, clients_of, with_settings};
pub use self::identity::Identity;
pub use self::listener::Listener;
pub use self::options::ConnectionOptions;
pub(crate) use self::script::Calls;
#[cfg_attr(not(feature = "lab"), allow(unreachable_pub, reason = "only the hooks export it"))]
pub use self::script::Shortcut;
pub use self::script::{Call, Script};
pub use self::set_if_absent::SetIfAbsent;
use self::sharding::Sharding;
use self::subscriber::Subscriber;
use self::subscriptions::Subscriptions;
use self::transport::cluster::Cluster;
use self::transport::dedicated::{DedicatedConnection, Purpose};
use self::transport::manager::Managed;
use self::transport::multiplexed::Multiplexed;
use self::transport::pool::NamedPool;
use self::transport::pubsub::PubSub;
use self::transport::reconnector::Server;
use self::transport::sentinel::Sentinels;
use self::transport::{ConnectionKind, Transport};
pub use self::ttl::{Digits, Ttl};
use crate::error::{CONNECT, Failure, explain, is_acceptable};
use crate::wire::address;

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
/// If the user may run `INFO`, every constructor checks that the server is Redis 6.0 or newer, and logs a warning (with
/// `tracing`) if its `maxmemory-policy` may evict locks. The constructor of the strategy tests the user's permissions.
/// [`ConnectionOptions::quick_start`] makes fewer checks.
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
    /// Connects to the server at `url` with the default options.
    ///
    /// # Errors
    ///
    /// As for [`connect_with`](Connection::connect_with).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: a connection that has been opened is closed.
    pub async fn connect(url: &str) -> Result<Self> {
        Self::connect_with(url, ConnectionOptions::new()).await
    }

    /// Connects to the server at `url` with `options`. One connection carries all requests, and the messages that wake
    /// waiters.
    ///
    /// A URL is `redis://user:password@host:port/db`, `rediss://...` with TLS (feature `tls`), or
    /// `redis+unix:///path/of/socket?db=0&user=name&pass=word`. Percent-encode special characters in a password: `%23`
    /// for `#`, `%2F` for `/`, `%3F` for `?`, `%40` for `@`.
    ///
    /// # Errors
    ///
    /// `InvalidInput` for a URL of another form, `Unavailable` if the server cannot be reached, `Rejected` if the
    /// server refuses the credentials, `Unsupported` if the server is too old.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: a connection that has been opened is closed.
    pub async fn connect_with(url: &str, options: ConnectionOptions) -> Result<Self> {
        Self::from_client(client_of(url, &options)?, options.for_urls()).await
    }

    /// Like [`connect_with`](Connection::connect_with), with the address, credentials and certificates of `client`.
    ///
    /// The connection always uses RESP3, whatever the client's settings are. It sets keep-alive and `TCP_USER_TIMEOUT`
    /// unless the client sets them.
    ///
    /// # Errors
    ///
    /// As for [`connect_with`](Connection::connect_with).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: a connection that has been opened is closed.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// use lock_redis::{Connection, ConnectionOptions, Token, TokenOptions, redis};
    ///
    /// let client = redis::Client::open("redis://127.0.0.1")?;
    /// let connection = Connection::from_client(client, ConnectionOptions::new()).await?;
    /// let token = Token::from_connection(connection, TokenOptions::new()).await?;
    /// # Ok(())
    /// # }
    /// ```
    #[allow(clippy::needless_pass_by_value, reason = "the signature is that of the other constructors")]
    pub async fn from_client(client: Client, options: ConnectionOptions) -> Result<Self> {
        let client = Client::open(with_settings(client.get_connection_info()))
            .map_err(|error| explain(&error.into(), "redis", CONNECT))?;
        Self::own(Server::At(client), options).await
    }

    /// Connects to the masters of a Redis Cluster. `nodes` are the URLs of some of its nodes.
    ///
    /// A lock and all its keys are on the node that has their slot. The connection follows slots that move and masters
    /// that fail over. During such a change requests fail with `Unavailable`, and the driver retries them. A failover
    /// may lose locks: see the [guarantees](crate#guarantees).
    ///
    /// Where the servers support sharded channels (7.0), a release publishes on one, so that the message goes to one
    /// node and not to all. Subscriptions use a second connection per node.
    ///
    /// # Errors
    ///
    /// As for [`connect_with`](Connection::connect_with); also `InvalidInput` without any URL, or for the URL of a Unix
    /// socket.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: a connection that has been opened is closed.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example() -> lock_core::Result<()> {
    /// use lock_redis::{Connection, ConnectionOptions, Token, TokenOptions};
    ///
    /// let nodes = ["redis://10.0.0.1", "redis://10.0.0.2", "redis://10.0.0.3"];
    /// let connection = Connection::connect_cluster(nodes, ConnectionOptions::new()).await?;
    /// let token = Token::from_connection(connection, TokenOptions::new()).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn connect_cluster<U: AsRef<str>>(
        nodes: impl IntoIterator<Item = U>,
        options: ConnectionOptions,
    ) -> Result<Self> {
        Self::from_cluster(clients_of(nodes, &options)?, options.for_urls()).await
    }

    /// Like [`connect_cluster`](Connection::connect_cluster), with clients instead of URLs. The credentials and
    /// certificates of the first client are used for all nodes.
    ///
    /// # Errors
    ///
    /// As for [`connect_cluster`](Connection::connect_cluster).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: a connection that has been opened is closed.
    #[allow(clippy::needless_pass_by_value, reason = "the signature is that of the other constructors")]
    pub async fn from_cluster(nodes: Vec<Client>, options: ConnectionOptions) -> Result<Self> {
        options.check()?;
        let seeds: Vec<_> = nodes.iter().map(|node| with_settings(node.get_connection_info())).collect();
        let subscriptions = Arc::new(Subscriptions::default());
        let Some(cluster) = Cluster::new(&seeds, &options, Arc::clone(&subscriptions)) else {
            let message =
                "a cluster needs the URL of at least one node, and no URL of a socket; write redis://host:port";
            return Err(Error::new(ErrorKind::InvalidInput, Effect::None, "redis", CONNECT, message));
        };
        Self::new(ConnectionKind::Cluster(Box::new(cluster)), Some(subscriptions), options).await
    }

    /// Connects to the master that the sentinels at `sentinels` watch.
    ///
    /// `master` is a URL as for [`connect_with`](Connection::connect_with), with the master's name in Sentinel instead
    /// of the host: `redis://user:password@mymaster/0`. The URLs of the sentinels contain the sentinels' own
    /// credentials.
    ///
    /// All sentinels are asked at once, and the majority decides. If only a minority answers, those sentinels must
    /// agree, and one of them must confirm that it reaches a majority (`SENTINEL CKQUORUM`). The connection keeps
    /// listening to the sentinels, and leaves a master that they have replaced. A request may then fail with
    /// `Unavailable`, and the driver retries it. Each held lock is confirmed at the new master, or reported as lost.
    ///
    /// # Errors
    ///
    /// As for [`connect_with`](Connection::connect_with); also `Unavailable` if no majority names such a master.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: a connection that has been opened is closed.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example() -> lock_core::Result<()> {
    /// use lock_redis::{Connection, ConnectionOptions, Token, TokenOptions};
    ///
    /// let sentinels = ["redis://10.0.0.1:26379", "redis://10.0.0.2:26379", "redis://10.0.0.3:26379"];
    /// let connection = Connection::connect_sentinel(sentinels, "redis://:secret@mymaster", ConnectionOptions::new()).await?;
    /// let token = Token::from_connection(connection, TokenOptions::new()).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn connect_sentinel<U: AsRef<str>>(
        sentinels: impl IntoIterator<Item = U>,
        master: &str,
        options: ConnectionOptions,
    ) -> Result<Self> {
        Self::from_sentinel(clients_of(sentinels, &options)?, client_of(master, &options)?, options.for_urls()).await
    }

    /// Like [`connect_sentinel`](Connection::connect_sentinel), with clients instead of URLs, for certificates and
    /// other settings. The host of `master` is the master's name in Sentinel.
    ///
    /// # Errors
    ///
    /// As for [`connect_sentinel`](Connection::connect_sentinel).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: a connection that has been opened is closed.
    #[allow(clippy::needless_pass_by_value, reason = "the signature is that of the other constructors")]
    pub async fn from_sentinel(sentinels: Vec<Client>, master: Client, options: ConnectionOptions) -> Result<Self> {
        let Some(sentinels) = Sentinels::new(sentinels, with_settings(master.get_connection_info())) else {
            let message = "the URL of a socket cannot name a master; write the name as the host: redis://mymaster";
            return Err(Error::new(ErrorKind::InvalidInput, Effect::None, "redis", CONNECT, message));
        };
        Self::own(Server::Under(sentinels), options).await
    }

    /// Uses a connection manager that the program already has. The messages that wake waiters go to the program, so
    /// waiters poll, unless [`with_pubsub`](Connection::with_pubsub) adds a connection for these messages. RESP2 is
    /// enough.
    ///
    /// The manager reconnects by its own rules. After the server has refused it (wrong password, `maxclients`), it
    /// returns that old error to the next request. If the network drops its packets, it waits for TCP to time out. When
    /// its server becomes a replica, it stays connected. [`connect_with`](Connection::connect_with) handles all three
    /// cases.
    ///
    /// # Errors
    ///
    /// As for [`connect_with`](Connection::connect_with).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is kept.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// use lock_redis::{Connection, ConnectionOptions, Token, TokenOptions, redis};
    ///
    /// let client = redis::Client::open("redis://127.0.0.1")?;
    /// let manager = client.get_connection_manager().await?;
    /// let connection = Connection::from_manager(manager, ConnectionOptions::new()).await?;
    /// // Without this line waiters poll.
    /// let connection = connection.with_pubsub(client);
    /// let token = Token::from_connection(connection, TokenOptions::new()).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn from_manager(manager: ConnectionManager, options: ConnectionOptions) -> Result<Self> {
        options.check()?;
        Self::new(ConnectionKind::Manager(Managed::new(manager, &options)), None, options).await
    }

    /// Uses a connection manager that the program already has, and the receiver of its push messages, which wake
    /// waiters. `ConnectionManagerConfig::set_push_sender` takes the sender of this unbounded channel.
    ///
    /// The messages are received on the runtime that calls this function. When that runtime ends, waiters fall back to
    /// a check every 0.8 s.
    ///
    /// # Errors
    ///
    /// As for [`connect_with`](Connection::connect_with).
    ///
    /// # Cancel safety
    ///
    /// Not cancel safe: the receiver is dropped with the future.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// use lock_redis::{Connection, ConnectionOptions, Token, TokenOptions, redis};
    ///
    /// let (sender, pushes) = tokio::sync::mpsc::unbounded_channel();
    /// // Pushes need RESP3.
    /// let client = redis::Client::open("redis://127.0.0.1?protocol=resp3")?;
    /// let config = redis::aio::ConnectionManagerConfig::new().set_push_sender(sender);
    /// let manager = client.get_connection_manager_with_config(config).await?;
    /// let connection = Connection::from_manager_with_pushes(manager, pushes, ConnectionOptions::new()).await?;
    /// let token = Token::from_connection(connection, TokenOptions::new()).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn from_manager_with_pushes(
        manager: ConnectionManager,
        pushes: UnboundedReceiver<PushInfo>,
        options: ConnectionOptions,
    ) -> Result<Self> {
        options.check()?;
        let subscriptions = Arc::new(Subscriptions::default());
        let managed = Managed::new(manager, &options).with_pushes(pushes, Arc::clone(&subscriptions));
        Self::new(ConnectionKind::Manager(managed), Some(subscriptions), options).await
    }

    /// Takes a connection from `pool` for each request. Waiters poll, unless [`with_pubsub`](Connection::with_pubsub)
    /// adds a connection for them. RESP2 is enough. Needs the feature `deadpool`.
    ///
    /// The connections of the pool have their own response timeout, 500 ms in redis 1.8. The shorter of that timeout
    /// and [`ConnectionOptions::request_limit`] applies. They also have their own connect timeout, 1 s unless the
    /// pool's manager is made with `new_with_config`. The pool closes a connection that does not answer in time, so the
    /// next renewal may need a new login.
    ///
    /// # Errors
    ///
    /// As for [`connect_with`](Connection::connect_with).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is kept.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// use lock_redis::{Connection, ConnectionOptions, Token, TokenOptions, deadpool_redis, redis};
    ///
    /// let url = "redis://127.0.0.1";
    /// let pool = deadpool_redis::Config::from_url(url).create_pool(Some(deadpool_redis::Runtime::Tokio1))?;
    /// let connection = Connection::from_pool(pool, ConnectionOptions::new()).await?;
    /// // Without this line waiters poll.
    /// let connection = connection.with_pubsub(redis::Client::open(url)?);
    /// let token = Token::from_connection(connection, TokenOptions::new()).await?;
    /// # Ok(())
    /// # }
    /// ```
    #[cfg(feature = "deadpool")]
    pub async fn from_pool(pool: Pool, options: ConnectionOptions) -> Result<Self> {
        options.check()?;
        let pool = NamedPool::new(pool, &options);
        let dedicated_pool = Some(pool.clone());
        Ok(Self { dedicated_pool, ..Self::new(ConnectionKind::Pool(pool), None, options).await? })
    }

    /// Adds a pool of connections to the same server and database, for requests that need a dedicated connection:
    /// [`Unlock::Watch`](crate::Unlock::Watch), and over a connection manager also
    /// [`min_replicas`](crate::TokenOptions::with_min_replicas).
    ///
    /// The pool does not follow a failover. After a failover under Sentinel, `Unlock::Watch` therefore releases locks
    /// by a script. Needs the feature `deadpool`.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(pool: lock_redis::deadpool_redis::Pool) -> lock_core::Result<()> {
    /// use lock_redis::{Connection, Token, TokenOptions, Unlock};
    ///
    /// let connection = Connection::connect("redis://127.0.0.1").await?.with_pool(pool);
    /// let token = Token::from_connection(connection, TokenOptions::new().with_unlock(Unlock::Watch)).await?;
    /// # Ok(())
    /// # }
    /// ```
    #[cfg(feature = "deadpool")]
    #[must_use]
    pub fn with_pool(mut self, pool: Pool) -> Self {
        self.dedicated_pool = Some(NamedPool::new(pool, &self.options));
        self
    }

    /// Adds a connection for pub/sub, so that waiters are woken by push and do not poll. Use it with a pool, with a
    /// manager without pushes, and with servers that support only RESP2. If waiters are woken by push already, this
    /// changes nothing.
    ///
    /// `client` must lead to the same server. The connection uses its address, its certificates, and its credentials
    /// unless there is a [provider](ConnectionOptions::with_credentials). It always uses RESP2, which every server
    /// supports.
    ///
    /// One connection serves all waiters, and reconnects when it is lost or its server has become a replica. A second
    /// one asks the server for its role. The constructor of the strategy opens them, and fails as
    /// [`connect_with`](Connection::connect_with) does. If the user has no permission to subscribe, or `client` leads
    /// to another server, the constructor logs a warning, and waiters poll. The connections have no name in
    /// `CLIENT LIST`.
    ///
    /// The examples of [`from_manager`](Connection::from_manager) and [`from_pool`](Connection::from_pool) use it.
    #[must_use]
    #[allow(clippy::needless_pass_by_value, reason = "the signature is that of the constructors")]
    pub fn with_pubsub(self, client: Client) -> Self {
        if self.has_pushes() {
            return self;
        }
        let settings = with_settings(client.get_connection_info());
        let redis = settings.redis_settings().clone().set_protocol(ProtocolVersion::RESP2);
        let subscriptions = Arc::new(Subscriptions::default());
        let pubsub = PubSub::new(settings.set_redis_settings(redis), &self.options, Arc::clone(&subscriptions));
        let transport = Arc::new(self.transport.with_pubsub(pubsub));
        Self { transport, subscriptions: Some(subscriptions), ..self }
    }

    /// The name of the server in errors: `host:port` or the path of a socket, never with a password. Under Sentinel it
    /// is the name of the master and the addresses of the sentinels; for a cluster, the nodes that are known.
    #[must_use]
    pub fn server(&self) -> Arc<str> {
        self.transport.server()
    }

    /// Returns the name that errors use for the server at `url`. It does not connect.
    ///
    /// # Errors
    ///
    /// `InvalidInput` for a URL that [`connect_with`](Connection::connect_with) does not accept.
    pub fn server_at(url: &str) -> Result<Arc<str>> {
        Ok(address::name(client_of(url, &ConnectionOptions::new())?.get_connection_info().addr()))
    }
}

/// For the author of a strategy that keeps its locks over a connection. A program that uses locks needs none of these.
impl Connection {
    /// Sets a key if it does not exist, within the connection's request timeout. Returns false if the key exists.
    /// `operation` names the operation in errors, such as `acquire`.
    ///
    /// # Errors
    ///
    /// `Unavailable`, `Rejected` or `Backend`, with the effect of the request.
    ///
    /// # Cancel safety
    ///
    /// Not cancel safe: the server may still run a dropped request, and its result is lost.
    pub async fn set_if_absent(&self, operation: &'static str, set: &SetIfAbsent) -> Result<bool> {
        set.send(self).await.map_err(|failure| explain(&failure, "redis", operation))
    }

    /// Runs a script once, within the connection's request timeout. It is sent by its digest, and as text if the server
    /// does not have it. `operation` names the operation in errors.
    ///
    /// # Errors
    ///
    /// `Unavailable`, `Rejected` or `Backend`, with the effect of the request. An error reply counts as no effect, so a
    /// script must check before it writes.
    ///
    /// # Cancel safety
    ///
    /// Not cancel safe: the server may still run a dropped request, and its result is lost.
    pub async fn run_script<T>(&self, operation: &'static str, script: &Script, call: &Call<'_>) -> Result<T>
    where
        T: FromRedisValue + Send,
    {
        script.run(self, call).await.map_err(|failure| explain(&failure, "redis", operation))
    }

    /// Lets the calls of each script share requests over this connection, if a test shows that one server has all keys
    /// that begin with `prefix`. Returns whether [`batches`](field@ConnectionOptions::batches) are enabled. If the
    /// server is too full or busy for the test, this returns true, and batches begin when a later test passes.
    ///
    /// Each script then also runs as the body of a Lua function, once for each call of a batch. It must not change
    /// `KEYS` or `ARGV`. A call that fails there, or returns nil, is repeated alone, so that must be safe. If a script
    /// has the line `-- For each lock:`, the text before it runs once for the batch, without keys or arguments.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: the scripts stay as they are, and the keys of the test expire.
    pub async fn enable_batches(&self, prefix: &str, scripts: &mut [&mut Script]) -> bool {
        let are_wanted = self.options.batches && !self.options.quick_start;
        let Some(multiplexed) = self.transport.own().filter(|_| are_wanted) else { return false };
        let sharding = Arc::new(Sharding::new(Arc::clone(multiplexed), prefix));
        if let Err(failure) = Box::pin(sharding.socket_to_one_server()).await {
            sharding::log_no_batches(&self.server(), &failure.problem());
        }
        if !sharding.may_be_one_server() {
            return false;
        }
        for script in scripts {
            script.batch_on(self, &sharding);
        }
        true
    }

    /// Runs a script once for each call, in few round trips. The results are in the order of the calls.
    ///
    /// # Errors
    ///
    /// Each result has its own error, as for [`run_script`](Connection::run_script).
    ///
    /// # Cancel safety
    ///
    /// Not cancel safe: the server may still run a dropped request, and its result is lost.
    pub async fn run_script_for_each(
        &self,
        operation: &'static str,
        script: &Script,
        calls: &[Call<'_>],
    ) -> Vec<Result<i64>> {
        let answers = script.run_all(self, calls).await.into_iter();
        answers.map(|answer| answer.map_err(|failure| explain(&failure, "redis", operation))).collect()
    }

    /// Runs scripts once on unused keys, to find missing permissions before the first lock. With
    /// [`quick_start`](ConnectionOptions::quick_start) it only checks the server.
    ///
    /// The test does not fail if the server is full. A missing permission for these keys fails it only with
    /// `is_prefixed`. Set that if the keys of all locks have the same prefix as these keys, because the permission is
    /// then missing for every lock.
    ///
    /// # Errors
    ///
    /// As for [`run_script`](Connection::run_script); no effect.
    ///
    /// # Cancel safety
    ///
    /// Not cancel safe: the server may still run a dropped request.
    pub async fn rehearse(&self, runs: &[(&Script, Call<'_>)], is_prefixed: bool) -> Result<()> {
        if self.checks_later() {
            return self.transport.check_server().await;
        }
        for (script, call) in runs {
            let answer: Result<Value> = self.run_script(CONNECT, script, call).await;
            answer.map(drop).or_else(|error| if is_acceptable(&error, is_prefixed) { Ok(()) } else { Err(error) })?;
        }
        Ok(())
    }

    /// Identifies the server, independently of its address. The identity is read again after each reconnect. A manager,
    /// a pool and a cluster do not report a reconnect, so over these it is read again after a second.
    ///
    /// # Errors
    ///
    /// `Unavailable` if the server does not answer.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is changed.
    pub async fn identity(&self) -> Result<Arc<Identity>> {
        self.transport.identity().await.map_err(|failure| explain(&failure, "redis", CONNECT))
    }

    /// Returns the request timeout while it has [grown](lock_core::backend::RequestLimit) because the server is slow.
    #[must_use]
    pub fn grown_request_limit(&self) -> Option<Duration> {
        self.transport.grown_timeout()
    }

    /// Closes connections that are older than a second, so that the next request reconnects. Use it when this is the
    /// wrong server, and the address may lead to the right one by now. A manager and a cluster connection stay as they
    /// are.
    pub fn reconnect(&self) {
        self.transport.reconnect_later();
    }

    /// Lists the keys of type string that begin with `prefix`, byte for byte, in order.
    ///
    /// # Errors
    ///
    /// As for [`run_script`](Connection::run_script); no effect.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is changed.
    pub async fn strings_beginning_with(&self, prefix: &str) -> Result<Vec<String>> {
        let found = listing::strings(&self.transport, prefix).await;
        found.map(|keys| keys.into_iter().collect()).map_err(|failure| explain(&failure, "redis", "list"))
    }

    /// Tests whether the user may publish and subscribe on `sample`, a channel with the same kind of name as those of
    /// the locks. A missing permission is logged, and is not an error.
    ///
    /// # Errors
    ///
    /// As for [`run_script`](Connection::run_script); no effect.
    ///
    /// # Cancel safety
    ///
    /// Not cancel safe: the subscription of the test may stay until the connection ends.
    pub async fn test_channel(&self, sample: &str) -> Result<Channel> {
        Channel::of_checked(self, sample).await
    }

    /// Subscribes a waiter to `channel`, and does not wait for the server. The waiter is woken when the server has
    /// confirmed the subscription, for each message, and when the connection is lost. Waiters of one channel share its
    /// subscription, which is renewed after a reconnect.
    ///
    /// Returns `None` if this connection cannot receive messages.
    ///
    /// # Panics
    ///
    /// Outside a tokio runtime.
    #[must_use]
    pub fn subscribe(&self, channel: &str) -> Option<Listener> {
        Some(Listener::new(self.subscriptions.as_ref()?.add(channel), self.clone()))
    }
}

impl Connection {
    async fn own(server: Server, options: ConnectionOptions) -> Result<Self> {
        options.check()?;
        let subscriptions = Arc::new(Subscriptions::default());
        let multiplexed = Multiplexed::new(server, &options, Arc::clone(&subscriptions));
        Self::new(ConnectionKind::Own(Arc::new(multiplexed)), Some(subscriptions), options).await
    }

    async fn new(
        kind: ConnectionKind,
        subscriptions: Option<Arc<Subscriptions>>,
        options: ConnectionOptions,
    ) -> Result<Self> {
        let transport = Arc::new(Transport::new(kind, options.request_limit));
        let connection = Self { transport, subscriptions, dedicated_pool: None, options };
        let opened = connection.transport.open(connection.options.login_timeout()).await;
        opened.map_err(|failure| explain(&failure.at_start(), "redis", CONNECT))?;
        if !connection.checks_later() {
            connection.transport.check_server().await?;
        }
        connection.transport.watch_masters(None);
        Ok(connection)
    }

    /// Whether the check of the server is left to the constructor of the strategy, which sends it together with its own
    /// tests. A cluster is checked first, because its version decides whether channels are sharded.
    pub(crate) fn checks_later(&self) -> bool {
        self.options.quick_start && self.cluster().is_none()
    }

    /// Adds more scripts after [`enable_batches`](Self::enable_batches) has succeeded. Their first batch tests for
    /// shards.
    pub(crate) fn enable_batches_lazily(&self, prefix: &str, scripts: &mut [&mut Script]) {
        let Some(multiplexed) = self.transport.own() else { return };
        let sharding = Arc::new(Sharding::new(Arc::clone(multiplexed), prefix));
        for script in scripts {
            script.batch_on(self, &sharding);
        }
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
        // If the prefix has a hash tag, all candidates have the same slot.
        let find = |cluster: &Cluster| (0..1_000).map(&candidates).find(|one| cluster.has_answered_for(&key(one)));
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
