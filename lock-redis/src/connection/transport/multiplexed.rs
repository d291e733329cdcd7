//! A multiplexed connection that this crate opens. It reconnects when it is lost, silent, keeps refusing requests, or
//! leads to a replica.
//!
//! - After `READONLY`, it reconnects at most once a second, until the address leads to a master.
//! - An idle waiter writes nothing and so never gets `READONLY`. A connection with subscriptions therefore asks the
//!   server for its role every 3 s.
//! - If the server keeps rejecting requests, for a reason other than the user's permissions or the request itself, it
//!   reconnects after 1 s, and then at intervals that double up to 8 s.
//! - A silent connection is used again if it answers before its replacement is open. Under Sentinel, the sentinels must
//!   also name its server again.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use lock_core::Moment;
use lock_core::backend::{RequestLimit, timeout};
use redis::{RedisError, Value};
use tokio::sync::Semaphore;
use tokio::time::sleep;

use crate::connection::identity::Identity;
use crate::connection::options::ConnectionOptions;
use crate::connection::subscriptions::{PubSubReply, Subscriptions};
use crate::connection::transport::attempts::Attempts;
use crate::connection::transport::connector::{Connector, Server};
use crate::connection::transport::dedicated::Purpose;
use crate::connection::transport::failovers;
use crate::connection::transport::link::Link;
use crate::connection::transport::refusals::Refusals;
use crate::connection::transport::shared::Shared;
use crate::error::{Cause, Failure, blames_server};
use crate::wire::pubsub_command::{PubSubCommand, has_begun_each_transaction};
use crate::wire::request::{Request, bounded, bounded_by, from_replica, is_refused};
use crate::wire::role;

/// How old a connection to a replica, or to another wrong server, must be before we reconnect. The address may lead to
/// the right server by now. If it does not, this age prevents a reconnect for each request.
pub(crate) const RECONNECT_AFTER: Duration = Duration::from_secs(1);

/// The connection for all requests to one address.
///
/// The client's `ConnectionManager` is not used. It stores the error of a refused connection and returns it for a later
/// request, and it cannot reconnect on demand.
pub(crate) struct Multiplexed {
    pub(crate) connector: Arc<Connector>,
    attempts: Attempts,
    refusals: Refusals,
    /// Limit the numbers of dedicated sockets for grants and for renewals.
    grants: Arc<Semaphore>,
    renewals: Arc<Semaphore>,
}

impl Multiplexed {
    pub(crate) fn new(server: Server, options: &ConnectionOptions, subscriptions: Arc<Subscriptions>) -> Self {
        let permits = options.pinned_connections.min(Semaphore::MAX_PERMITS);
        Self {
            connector: Arc::new(Connector::new(server, options, Shared::new(subscriptions))),
            attempts: Attempts::new(options),
            refusals: Refusals::default(),
            grants: Arc::new(Semaphore::new(permits)),
            renewals: Arc::new(Semaphore::new(permits.div_ceil(4))),
        }
    }

    pub(crate) fn server(&self) -> &Server {
        &self.connector.server
    }

    pub(crate) fn options(&self) -> &ConnectionOptions {
        &self.connector.options
    }

    pub(crate) fn limit(&self) -> &RequestLimit {
        &self.connector.limit
    }

    pub(crate) async fn ensure_open(&self) -> Result<(), Failure> {
        self.current(self.options().login_limit()).await.map(drop)
    }

    pub(crate) async fn send(&self, request: Request<'_>, limit: Duration) -> Result<Value, Failure> {
        let (link, left) = self.current(limit).await?;
        let (mut connection, _in_flight) = link.session.for_request();
        // Pinned here, so that passing the future on does not copy it.
        let request = pin!(request.on(&mut connection));
        let answer = pin!(bounded_by(self.limit(), left, limit, request));
        self.observe(&link, answer).await
    }

    /// Sends a request on `link`, and fails if that is no longer the current connection.
    pub(crate) async fn send_on(&self, link: &Arc<Link>, request: Request<'_>) -> Result<Value, Failure> {
        if link.liveness.has_ended() || !link.is_trusted() {
            let error = RedisError::from(io::Error::from(io::ErrorKind::NotConnected));
            return Err(Failure::from(error).before_sending().at(&link.server));
        }
        let (mut connection, _in_flight) = link.session.for_request();
        let (limit, request) = (self.options().request_limit, pin!(request.on(&mut connection)));
        self.observe(link, pin!(bounded_by(self.limit(), limit, limit, request))).await
    }

