//! Sends requests to the server, each with a timeout.
//!
//! A [`Transport`] uses the program's manager or pool, a [`Multiplexed`], or a [`Cluster`], which has two `Multiplexed`
//! for each master. A *socket* is one network connection, and never reconnects.
//!
//! | type | what it is | usually created by |
//! | --- | --- | --- |
//! | `Multiplexed` | a connection to one server, which decides when to replace its socket | `Connection`, `Cluster` |
//! | `Reconnector` | finds that server, opens the next socket, and keeps the current one | `Multiplexed` |
//! | `Durability` | knows whether that server has just lost its data, or is about to evict it | `Connection`, `Cluster` |
//! | `SharedSocket` | the socket that all requests share, with its health | `Reconnector` |
//! | `DedicatedSocket` | a further socket to that server for one caller, because `WAIT` blocks it | `Transport` |
//! | `DedicatedConnection` | a `DedicatedSocket`, or a connection of the program's pool | `Connection::dedicated` |
//! | `AuthenticatedSocket` | the socket inside both kinds, which follows changing credentials | `Reconnector` |
//! | `SocketOpener` | does TCP, TLS and the handshake for one login | `AuthenticatedSocket` |
//!
//! A request goes from [`Transport::send`] to [`Multiplexed::send`], which a cluster chooses by the key. That method
//! writes it to the current `SharedSocket`, and first waits for the `Reconnector` if there is none. Then
//! [`Multiplexed::observe`] awaits the reply, and replaces the socket if the server is silent or has become a replica.

mod attempts;
mod authenticated_socket;
pub(crate) mod cluster;
mod current_socket;
pub(crate) mod dedicated;
pub(crate) mod durability;
pub(crate) mod failovers;
mod first_error;
pub(crate) mod manager;
mod marker;
pub(crate) mod multiplexed;
pub(crate) mod permit;
#[cfg(feature = "deadpool")]
pub(crate) mod pool;
#[cfg(not(feature = "deadpool"))]
#[path = "transport/no_pool.rs"]
pub(crate) mod pool;
pub(crate) mod pubsub;
pub(crate) mod reconnector;
mod refusals;
pub(crate) mod sentinel;
pub(crate) mod shared_socket;
pub(crate) mod socket_opener;
#[cfg(feature = "tls-no-provider")]
mod tls;

use std::fmt;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use futures_util::future::BoxFuture;
use lock_core::Moment;
use lock_core::backend::DoubtSignal;
use lock_core::cli::NO_DANGER;
use redis::{Cmd, FromRedisValue, Pipeline, Value};
use tokio::runtime::Handle;

use crate::connection::background::{ANY_RUNTIME, Background};
use crate::connection::identity::Identity;
use crate::connection::options::ConnectionOptions;
use crate::connection::risk::Risk;
use crate::connection::subscriptions::{PubSubNode, PubSubReply};
use crate::connection::transport::cluster::Cluster;
use crate::connection::transport::dedicated::{DedicatedConnection, DedicatedSocket, Purpose};
use crate::connection::transport::durability::LOCK_DELAY;
use crate::connection::transport::failovers::Failovers;
use crate::connection::transport::manager::Managed;
use crate::connection::transport::multiplexed::Multiplexed;
use crate::connection::transport::permit::{Needs, WaiterPermit};
use crate::connection::transport::pool::NamedPool;
use crate::connection::transport::pubsub::PubSub;
use crate::connection::transport::reconnector::Server;
use crate::error::{CONNECT, Cause, Failure, explain};
use crate::wire::info::Eviction;
use crate::wire::pubsub_command::{ChannelKind, PubSubCommand};
use crate::wire::request::{Request, from_replica, typed};
use crate::wire::{info, role};

/// How long a known identity is used over a manager, a pool or a cluster, which do not report when they reconnect.
const IDENTITY_LIFETIME: Duration = Duration::from_secs(1);

pub(crate) struct Transport {
    connection: Arc<ConnectionKind>,
    /// The connection for subscriptions, if the connection for requests receives no pushes.
    pubsub: Option<PubSub>,
    limit: Duration,
    /// The last known identity and when it was read, over a manager, a pool or a cluster.
    identity: Mutex<Option<(Moment, Arc<Identity>)>>,
    /// The first version that the server has reported.
    version: OnceLock<(u32, u32)>,
    /// The task that detects failovers.
    watch: Background,
}

