//! The socket that the requests of a multiplexed connection share, and whether they may use it.

use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use futures_util::future::try_join;
use lock_core::Moment;
use lock_core::backend::RequestLimit;
use lock_core::cli::NO_DANGER;
use redis::{Client, Value};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::connection::identity::Identity;
use crate::connection::liveness::Liveness;
use crate::connection::options::ConnectionOptions;
use crate::connection::transport::attempts::Attempts;
use crate::connection::transport::authenticated_socket::AuthenticatedSocket;
use crate::error::Failure;
use crate::wire::request::{Request, typed, with_timeout};
use crate::wire::{address, role};

/// How long the role of a server is relied on. A master that becomes a writable replica keeps its connections, and
/// refuses nothing.
const ROLE_LIFETIME: Duration = Duration::from_secs(1);

pub(crate) struct SharedSocket {
    pub(crate) authenticated: AuthenticatedSocket,
    pub(crate) liveness: Arc<Liveness>,
    /// A client for the same server.
    pub(crate) client: Client,
    /// The name of the server in errors.
    pub(crate) server: Arc<str>,
    pub(crate) identity: OnceLock<Arc<Identity>>,
    /// Logins of dedicated sockets that continue after their request has timed out.
    pub(crate) slow_logins: Attempts,
    /// Dedicated connections to the same server that are not in use.
    idle: Mutex<Vec<AuthenticatedSocket>>,
    /// When the server was last asked for its role, if it has answered as a master.
    master_at: Mutex<Option<Moment>>,
    health: watch::Sender<Health>,
    /// The task that waits for a silent connection to answer.
    probe: Mutex<JoinSet<()>>,
}

/// A silent socket stays open until it is replaced, because the server may accept no new connection.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Health {
    /// Requests have used the connection since this moment.
    Trusted(Moment),
    /// It has given no answer for a whole request timeout.
    Silent,
    /// It was silent, and then its server has answered as a master.
    Recovered,
}

impl SharedSocket {
    pub(crate) fn new(
        authenticated: AuthenticatedSocket,
        liveness: Arc<Liveness>,
        client: Client,
        options: &ConnectionOptions,
    ) -> Self {
        Self {
            authenticated,
            liveness,
            server: address::name(client.get_connection_info().addr()),
            client,
            identity: OnceLock::new(),
            slow_logins: Attempts::new(options),
            idle: Mutex::default(),
            master_at: Mutex::default(),
            health: watch::Sender::new(Health::Trusted(Moment::now())),
            probe: Mutex::default(),
        }
    }

    /// Whether the server has said recently that it is a master.
    pub(crate) fn is_master(&self) -> bool {
        self.master_at().is_some_and(|asked_at| Moment::now() < asked_at.saturating_add(ROLE_LIFETIME))
    }

    /// Awaits the `answer` to a request on this socket, and fails if the server is no master. The question for its role
    /// is written just before the request, so it costs no round trip.
    pub(crate) async fn if_master(
        &self,
        answer: impl Future<Output = Result<Value, Failure>> + Send,
    ) -> Result<Value, Failure> {
        let asked_at = Moment::now();
        let mut connection = self.authenticated.connection.clone();
        let question = role::request(role::RESP3);
        let hello = async { Ok(question.query_async::<Value>(&mut connection).await.ok()) };
        let (hello, answer) = try_join(hello, answer).await?;
        // A server that refuses the question counts as a master.
        let role = hello.as_ref().map_or(Ok(()), role::check_hello);
        *self.master_at() = role.is_ok().then_some(asked_at);
        role.map(|()| answer)
    }

    fn master_at(&self) -> MutexGuard<'_, Option<Moment>> {
        self.master_at.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The identity of the server. It is read once.
    pub(crate) async fn identity(&self, growing: &RequestLimit, limit: Duration) -> Result<Arc<Identity>, Failure> {
        if let Some(identity) = self.identity.get() {
            return Ok(Arc::clone(identity));
        }
        // Tasks do not wait for each other's request, because the runtime of another task may have stopped.
        let (mut connection, _in_flight) = self.authenticated.for_request();
        let info =
            with_timeout(growing, limit, Request::One(redis::cmd("INFO").arg("server")).on(&mut connection)).await;
        let identity =
            Identity::new(&self.server, typed(info), limit).await.map_err(|failure| failure.at(&self.server))?;
        Ok(Arc::clone(self.identity.get_or_init(|| Arc::new(identity))))
    }

    pub(crate) fn is_trusted(&self) -> bool {
        matches!(*self.health.borrow(), Health::Trusted(_))
    }

    pub(crate) fn has_recovered(&self) -> bool {
        *self.health.borrow() == Health::Recovered
    }

    /// Whether the socket was opened, or trusted again, at least `age` ago. An untrusted socket counts as old.
    pub(crate) fn is_older_than(&self, age: Duration) -> bool {
        match *self.health.borrow() {
            Health::Trusted(since) => Moment::now() >= since.saturating_add(age),
            Health::Silent | Health::Recovered => true,
        }
    }

    /// Stops requests from using the socket, and sends `HELLO` to find out whether it recovers. If it does, `limit`
    /// learns the server's delay: the time that the failed request has `waited`, plus the time that `HELLO` takes.
    pub(crate) fn distrust(&self, limit: &RequestLimit, waited: Duration) {
        let mut probe = self.probe.lock().unwrap_or_else(PoisonError::into_inner);
        if self.health.send_replace(Health::Silent) == Health::Silent {
            return;
        }
        tracing::warn!(
            name: NO_DANGER,
            server = &*self.server,
            "the connection to Redis does not answer; replacing it"
        );
        let mut connection = self.authenticated.connection.clone();
        let health = self.health.clone();
        let limit = limit.clone();
        let since = Instant::now();
        *probe = JoinSet::new();
        probe.spawn(async move {
            let answer = role::request(role::RESP3).query_async(&mut connection).await;
            if role::expect_master(answer.map_err(Failure::from)).is_ok() {
                limit.note_delay(waited.saturating_add(since.elapsed()));
                health.send_replace(Health::Recovered);
            }
        });
    }

    /// Lets requests use the connection again if it has recovered.
    pub(crate) fn trust_if_recovered(&self) {
        self.health.send_if_modified(|health| {
            let has_recovered = *health == Health::Recovered;
            if has_recovered {
                *health = Health::Trusted(Moment::now());
            }
            has_recovered
        });
    }

    /// Waits until the connection is no longer silent.
    pub(crate) async fn until_answering(&self) {
        let mut health = self.health.subscribe();
        health.wait_for(|health| *health != Health::Silent).await.expect("this socket has a sender");
    }

    pub(crate) async fn until_trusted(&self) {
        let mut health = self.health.subscribe();
        health.wait_for(|health| matches!(health, Health::Trusted(_))).await.expect("this socket has a sender");
    }

    pub(crate) fn idle(&self) -> MutexGuard<'_, Vec<AuthenticatedSocket>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl AsRef<Arc<Liveness>> for SharedSocket {
    fn as_ref(&self) -> &Arc<Liveness> {
        &self.liveness
    }
}