    /// Sends a pub/sub command. Connects only to subscribe: a lost connection has no subscriptions to end or to check.
    pub(crate) async fn send_pubsub(
        &self,
        command: PubSubCommand,
        channels: &[Arc<str>],
        is_sharded: bool,
        limit: Duration,
    ) -> Result<Option<PubSubReply>, Failure> {
        let (link, left) = match (command, self.shared().alive()) {
            (PubSubCommand::Ping, Some(link)) => return self.prove(&link, limit).await.map(Some),
            (PubSubCommand::Unsubscribe, Some(link)) => (link, limit),
            (PubSubCommand::Subscribe, _) => self.current(limit).await?,
            (PubSubCommand::Unsubscribe | PubSubCommand::Ping, None) => return Ok(None),
        };
        let request = command.request(channels, is_sharded);
        let (mut connection, _in_flight) = link.session.for_request();
        let answer = bounded_by(self.limit(), left, limit, Request::Many(&request).on(&mut connection));
        let may_lack_reply = is_sharded && command == PubSubCommand::Unsubscribe;
        let mut order = ReplyOrder { shared: self.shared(), link: &link, is_in_doubt: may_lack_reply };
        let answer = self.observe(&link, answer).await?;
        order.is_in_doubt &= !has_begun_each_transaction(&answer);
        let outcomes = command.outcomes(answer, channels);
        let failures = || outcomes.iter().filter_map(|outcome| outcome.as_ref().err());
        if failures().any(|failure| !failure.is_refusal()) {
            order.is_in_doubt = true;
        } else if command == PubSubCommand::Unsubscribe && failures().any(Failure::is_redirect) {
            // A replica, or a master whose slot is moving, redirects the transaction and keeps the subscription.
            tracing::debug!(server = &*link.server, "only closing the connection ends the subscription");
            self.shared().discard(&link);
        }
        Ok(Some(PubSubReply { liveness: Arc::clone(&link.liveness), outcomes }))
    }

    /// Checks that the connection is alive, and discards it if it leads to a replica. An idle waiter writes nothing, so
    /// it would not notice the replica, and the master would not count it as a subscriber.
    async fn prove(&self, link: &Arc<Link>, limit: Duration) -> Result<PubSubReply, Failure> {
        let (mut connection, _in_flight) = link.session.for_request();
        let answer =
            self.observe(link, bounded(self.limit(), limit, Request::One(&role::request(3)).on(&mut connection))).await;
        let outcome = role::expect_master(answer);
        if let Err(Failure { cause: Cause::Master(message), .. }) = &outcome {
            tracing::debug!(server = &*link.server, "{message}; reconnecting");
            self.shared().discard(link);
        }
        outcome.map(|()| PubSubReply { liveness: Arc::clone(&link.liveness), outcomes: Vec::new() })
    }

    /// The identity of the server. It is read once per connection.
    pub(crate) async fn identity(&self) -> Result<Arc<Identity>, Failure> {
        let limit = self.options().request_limit;
        let (link, _) = self.current(limit).await?;
        link.identity(self.limit(), limit).await
    }

    /// Makes the next request reconnect, unless this connection is new. The address may lead to another server by now.
    pub(crate) fn reconnect_later(&self) {
        if let Some(link) = self.shared().alive()
            && link.is_older_than(RECONNECT_AFTER)
        {
            self.shared().discard(&link);
        }
    }

    /// The permits for dedicated connections.
    pub(crate) fn permits(&self, purpose: Purpose) -> Arc<Semaphore> {
        Arc::clone(if purpose == Purpose::Renewal { &self.renewals } else { &self.grants })
    }