pub(crate) enum ConnectionKind {
    /// A multiplexed connection that this crate opens, with pushes.
    Own(Arc<Multiplexed>),
    /// The program's connection manager.
    Manager(Managed),
    /// The program's pool, with a connection for each request.
    #[cfg_attr(not(feature = "deadpool"), allow(dead_code, reason = "there is no pool"))]
    Pool(NamedPool),
    /// Connections that this crate opens to each master of a cluster.
    Cluster(Box<Cluster>),
}

impl Transport {
    pub(crate) fn new(connection: ConnectionKind, limit: Duration) -> Self {
        Self {
            connection: Arc::new(connection),
            pubsub: None,
            limit,
            identity: Mutex::default(),
            version: OnceLock::new(),
            watch: Background::default(),
        }
    }

    /// The same connection for requests, with a separate one for subscriptions.
    pub(crate) fn with_pubsub(&self, pubsub: PubSub) -> Self {
        Self {
            connection: Arc::clone(&self.connection),
            pubsub: Some(pubsub),
            limit: self.limit,
            identity: Mutex::default(),
            version: self.version.clone(),
            watch: Background::default(),
        }
    }

    /// Whether a separate connection receives the messages.
    pub(crate) const fn has_pubsub(&self) -> bool {
        self.pubsub.is_some()
    }

