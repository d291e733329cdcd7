//! The ways in which a program makes a [`Connection`], adds to it, and names its server.

use std::sync::Arc;

#[cfg(feature = "deadpool")]
use deadpool_redis::Pool;
use lock_core::{Effect, Error, ErrorKind, Result};
use redis::aio::ConnectionManager;
use redis::{Client, ProtocolVersion, PushInfo};
use tokio::sync::mpsc::UnboundedReceiver;

use super::Connection;
use super::background::ANY_RUNTIME;
use super::client::{client_of, clients_of, with_settings};
use super::options::ConnectionOptions;
use super::subscriptions::Subscriptions;
use super::transport::cluster::Cluster;
use super::transport::durability::Durability;
use super::transport::manager::Managed;
use super::transport::multiplexed::Multiplexed;
#[cfg(feature = "deadpool")]
use super::transport::pool::NamedPool;
use super::transport::pubsub::PubSub;
use super::transport::reconnector::Server;
use super::transport::sentinel::Sentinels;
use super::transport::{ConnectionKind, Transport};
use crate::error::{CONNECT, explain};
use crate::wire::address;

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
    /// for `#`, `%2F` for `/`, `%3F` for `?`, `%40` for `@`. The parameter `accept` names [risks](crate::Risk).
    ///
    /// # Errors
    ///
    /// `InvalidInput` for a URL of another form, `Unavailable` if the server cannot be reached or is a replica that
    /// accepts writes, `Rejected` if the server refuses the credentials or is about to evict keys, `Unsupported` if the
    /// server is too old, or is Garnet or Kvrocks.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: a connection that has been opened is closed.
    pub async fn connect_with(url: &str, mut options: ConnectionOptions) -> Result<Self> {
        Self::from_client(client_of(url, &mut options)?, options).await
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
    /// that fail over. During such a change requests fail with `Unavailable`, and `Locks` retries them. A failover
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
        mut options: ConnectionOptions,
    ) -> Result<Self> {
        Self::from_cluster(clients_of(nodes, &mut options)?, options).await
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
    /// `Unavailable`, and `Locks` retries it. Each held lock is confirmed at the new master, or reported as lost.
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
        mut options: ConnectionOptions,
    ) -> Result<Self> {
        Self::from_sentinel(clients_of(sentinels, &mut options)?, client_of(master, &mut options)?, options).await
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
        let no_subscriptions = None;
        Self::new(ConnectionKind::Manager(Managed::new(manager, &options)), no_subscriptions, options).await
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
        let no_subscriptions = None;
        Ok(Self { dedicated_pool, ..Self::new(ConnectionKind::Pool(pool), no_subscriptions, options).await? })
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
        Ok(address::name(client_of(url, &mut ConnectionOptions::new())?.get_connection_info().addr()))
    }

    async fn own(server: Server, options: ConnectionOptions) -> Result<Self> {
        options.check()?;
        let subscriptions = Arc::new(Subscriptions::default());
        let durability = Durability::of_server(&options);
        let multiplexed = Multiplexed::new(server, &options, Arc::clone(&subscriptions), durability);
        Self::new(ConnectionKind::Own(Arc::new(multiplexed)), Some(subscriptions), options).await
    }

    /// Connects, and checks the server. Without `subscriptions`, waiters poll.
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
            connection.transport.check_server(&connection.options).await?;
        }
        connection.transport.watch_masters(ANY_RUNTIME);
        Ok(connection)
    }
}
