//! A multiplexed connection that this crate opens. It reconnects when it is lost, silent, keeps refusing requests, or
//! leads to a replica.
//!
//! - A request also asks for the server's role, unless the same socket has had that answer within the last second.
//! - After `READONLY` or any role but `master`, it reconnects at most once a second, until the address leads to a
//!   master.
//! - An idle waiter writes nothing and so never gets `READONLY`. A connection with subscriptions therefore asks the
//!   server for its role every 3 s.
//! - If the server keeps rejecting requests, for a reason other than the user's permissions or the request itself, it
//!   reconnects after 1 s, and then at intervals that double up to 8 s.
//! - A silent connection is used again if it answers before its replacement is open. Under Sentinel, the sentinels must
//!   also name its server again, or that server must [show that it is the master](super::sentinel::last_master).

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, Either, FutureExt, join};
use lock_core::Moment;
use lock_core::backend::{RequestLimit, timeout};
use redis::{RedisError, Value};
use tokio::sync::Semaphore;
use tokio::time::sleep;

use crate::connection::identity::Identity;
use crate::connection::options::ConnectionOptions;
use crate::connection::subscriptions::{PubSubReply, Subscriptions};
use crate::connection::transport::attempts::Attempts;
use crate::connection::transport::current_socket::CurrentSocket;
use crate::connection::transport::dedicated::Purpose;
use crate::connection::transport::durability::Durability;
use crate::connection::transport::failovers;
use crate::connection::transport::reconnector::{Reconnector, Server};
use crate::connection::transport::refusals::Refusals;
use crate::connection::transport::shared_socket::SharedSocket;
use crate::error::{Cause, Failure, blames_server};
use crate::wire::pubsub_command::{ChannelKind, PubSubCommand, has_begun_each_transaction};
use crate::wire::request::{Request, from_replica, is_refused, with_time_left, with_timeout};
use crate::wire::role;

/// How old a connection to a replica, or to another wrong server, must be before we reconnect. The address may lead to
/// the right server by now. If it does not, this age prevents a reconnect for each request.
pub(crate) const RECONNECT_AFTER: Duration = Duration::from_secs(1);

/// Renewals need fewer dedicated sockets than grants, because one socket renews many locks at once.
const GRANT_SOCKETS_PER_RENEWAL_SOCKET: usize = 4;

/// The connection for all requests to one address.
///
/// The redis crate's `ConnectionManager` is not used. It stores the error of a refused connection and returns it for a
/// later request, and it cannot reconnect on demand.
pub(crate) struct Multiplexed {
    pub(crate) reconnector: Arc<Reconnector>,
    attempts: Attempts,
    refusals: Refusals,
    needs_master: bool,
    /// Limit the numbers of dedicated sockets for grants and for renewals.
    grants: Arc<Semaphore>,
    renewals: Arc<Semaphore>,
}

impl Multiplexed {
    pub(crate) fn new(
        server: Server,
        options: &ConnectionOptions,
        subscriptions: Arc<Subscriptions>,
        durability: Durability,
    ) -> Self {
        let permits = options.pinned_connections.min(Semaphore::MAX_PERMITS);
        Self {
            reconnector: Arc::new(Reconnector::new(server, options, CurrentSocket::new(subscriptions), durability)),
            attempts: Attempts::new(options),
            refusals: Refusals::default(),
            needs_master: true,
            grants: Arc::new(Semaphore::new(permits)),
            renewals: Arc::new(Semaphore::new(permits.div_ceil(GRANT_SOCKETS_PER_RENEWAL_SOCKET))),
        }
    }

    /// For a node of a cluster, which may be a replica. It then redirects each write, whatever its settings are.
    pub(crate) fn with_any_role(self) -> Self {
        Self { needs_master: false, ..self }
    }

    pub(crate) fn server(&self) -> &Server {
        &self.reconnector.server
    }

    pub(crate) fn options(&self) -> &ConnectionOptions {
        &self.reconnector.options
    }

    pub(crate) fn limit(&self) -> &RequestLimit {
        &self.reconnector.limit
    }

    pub(crate) async fn ensure_open(&self) -> Result<(), Failure> {
        self.current(self.options().login_timeout()).await.map(drop)
    }

    pub(crate) async fn send(&self, request: Request<'_>, limit: Duration) -> Result<Value, Failure> {
        let (socket, left) = self.current(limit).await?;
        self.exchange(&socket, request, left, limit).await
    }

    /// Sends a request on `socket`, and fails if that is no longer the current connection.
    pub(crate) async fn send_on(&self, socket: &Arc<SharedSocket>, request: Request<'_>) -> Result<Value, Failure> {
        if socket.liveness.has_ended() || !socket.is_trusted() {
            let error = RedisError::from(io::Error::from(io::ErrorKind::NotConnected));
            return Err(Failure::from(error).before_sending().at(&socket.server));
        }
        let limit = self.options().request_limit;
        self.exchange(socket, request, limit, limit).await
    }