    /// Connects for a constructor, and waits up to `limit` for the login. A manager connects by itself.
    pub(crate) fn open(&self, limit: Duration) -> BoxFuture<'_, Result<(), Failure>> {
        Box::pin(async move {
            match &*self.connection {
                ConnectionKind::Own(multiplexed) => multiplexed.ensure_open().await,
                ConnectionKind::Cluster(cluster) => cluster.open().await,
                ConnectionKind::Pool(pool) => {
                    let began = Moment::now();
                    pool.take(limit)
                        .await
                        .map(|_| pool.limit().note_login(Moment::now().saturating_duration_since(began)))
                }
                ConnectionKind::Manager(managed) => managed.choose_marker(self.limit).await,
            }
        })
    }

    /// Opens the separate connection for subscriptions, if there is one.
    pub(crate) fn open_pubsub(&self) -> BoxFuture<'_, Result<(), Failure>> {
        Box::pin(async move { if let Some(pubsub) = &self.pubsub { pubsub.ensure_open().await } else { Ok(()) } })
    }

    /// Refuses an unsupported server that names itself. With INFO, also checks its version, role and eviction policy.
    pub(crate) fn check_server<'a>(&'a self, options: &'a ConnectionOptions) -> BoxFuture<'a, lock_core::Result<()>> {
        Box::pin(async move {
            let info = match self.command::<String>(&redis::cmd("INFO")).await {
                Ok(info) => info,
                Err(failure) if failure.is_command_missing() || failure.is_shard_down() => {
                    tracing::debug!(error = ?failure, "INFO is not available; the server's version is not checked");
                    return self.check_hello().await;
                }
                Err(failure) => return Err(explain(&failure, "redis", CONNECT)),
            };
            let version = info::check_version(&info, &self.server())?;
            self.version.get_or_init(|| version);
            if let Some(cluster) = self.cluster() {
                cluster.set_sharded(version >= info::SHARDED);
            } else if let Some(role) = info::field(&info, "role") {
                role::check(role).map_err(|failure| explain(&failure.at(&self.server()), "redis", CONNECT))?;
            }
            if options.accepts(Risk::Evictions) { Ok(()) } else { self.check_eviction(&info) }
        })
    }

    fn check_eviction(&self, info: &str) -> lock_core::Result<()> {
        const MESSAGE: &str = "this Redis may evict locks while they are held, so it is refused once it is nearly \
                               full: set maxmemory-policy to noeviction, or use another server";

        let policy = info::field(info, "maxmemory_policy");
        match Eviction::of(info) {
            Eviction::Never => {}
            Eviction::WithoutLimit => tracing::warn!(name: NO_DANGER, policy, "{MESSAGE}"),
            Eviction::WhenFull => tracing::warn!(policy, "{MESSAGE}"),
            Eviction::Soon(state) => {
                return Err(explain(&Failure::from(Cause::Eviction(state)).at(&self.server()), "redis", CONNECT));
            }
        }
        Ok(())
    }

    /// Garnet also names itself in its reply to HELLO, which needs no permission.
    async fn check_hello(&self) -> lock_core::Result<()> {
        // HELLO sets the version of RESP, on Dragonfly even without arguments. That of a pool or manager is unknown.
        let (ConnectionKind::Own(_) | ConnectionKind::Cluster(_)) = *self.connection else { return Ok(()) };
        match self.command(&role::request(role::RESP3)).await {
            Ok(hello) => info::check_hello(&hello, &self.server()),
            Err(failure) if failure.is_refusal() => Ok(()),
            Err(failure) => Err(explain(&failure, "redis", CONNECT)),
        }
    }

    /// The failovers so far, under Sentinel and in a cluster. Other connections do not learn of them.
    pub(crate) fn failovers(&self) -> Option<&Failovers> {
        match self.own().map(|multiplexed| multiplexed.server()) {
            Some(Server::Under(sentinels)) => Some(&sentinels.failovers),
            Some(Server::At(_)) => None,
            None => self.cluster().map(|cluster| &cluster.failovers),
        }
    }

    pub(crate) fn doubt_signal(&self) -> Option<&DoubtSignal> {
        match self.own() {
            Some(multiplexed) => Some(&multiplexed.reconnector.durability.doubt),
            None => self.cluster().map(|cluster| &cluster.doubt),
        }
    }

    /// The end of the lock delay on the master of a slot, unless it is over. Fails if that is about to evict keys.
    pub(crate) async fn lock_delay(
        &self,
        options: &ConnectionOptions,
        slot: impl Fn() -> u16 + Send,
    ) -> Result<Option<Moment>, Failure> {
        let of_server = match &*self.connection {
            ConnectionKind::Own(multiplexed) => multiplexed.lock_delay().await?,
            ConnectionKind::Cluster(cluster) => cluster.lock_delay(slot()).await?,
            ConnectionKind::Manager(_) | ConnectionKind::Pool(_) => None,
        };
        let failovers = self.failovers().filter(|failovers| !failovers.is_empty() && !options.accepts(Risk::DataLoss));
        let after_failover = failovers.and_then(|failovers| Some(failovers.last(slot())?.saturating_add(LOCK_DELAY)));
        Ok(of_server.max(after_failover.filter(|end| !end.remaining().is_zero())))
    }

    /// Makes sure that the task which detects failovers runs, on `runtime` if that is given.
    pub(crate) fn watch_masters(&self, runtime: Option<&Handle>) {
        if self.failovers().is_none() {
            return;
        }
        self.watch.ensure(runtime, || {
            let connection = Arc::clone(&self.connection);
            Box::pin(async move {
                if let ConnectionKind::Cluster(cluster) = &*connection {
                    cluster::watch::run(cluster).await;
                } else if let ConnectionKind::Own(multiplexed) = &*connection
                    && let Server::Under(sentinels) = multiplexed.server()
                {
                    sentinel::watch::run(&multiplexed.reconnector, sentinels).await;
                }
            })
        });
    }

    /// Whether the server supports readers and permits. If its version is unknown, this assumes that it does.
    pub(crate) fn has_groups(&self) -> bool {
        self.version.get().is_none_or(|version| *version >= info::GROUPS)
    }

    /// Returns the reply as the server sent it. The callers convert it, so that this is compiled only once.
    pub(crate) async fn send(&self, request: Request<'_>) -> Result<Value, Failure> {
        self.watch_masters(ANY_RUNTIME);
        let answer = match &*self.connection {
            ConnectionKind::Own(multiplexed) => multiplexed.send(request, self.limit).await,
            // Boxed, to keep this future small for the usual kind of connection.
            ConnectionKind::Manager(managed) => Box::pin(managed.send(request, self.limit)).await,
            ConnectionKind::Pool(pool) => Box::pin(pool.send(request, self.limit)).await,
            ConnectionKind::Cluster(cluster) => cluster.send(request).await,
        };
        if let Some(pubsub) = &self.pubsub
            && from_replica(&answer)
        {
            pubsub.reconnect_later();
        }
        answer
    }

    pub(crate) async fn command<T: FromRedisValue + Send>(&self, command: &Cmd) -> Result<T, Failure> {
        typed(self.send(Request::One(command)).await)
    }

    pub(crate) async fn pipeline<T: FromRedisValue + Send>(&self, pipeline: &Pipeline) -> Result<T, Failure> {
        typed(self.send(Request::Many(pipeline)).await)
    }

    /// Whether a request that may run twice is sent again after `failure`. A `ConnectionManager` notices only at the
    /// next request that the server has closed an idle connection.
    pub(crate) fn should_repeat(&self, failure: &Failure) -> bool {
        matches!(*self.connection, ConnectionKind::Manager(_)) && failure.is_closed()
    }

    /// Waits until a waiter may try to acquire. Over a pool, waiters leave one connection free.
    pub(crate) async fn attempt_permit(&self, needs: Needs) -> WaiterPermit {
        let ConnectionKind::Pool(pool) = &*self.connection else { return WaiterPermit::default() };
        pool.waiter_permit(needs).await
    }

    /// The pool, if all requests use one.
    pub(crate) fn pool(&self) -> Option<&NamedPool> {
        if let ConnectionKind::Pool(pool) = &*self.connection { Some(pool) } else { None }
    }

    /// The name of the server in errors.
    pub(crate) fn server(&self) -> Arc<str> {
        match &*self.connection {
            ConnectionKind::Own(multiplexed) => multiplexed.server().name(),
            ConnectionKind::Manager(managed) => Arc::clone(&managed.server),
            ConnectionKind::Pool(pool) => pool.server(),
            ConnectionKind::Cluster(cluster) => cluster.names().into(),
        }
    }

    /// The connection for all requests, if this crate opens it and there is only one.
    pub(crate) fn own(&self) -> Option<&Arc<Multiplexed>> {
        if let ConnectionKind::Own(multiplexed) = &*self.connection { Some(multiplexed) } else { None }
    }

    pub(crate) fn cluster(&self) -> Option<&Cluster> {
        match &*self.connection {
            ConnectionKind::Cluster(cluster) => Some(cluster),
            ConnectionKind::Own(_) | ConnectionKind::Manager(_) | ConnectionKind::Pool(_) => None,
        }
    }

    /// Whether channels are sharded, so that a message goes only to the node that has the slot of its channel.
    pub(crate) fn is_sharded(&self) -> bool {
        self.cluster().is_some_and(Cluster::is_sharded)
    }

    pub(crate) async fn identity(&self) -> Result<Arc<Identity>, Failure> {
        if let ConnectionKind::Own(multiplexed) = &*self.connection {
            return multiplexed.identity().await;
        }
        // A manager, a pool and a cluster do not report a reconnect.
        let known = || self.identity.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((at, identity)) = &*known()
            && Moment::now() < at.saturating_add(IDENTITY_LIFETIME)
        {
            return Ok(Arc::clone(identity));
        }
        let identity = match &*self.connection {
            ConnectionKind::Cluster(cluster) => {
                Identity::of_cluster(cluster.masters().await?.iter().map(ToString::to_string))
            }
            ConnectionKind::Own(_) | ConnectionKind::Manager(_) | ConnectionKind::Pool(_) => {
                let info = self.send(Request::One(redis::cmd("INFO").arg("server"))).await;
                Identity::new(&self.server(), typed(info), self.limit).await?
            }
        };
        let identity = Arc::new(identity);
        *known() = Some((Moment::now(), Arc::clone(&identity)));
        Ok(identity)
    }

    /// Makes the next request reconnect, because this is the wrong server.
    pub(crate) fn reconnect_later(&self) {
        match &*self.connection {
            ConnectionKind::Own(multiplexed) => multiplexed.reconnect_later(),
            ConnectionKind::Pool(pool) => pool.close_old(),
            ConnectionKind::Manager(_) | ConnectionKind::Cluster(_) => {}
        }
    }

    /// A dedicated connection to the server that has `key`, or `None` over a connection manager.
    pub(crate) async fn dedicated(&self, key: &str, purpose: Purpose) -> Result<Option<DedicatedConnection>, Failure> {
        match &*self.connection {
            ConnectionKind::Own(multiplexed) => DedicatedSocket::take(multiplexed, purpose, self.limit)
                .await
                .map(|own| Some(DedicatedConnection::Own(own))),
            ConnectionKind::Pool(pool) => DedicatedConnection::from_pool(pool, self.limit).await.map(Some),
            ConnectionKind::Manager(_) => Ok(None),
            ConnectionKind::Cluster(cluster) => {
                cluster.dedicated(key, purpose).await.map(|own| Some(DedicatedConnection::Own(own)))
            }
        }
    }

    /// The current request timeout.
    pub(crate) fn limit(&self) -> Duration {
        self.grown_timeout().unwrap_or(self.limit)
    }

    pub(crate) fn grown_timeout(&self) -> Option<Duration> {
        match &*self.connection {
            ConnectionKind::Own(multiplexed) => multiplexed.limit().grown(),
            ConnectionKind::Manager(managed) => managed.limit.grown(),
            ConnectionKind::Pool(pool) => pool.limit().grown(),
            ConnectionKind::Cluster(cluster) => cluster.grown_timeout(),
        }
    }

    /// The node that sends the messages of `channel`.
    pub(crate) fn pubsub_node(&self, channel: &str) -> PubSubNode {
        match &*self.connection {
            ConnectionKind::Cluster(cluster) => {
                cluster.pubsub_node(channel).map_or(PubSubNode::Unknown, PubSubNode::At)
            }
            ConnectionKind::Own(_) | ConnectionKind::Manager(_) | ConnectionKind::Pool(_) => PubSubNode::Single,
        }
    }

    pub(crate) async fn find_pubsub_node(&self, channel: &str) -> Result<(), Failure> {
        match &*self.connection {
            ConnectionKind::Cluster(cluster) => cluster.find_pubsub_node(channel).await,
            ConnectionKind::Own(_) | ConnectionKind::Manager(_) | ConnectionKind::Pool(_) => Ok(()),
        }
    }

    /// Subscribes or unsubscribes once, to test the permission to do so.
    pub(crate) async fn try_channel(&self, command: PubSubCommand, channel: &str) -> Result<(), Failure> {
        self.find_pubsub_node(channel).await?;
        let reply = self.send_pubsub(&self.pubsub_node(channel), command, &[Arc::from(channel)]).await?;
        reply.into_iter().flat_map(|reply| reply.outcomes).collect()
    }

    /// Sends a pub/sub command on the connection that receives the messages of `node`. Returns `None` if there is no
    /// such connection any more.
    pub(crate) fn send_pubsub<'a>(
        &'a self,
        node: &'a PubSubNode,
        command: PubSubCommand,
        channels: &'a [Arc<str>],
    ) -> BoxFuture<'a, Result<Option<PubSubReply>, Failure>> {
        Box::pin(async move {
            if let Some(pubsub) = &self.pubsub {
                return pubsub.send_pubsub(command, channels, self.limit()).await;
            }
            match &*self.connection {
                ConnectionKind::Own(multiplexed) => {
                    multiplexed.send_pubsub(command, channels, ChannelKind::Plain, self.limit).await
                }
                ConnectionKind::Cluster(cluster) => cluster.send_pubsub(node, command, channels).await,
                ConnectionKind::Manager(managed) => managed.send_pubsub(command, channels, self.limit).await,
                ConnectionKind::Pool(pool) => {
                    let message = "its connections cannot subscribe".to_owned();
                    Err(Failure::from(Cause::Pool(message)).at(&pool.server()))
                }
            }
        })
    }
}

impl fmt::Debug for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &*self.connection {
            ConnectionKind::Own(multiplexed) => f.debug_tuple("Own").field(multiplexed.server()).finish(),
            ConnectionKind::Manager(managed) => f.debug_tuple("Manager").field(&managed.server).finish(),
            ConnectionKind::Pool(pool) => fmt::Debug::fmt(pool, f),
            ConnectionKind::Cluster(cluster) => fmt::Debug::fmt(cluster, f),
        }
    }
}