    /// The current connection, and what is left of `limit`. Connects if there is none.
    pub(crate) async fn current(&self, limit: Duration) -> Result<(Arc<Link>, Duration), Failure> {
        if let Some(link) = self.trusted() {
            return Ok((link, limit));
        }
        let since = Moment::now();
        let link = timeout(limit, self.reconnect(limit)).await;
        let left = limit.saturating_sub(Moment::now().saturating_duration_since(since));
        match link {
            Ok(link) if !left.is_zero() => {
                link.map(|link| (link, left)).map_err(|failure| failure.at(&self.server().name()))
            }
            _ => Err(self.connector.not_within(limit)),
        }
    }

    /// Waits for a new connection. If that fails or is slow, a silent connection that has recovered is used again.
    fn reconnect(&self, limit: Duration) -> BoxFuture<'_, Result<Arc<Link>, Failure>> {
        Box::pin(async move {
            let silent = self.shared().alive().filter(|link| !link.is_trusted());
            let connect = |limit| self.connector.attempt(silent.as_ref(), limit);
            // Under Sentinel, `open_master` decides whether to use the silent socket again, once it knows the master.
            let fallback = silent.as_ref().filter(|_| matches!(self.server(), Server::At(_)));
            let recovered = || {
                if let Some(link) = fallback {
                    link.trust_if_recovered();
                }
                self.trusted()
            };
            let recovering = async {
                if let Some(link) = fallback {
                    // A new connection has priority, because the address may lead to another server by now.
                    sleep(limit / 2).await;
                    link.until_answering().await;
                } else {
                    silent.as_ref()?.until_trusted().await;
                }
                recovered()
            };
            tokio::select! {
                biased;
                link = self.attempts.until_open(limit, || self.trusted(), &connect) => {
                    link.or_else(|failure| recovered().ok_or(failure))
                }
                Some(link) = recovering => Ok(link),
            }
        })
    }

    /// Begins to open a connection that replaces `link`. No request waits for it.
    fn replace(&self, link: &Arc<Link>) {
        if !link.liveness.has_ended() {
            self.attempts.start(self.options().request_limit / 2, &|limit| self.connector.attempt(Some(link), limit));
        }
    }

    /// Waits for the reply on the multiplexed connection, and replaces the connection if it is silent.
    pub(crate) async fn observe(
        &self,
        link: &Arc<Link>,
        answer: impl Future<Output = Result<Value, Failure>> + Send,
    ) -> Result<Value, Failure> {
        let answers = link.liveness.answers();
        let answer = answer.await;
        if let Err(Failure { cause: Cause::Limit(limit), .. }) = &answer {
            // On a new socket, the login has used part of the timeout, so the socket is not suspected.
            if link.liveness.answers() == answers && link.is_older_than(*limit) {
                link.distrust(self.limit(), *limit);
                self.replace(link);
            }
        } else {
            link.liveness.answered();
        }
        self.check(link, answer)
    }

    /// Discards the connection if the server answers as a replica, and replaces it if the server keeps refusing. The
    /// reply of a master that the sentinels have replaced does not count.
    pub(crate) fn check(&self, link: &Arc<Link>, answer: Result<Value, Failure>) -> Result<Value, Failure> {
        if answer.is_ok() && self.connector.has_left(link) {
            return Err(failovers::replaced().at(&link.server));
        }
        if from_replica(&answer) {
            if link.is_older_than(RECONNECT_AFTER) {
                tracing::debug!(server = &*link.server, "the server is now a replica; reconnecting");
                self.shared().discard(link);
            }
        } else if is_refused(&answer, blames_server) && self.refusals.count() {
            tracing::debug!(server = &*link.server, "the server keeps refusing requests; reconnecting");
            self.replace(link);
        }
        answer.map_err(|failure| failure.at(&link.server))
    }

    fn trusted(&self) -> Option<Arc<Link>> {
        self.shared().alive().filter(|link| link.is_trusted())
    }

    fn shared(&self) -> &Shared<Link> {
        &self.connector.shared
    }
}

/// Discards a connection whose replies may belong to other requests, also if the call fails or is dropped.
struct ReplyOrder<'a> {
    shared: &'a Shared<Link>,
    link: &'a Arc<Link>,
    is_in_doubt: bool,
}

impl Drop for ReplyOrder<'_> {
    fn drop(&mut self) {
        if self.is_in_doubt {
            tracing::debug!(server = &*self.link.server, "replies may be out of order; reconnecting");
            self.shared.discard(self.link);
        }
    }
}