    /// Sends a request on `socket`, when only `left` remains of `limit`.
    async fn exchange(
        &self,
        socket: &Arc<SharedSocket>,
        request: Request<'_>,
        left: Duration,
        limit: Duration,
    ) -> Result<Value, Failure> {
        let (mut connection, _in_flight) = socket.authenticated.for_request();
        // Pinned here, so that passing the future on does not copy it.
        let request = pin!(request.on(&mut connection));
        let request = pin!(match self.reconnector.durability.reading(socket) {
            None => Either::Left(request),
            Some(reading) => Either::Right(Box::pin(join(reading, request).map(|((), answer)| answer))),
        });
        let answer = pin!(with_time_left(self.limit(), left, limit, request));
        if self.needs_master && !socket.is_master() {
            // Boxed, to keep this future small for the usual request.
            return Box::pin(self.observe(socket, socket.if_master(answer))).await;
        }
        self.observe(socket, answer).await
    }

    /// The end of the lock delay, for a grant that has just arrived. Fails if the server is about to evict keys.
    pub(crate) async fn lock_delay(&self) -> Result<Option<Moment>, Failure> {
        let limit = || self.limit().grown().unwrap_or_else(|| self.options().request_limit);
        let delay = self.reconnector.durability.lock_delay(self.trusted(), limit).await;
        delay.map_err(|failure| failure.at(&self.server().name()))
    }

    /// Sends a pub/sub command. Connects only to subscribe: a lost connection has no subscriptions to end or to check.
    pub(crate) async fn send_pubsub(
        &self,
        command: PubSubCommand,
        channels: &[Arc<str>],
        kind: ChannelKind,
        limit: Duration,
    ) -> Result<Option<PubSubReply>, Failure> {
        let (socket, left) = match (command, self.current_socket().alive()) {
            (PubSubCommand::Ping, Some(socket)) => return self.prove(&socket, limit).await.map(Some),
            (PubSubCommand::Unsubscribe, Some(socket)) => (socket, limit),
            (PubSubCommand::Subscribe, _) => self.current(limit).await?,
            (PubSubCommand::Unsubscribe | PubSubCommand::Ping, None) => return Ok(None),
        };
        let request = command.request(channels, kind);
        let (mut connection, _in_flight) = socket.authenticated.for_request();
        let answer = with_time_left(self.limit(), left, limit, Request::Many(&request).on(&mut connection));
        let may_lack_reply = kind == ChannelKind::Sharded && command == PubSubCommand::Unsubscribe;
        let mut order =
            ReplyOrder { current_socket: self.current_socket(), socket: &socket, is_in_doubt: may_lack_reply };
        let answer = self.observe(&socket, answer).await?;
        order.is_in_doubt &= !has_begun_each_transaction(&answer);
        let outcomes = command.outcomes(answer, channels);
        let failures = || outcomes.iter().filter_map(|outcome| outcome.as_ref().err());
        if failures().any(|failure| !failure.is_refusal()) {
            order.is_in_doubt = true;
        } else if command == PubSubCommand::Unsubscribe && failures().any(Failure::is_redirect) {
            // A replica, or a master whose slot is moving, redirects the transaction and keeps the subscription.
            tracing::debug!(server = &*socket.server, "only closing the connection ends the subscription");
            self.current_socket().discard(&socket);
        }
        Ok(Some(PubSubReply { liveness: Arc::clone(&socket.liveness), outcomes }))
    }

    /// Checks that the connection is alive, and discards it if it leads to a replica. An idle waiter writes nothing, so
    /// it would not notice the replica, and the master would not count it as a subscriber.
    async fn prove(&self, socket: &Arc<SharedSocket>, limit: Duration) -> Result<PubSubReply, Failure> {
        let (mut connection, _in_flight) = socket.authenticated.for_request();
        let answer = self
            .observe(
                socket,
                with_timeout(self.limit(), limit, Request::One(&role::request(role::RESP3)).on(&mut connection)),
            )
            .await;
        let outcome = role::expect_master(answer);
        if let Err(Failure { cause: Cause::Master(message), .. }) = &outcome {
            tracing::debug!(server = &*socket.server, "{message}; reconnecting");
            self.current_socket().discard(socket);
        }
        outcome.map(|()| PubSubReply { liveness: Arc::clone(&socket.liveness), outcomes: Vec::new() })
    }

    /// The identity of the server. It is read once per connection.
    pub(crate) async fn identity(&self) -> Result<Arc<Identity>, Failure> {
        let limit = self.options().request_limit;
        let (socket, _) = self.current(limit).await?;
        socket.identity(self.limit(), limit).await
    }

    /// Makes the next request reconnect, unless this connection is new. The address may lead to another server by now.
    pub(crate) fn reconnect_later(&self) {
        if let Some(socket) = self.current_socket().alive()
            && socket.is_older_than(RECONNECT_AFTER)
        {
            self.current_socket().discard(&socket);
        }
    }

