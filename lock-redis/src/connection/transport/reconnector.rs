//! Finds the server of a multiplexed connection, and opens its sockets.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt, try_join};
use lock_core::Moment;
use lock_core::backend::RequestLimit;
use lock_core::cli::NO_DANGER;
use redis::aio::SendError;
use redis::{AsyncConnectionConfig, Client, PushInfo, PushKind, Role};
use tokio::time::{Instant, sleep};

use crate::connection::liveness::Liveness;
use crate::connection::options::ConnectionOptions;
use crate::connection::transport::authenticated_socket::AuthenticatedSocket;
use crate::connection::transport::current_socket::CurrentSocket;
use crate::connection::transport::durability::Durability;
use crate::connection::transport::failovers::ALL_SLOTS;
use crate::connection::transport::sentinel::Sentinels;
use crate::connection::transport::sentinel::last_master::LastMaster;
use crate::connection::transport::shared_socket::SharedSocket;
use crate::error::{Cause, Failure, server_code};
use crate::wire::address;

/// How many requests may wait for the socket. The redis crate's default of 50 is too small for 256 busy tasks.
const QUEUE: usize = 1_024;

/// The server of a multiplexed connection.
pub(crate) enum Server {
    /// A server with a fixed address.
    At(Client),
    /// The current master, which the sentinels name.
    Under(Sentinels),
}

impl Server {
    /// The name of the server in errors.
    pub(crate) fn name(&self) -> Arc<str> {
        match self {
            Self::At(client) => address::name(client.get_connection_info().addr()),
            Self::Under(sentinels) => sentinels.master_name().into(),
        }
    }
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::At(client) => fmt::Debug::fmt(client.get_connection_info().addr(), f),
            Self::Under(sentinels) => fmt::Debug::fmt(sentinels, f),
        }
    }
}

/// The part of a `Multiplexed` that its background tasks need to replace the socket.
pub(crate) struct Reconnector {
    pub(crate) server: Server,
    pub(crate) options: ConnectionOptions,
    pub(crate) current_socket: CurrentSocket<SharedSocket>,
    pub(crate) limit: RequestLimit,
    pub(crate) durability: Arc<Durability>,
    master: Mutex<Option<NamedMaster>>,
    last_master: Mutex<Option<LastMaster>>,
}

/// The master that the sentinels name.
#[derive(Clone)]
pub(crate) struct NamedMaster {
    pub(crate) name: Arc<str>,
    /// When this client learned of it.
    pub(crate) since: Moment,
}

impl Reconnector {
    pub(crate) fn new(
        server: Server,
        options: &ConnectionOptions,
        current_socket: CurrentSocket<SharedSocket>,
        durability: Durability,
    ) -> Self {
        let limit = RequestLimit::new(options.request_limit, options.has_default_request_limit());
        Self {
            server,
            options: options.clone(),
            current_socket,
            limit,
            durability: Arc::new(durability),
            master: Mutex::default(),
            last_master: Mutex::default(),
        }
    }

    pub(crate) fn master(&self) -> Option<NamedMaster> {
        self.lock_master().clone()
    }

    /// Switches to the master that the sentinels have named. Returns false if they were asked before the last switch.
    pub(crate) fn follow(&self, named: &Arc<str>, asked_at: Moment) -> bool {
        let mut master = self.lock_master();
        match &*master {
            Some(ours) if ours.name == *named => return true,
            Some(ours) if asked_at < ours.since => return false,
            _ => {}
        }
        if let Some(old) = master.replace(NamedMaster { name: Arc::clone(named), since: Moment::now() })
            && let Server::Under(sentinels) = &self.server
        {
            // A former master must get no request, even if it answers before the new one does.
            if let Some(socket) = self.current_socket.alive() {
                self.current_socket.discard(&socket);
            }
            sentinels.failovers.note(ALL_SLOTS);
            tracing::info!(old = &*old.name, new = &**named, "the sentinels name another master");
        }
        true
    }

    /// Whether the sentinels have replaced the server of `socket`.
    pub(crate) fn is_replaced(&self, socket: &SharedSocket) -> bool {
        matches!(self.server, Server::Under(_)) && self.master().is_some_and(|ours| ours.name != socket.server)
    }

