//! The connections to the API server, each for one request at a time.
//!
//! Unlike the pool of hyper, this one finishes a handshake whose request has given up, and can close its idle
//! connections without losing the others.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use hyper::client::conn::http1::SendRequest;
use lock_core::Moment;
use lock_core::backend::timeout;
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::dialer::Dialer;
use crate::problem::Problem;

/// A little less than the time after which the API server closes an idle connection.
const LONGEST_IDLE: Duration = Duration::from_secs(80);

/// How many handshakes can outlast their requests.
const MAX_HANDSHAKES: usize = 32;

pub(super) struct Pool {
    server: String,
    connect_timeout: Duration,
    state: Mutex<State>,
    has_idle: Notify,
}

#[derive(Default)]
struct State {
    /// The last one is used next.
    idle: VecDeque<Connection>,
    handshakes: JoinSet<()>,
    last_handshake: Duration,
}

pub(super) struct Connection {
    pub(super) sender: SendRequest<String>,
    certificate: Option<Arc<[u8]>>,
    opened_at: Moment,
    /// `None` if the connection has never been in the pool.
    pub(super) idle_since: Option<Moment>,
}

impl Pool {
    pub(super) fn new(server: String, connect_timeout: Duration) -> Arc<Self> {
        Arc::new(Self { server, connect_timeout, state: Mutex::default(), has_idle: Notify::new() })
    }

    /// How long it took to open the last connection, rounded down to a second.
    pub(super) fn last_handshake(&self) -> Duration {
        Duration::from_secs(self.state().last_handshake.as_secs())
    }

    /// Opens a connection within the connect timeout. A load balancer may choose a dead server, so another handshake
    /// begins after each `pause`.
    pub(super) async fn open_first(self: &Arc<Self>, dialer: &Dialer, pause: Duration) -> Result<(), Problem> {
        let further = async {
            sleep(pause).await;
            loop {
                match timeout(pause, self.take(dialer)).await {
                    Ok(Ok(connection)) => return connection,
                    Ok(Err(_)) => sleep(pause).await,
                    Err(_still_running) => {}
                }
            }
        };
        self.put(tokio::select! {
            first = self.take(dialer) => first?,
            further = further => further,
        });
        Ok(())
    }

    /// Returns an idle connection or a new one, whichever is there first.
    pub(super) async fn take(self: &Arc<Self>, dialer: &Dialer) -> Result<Connection, Problem> {
        let mut opened = pin!(self.open(dialer.clone()));
        loop {
            let has_idle = self.has_idle.notified();
            while let Some(mut idle) = self.take_idle(dialer) {
                if idle.sender.ready().await.is_ok() {
                    return Ok(idle);
                }
            }
            tokio::select! {
                biased;
                opened = &mut opened => return opened,
                () = has_idle => {}
            }
        }
    }

    pub(super) fn put(&self, connection: Connection) {
        self.state().idle.push_back(Connection { idle_since: Some(Moment::now()), ..connection });
        self.has_idle.notify_waiters();
    }

    /// Adds a connection that was too late for its request. It is used last, because the others may lead to a quicker
    /// server.
    pub(super) fn put_late(&self, connection: Connection) {
        self.state().idle.push_front(Connection { idle_since: Some(Moment::now()), ..connection });
        self.has_idle.notify_waiters();
    }

    /// Closes the idle connections that are older than a failed request, because they are probably dead as well.
    pub(super) fn close_older(&self, than: Moment) {
        self.state().idle.retain(|idle| idle.opened_at > than);
    }

    fn take_idle(&self, dialer: &Dialer) -> Option<Connection> {
        let idle = &mut self.state().idle;
        let now = Moment::now();
        let is_recent = |since| now.saturating_duration_since(since) < LONGEST_IDLE;
        idle.retain(|idle| idle.idle_since.is_some_and(is_recent) && idle.certificate == dialer.certificate);
        idle.pop_back()
    }

    /// Opens a connection. If the caller has given up, the connection goes into the pool.
    async fn open(self: &Arc<Self>, dialer: Dialer) -> Result<Connection, Problem> {
        let pool = Arc::downgrade(self);
        let server = self.server.clone();
        let max_wait = self.connect_timeout;
        let (caller, opened) = oneshot::channel();
        let handshake = Box::pin(async move {
            let began = Moment::now();
            let sender = match timeout(max_wait, dialer.dial(max_wait)).await {
                Ok(sender) => sender.map_err(|error| Problem::of_handshake(error, &server)),
                Err(_) => Err(Problem::no_connection(&server, max_wait)),
            };
            let Some(pool) = pool.upgrade() else { return };
            let opened_at = Moment::now();
            let connection = sender.map(|sender| {
                pool.state().last_handshake = opened_at.saturating_duration_since(began);
                Connection { sender, certificate: dialer.certificate, opened_at, idle_since: None }
            });
            if let Err(unwanted) = caller.send(connection)
                && let Ok(connection) = unwanted
            {
                pool.put_late(connection);
            }
        });
        if let Err(handshake) = self.spawn(handshake) {
            handshake.await;
        }
        let message = "the Tokio runtime shut down while connecting to the server; try again on a running runtime";
        opened.await.unwrap_or_else(|_| Err(Problem::unavailable(message)))
    }

    /// Runs the handshake in a task. If too many are running, returns it for the caller to run.
    fn spawn<F: Future<Output = ()> + Send + 'static>(&self, handshake: F) -> Result<(), F> {
        let running = &mut self.state().handshakes;
        while running.try_join_next().is_some() {}
        if running.len() >= MAX_HANDSHAKES {
            return Err(handshake);
        }
        running.spawn(handshake);
        Ok(())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