    pub(crate) fn permits(&self, purpose: Purpose) -> Arc<Semaphore> {
        Arc::clone(if purpose == Purpose::Renewal { &self.renewals } else { &self.grants })
    }

    /// The current connection, and what is left of `limit`. Connects if there is none.
    pub(crate) async fn current(&self, limit: Duration) -> Result<(Arc<SharedSocket>, Duration), Failure> {
        if let Some(socket) = self.trusted() {
            return Ok((socket, limit));
        }
        let since = Moment::now();
        let socket = timeout(limit, self.reconnect(limit)).await;
        let left = limit.saturating_sub(Moment::now().saturating_duration_since(since));
        match socket {
            Ok(socket) if !left.is_zero() => {
                socket.map(|socket| (socket, left)).map_err(|failure| failure.at(&self.server().name()))
            }
            _ => Err(self.reconnector.timed_out(limit)),
        }
    }

    /// Waits for a new connection. If that fails or is slow, a silent connection that has recovered is used again.
    fn reconnect(&self, limit: Duration) -> BoxFuture<'_, Result<Arc<SharedSocket>, Failure>> {
        Box::pin(async move {
            let silent = self.current_socket().alive().filter(|socket| !socket.is_trusted());
            let connect = |limit| self.reconnector.attempt(silent.as_ref(), limit);
            // Under Sentinel, `open_master` decides whether to use the silent socket again, once it knows the master.
            let fallback = silent.as_ref().filter(|_| matches!(self.server(), Server::At(_)));
            let recovered = || {
                if let Some(socket) = fallback {
                    socket.trust_if_recovered();
                }
                self.trusted()
            };
            let recovering = async {
                if let Some(socket) = fallback {
                    // A new connection has priority, because the address may lead to another server by now.
                    sleep(limit / 2).await;
                    socket.until_answering().await;
                } else {
                    silent.as_ref()?.until_trusted().await;
                }
                recovered()
            };
            tokio::select! {
                biased;
                socket = self.attempts.until_open(limit, || self.trusted(), &connect) => {
                    socket.or_else(|failure| recovered().ok_or(failure))
                }
                Some(socket) = recovering => Ok(socket),
            }
        })
    }

    /// Begins to open a connection that replaces `socket`. No request waits for it.
    fn replace(&self, socket: &Arc<SharedSocket>) {
        if !socket.liveness.has_ended() {
            self.attempts
                .start(self.options().request_limit / 2, &|limit| self.reconnector.attempt(Some(socket), limit));
        }
    }

    /// Waits for the reply on the multiplexed connection, and replaces the connection if it is silent.
    pub(crate) async fn observe(
        &self,
        socket: &Arc<SharedSocket>,
        answer: impl Future<Output = Result<Value, Failure>> + Send,
    ) -> Result<Value, Failure> {
        let answers = socket.liveness.answers();
        let answer = answer.await;
        if let Err(Failure { cause: Cause::Timeout(limit), .. }) = &answer {
            // On a new socket, the login has used part of the timeout, so the socket is not suspected.
            if socket.liveness.answers() == answers && socket.is_older_than(*limit) {
                socket.distrust(self.limit(), *limit);
                self.replace(socket);
            }
        } else {
            socket.liveness.answered();
        }
        self.check(socket, answer)
    }

    /// Discards the connection if the server answers as a replica, and replaces it if the server keeps refusing. The
    /// reply of a master that the sentinels have replaced does not count.
    pub(crate) fn check(&self, socket: &Arc<SharedSocket>, answer: Result<Value, Failure>) -> Result<Value, Failure> {
        if answer.is_ok() && self.reconnector.is_replaced(socket) {
            return Err(failovers::replaced().at(&socket.server));
        }
        self.reconnector.durability.note_answer(&answer);
        if from_replica(&answer) {
            if socket.is_older_than(RECONNECT_AFTER) {
                tracing::debug!(server = &*socket.server, "the server is now a replica; reconnecting");
                self.current_socket().discard(socket);
            }
        } else if is_refused(&answer, blames_server) && self.refusals.count() {
            tracing::debug!(server = &*socket.server, "the server keeps refusing requests; reconnecting");
            self.replace(socket);
        }
        answer.map_err(|failure| failure.at(&socket.server))
    }

    fn trusted(&self) -> Option<Arc<SharedSocket>> {
        self.current_socket().alive().filter(|socket| socket.is_trusted())
    }

    fn current_socket(&self) -> &CurrentSocket<SharedSocket> {
        &self.reconnector.current_socket
    }
}

/// Discards a connection whose replies may belong to other requests, also if the call fails or is dropped.
struct ReplyOrder<'a> {
    current_socket: &'a CurrentSocket<SharedSocket>,
    socket: &'a Arc<SharedSocket>,
    is_in_doubt: bool,
}

impl Drop for ReplyOrder<'_> {
    fn drop(&mut self) {
        if self.is_in_doubt {
            tracing::debug!(server = &*self.socket.server, "replies may be out of order; reconnecting");
            self.current_socket.discard(self.socket);
        }
    }
}