    fn lock_master(&self) -> MutexGuard<'_, Option<NamedMaster>> {
        self.master.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// One attempt to connect. The new connection replaces `old`.
    pub(crate) fn attempt(
        self: &Arc<Self>,
        old: Option<&Arc<SharedSocket>>,
        limit: Duration,
    ) -> BoxFuture<'static, Result<(), Failure>> {
        let reconnector = Arc::clone(self);
        let old = old.map_or_default(Arc::downgrade);
        Box::pin(async move {
            let socket = match &reconnector.server {
                Server::At(client) => reconnector.open(client.clone(), limit).await?,
                Server::Under(sentinels) => reconnector.open_master(sentinels, &old, limit).await?,
            };
            if reconnector.limit.grown().is_some() && old.upgrade().is_some_and(|old| old.identity.get().is_some()) {
                // Redlock needs the identity before each request, so it is read before requests use the new socket.
                // Meanwhile they use the old socket, if that has recovered.
                let _read_again_after_failure =
                    socket.identity(&reconnector.limit, reconnector.options.request_limit).await;
            }
            // Locked until the socket is stored, so that `follow` cannot miss it.
            let master = reconnector.lock_master();
            if master.as_ref().is_some_and(|ours| ours.name != socket.server) {
                return Err(no_longer_named(&socket.server));
            }
            // Weak, because the socket's task keeps this closure, and a reading in flight may keep that task.
            let durability = Arc::downgrade(&reconnector.durability);
            socket.liveness.on_end(move || durability.upgrade().iter().for_each(|known| known.note_disconnection()));
            reconnector.current_socket.put(socket, &old);
            Ok(())
        })
    }

    async fn open_master(
        &self,
        sentinels: &Sentinels,
        old: &Weak<SharedSocket>,
        limit: Duration,
    ) -> Result<SharedSocket, Failure> {
        // The sentinels get half of the timeout, so that time is left to connect to the master.
        let asked_at = Moment::now();
        let without_sentinels = async |problem: String| {
            let socket = self.open_last_master(old, limit).await?;
            let server = &*socket.server;
            tracing::warn!(name: NO_DANGER, server, problem, "the sentinels name no master; staying with the last one");
            Some(socket)
        };
        // A short lease cannot wait until silent sentinels have timed out.
        let head_start = self.options.request_limit / 2;
        let client = tokio::select! {
            biased;
            named = sentinels.master(&self.options, limit / 2) => match named {
                Ok(client) => client,
                Err(failure) => return without_sentinels(failure.problem()).await.ok_or(failure),
            },
            Some(socket) = sleep(head_start).then(|()| without_sentinels(sentinels.timed_out(head_start))) => {
                return Ok(socket);
            }
        };
        let named = address::name(client.get_connection_info().addr());
        if !self.follow(&named, asked_at) {
            return Err(no_longer_named(&named));
        }
        let is_at = |socket: &SharedSocket, client: &Client| {
            socket.server == address::name(client.get_connection_info().addr())
        };
        if let Some(old) = old.upgrade().filter(|old| is_at(old, &client)) {
            old.trust_if_recovered();
        }
        let outdated_at = Moment::now().saturating_add(self.options.request_limit);
        let socket = self.open(client, limit).await?;
        let ((), seen) = try_join(check_role(&socket), LastMaster::read(&socket)).await?;
        // A master that was paused during the login may have been replaced, and not know it yet.
        if Moment::now() > outdated_at && !is_at(&socket, &sentinels.master(&self.options, limit / 2).await?) {
            return Err(no_longer_named(&socket.server));
        }
        let mut last = self.last_master.lock().unwrap_or_else(PoisonError::into_inner);
        *last = seen.map(|seen| seen.after(last.as_ref()));
        Ok(socket)
    }

    /// Connects while the sentinels name no master. `None` if they have named another since, or if the last
    /// master does not show that it still is one.
    async fn open_last_master(&self, old: &Weak<SharedSocket>, limit: Duration) -> Option<SharedSocket> {
        let last = self.last_master.lock().unwrap_or_else(PoisonError::into_inner).clone()?;
        if self.master()?.name != address::name(last.client.get_connection_info().addr()) {
            return None;
        }
        // The master may accept no new connection.
        if let Some(old) = old.upgrade().filter(|old| old.has_recovered())
            && last.is_still_at(&old, self.options.request_limit).await
        {
            old.trust_if_recovered();
        }
        let socket = self.open(last.client.clone(), limit).await;
        let log = |failure: &Failure| tracing::debug!(error = failure.problem(), "the last master cannot be reached");
        let socket = socket.inspect_err(log).ok()?;
        last.is_still_at(&socket, self.options.request_limit).await.then_some(socket)
    }

    async fn open(&self, client: Client, limit: Duration) -> Result<SharedSocket, Failure> {
        let liveness = Arc::new(Liveness::default());
        let pushes = self.current_socket.pushes(&liveness);
        let durability = Arc::downgrade(&self.durability);
        let take = move |push: PushInfo| {
            if push.kind == PushKind::Invalidate {
                durability.upgrade().iter().for_each(|known| known.note_flush());
            } else {
                pushes.take(push);
            }
            Ok::<_, SendError>(())
        };
        let config = AsyncConnectionConfig::new().set_pipeline_buffer_size(QUEUE).set_push_sender(take);
        let mut authenticated = self.log_in(&client, config, limit).await?;
        // With OPTIN the server tracks no key, and announces only a flush.
        let mut tracking = redis::cmd("CLIENT");
        tracking.arg("TRACKING").arg("ON").arg("OPTIN").set_no_response(true);
        let sent = tracking.exec_async(&mut authenticated.connection).await;
        sent.map_err(|error| failed_login(error.into(), &client))?;
        Ok(SharedSocket::new(authenticated, liveness, client, &self.options))
    }

    /// Opens a socket and sets its client name. If this fails, no request for a lock has been sent.
    pub(crate) async fn log_in(
        &self,
        client: &Client,
        config: AsyncConnectionConfig,
        limit: Duration,
    ) -> Result<AuthenticatedSocket, Failure> {
        let logging_in = async {
            let began = Instant::now();
            // Each request has its own timeout.
            let mut authenticated =
                AuthenticatedSocket::open(client, config.set_response_timeout(None), &self.options, limit).await?;
            let mut name = redis::cmd("CLIENT");
            name.arg("SETNAME").arg(&self.options.client_name).set_no_response(true);
            name.exec_async(&mut authenticated.connection).await?;
            self.limit.note_login(began.elapsed());
            Ok(authenticated)
        };
        logging_in.await.map_err(|failure| failed_login(failure, client))
    }

    /// The failure for a request that got no connection within `limit`.
    pub(crate) fn timed_out(&self, limit: Duration) -> Failure {
        let cause = match &self.server {
            _ if self.options.credentials.as_ref().is_some_and(|source| source.is_pending()) => {
                Cause::Credentials(format!("the credentials provider returned none within {limit:?}"))
            }
            Server::At(_) if limit > self.options.request_limit => Cause::ConnectTimeout(limit),
            Server::At(_) => Cause::Timeout(limit),
            Server::Under(sentinels) => Cause::Master(sentinels.timed_out(limit)),
        };
        Failure::from(cause).before_sending().at(&self.server.name())
    }
}

fn failed_login(failure: Failure, client: &Client) -> Failure {
    failure.before_sending().at(&address::name(client.get_connection_info().addr()))
}

fn no_longer_named(server: &str) -> Failure {
    Cause::Master(format!("the sentinels no longer name {server}")).into()
}

/// Refuses a server that is not a master. It may have been demoted before the sentinels report it.
async fn check_role(socket: &SharedSocket) -> Result<(), Failure> {
    let server = &socket.server;
    match redis::cmd("ROLE").query_async(&mut socket.authenticated.connection.clone()).await {
        Ok(Role::Primary { .. }) => Ok(()),
        Ok(_) => Err(Cause::Master(format!("the sentinels name {server}, which is a replica")).into()),
        // The user has no permission for ROLE. If the server is a replica, it refuses each request.
        Err(error) if server_code(&error) == Some("NOPERM") => Ok(()),
        Err(error) => Err(Failure::from(error).before_sending().at(server)),
    }
}
