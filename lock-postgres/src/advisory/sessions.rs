//! The sessions of `Advisory`: opens them, runs their statements, and keeps those that hold no lock.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use lock_core::backend::timeout;
use lock_core::{LockKey, Moment, Result};
use sqlx::postgres::{PgConnection, PgRow};
use sqlx::{Executor as _, Row as _};
use tokio::runtime::{Handle, Id};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::{NAME, REQUEST_LIMIT};
use crate::LeaseOptions;
use crate::error::{Failure, explain, explain_connect};
use crate::wire::login::{Limits, Server, log_in};
use crate::wire::value::literal;

/// For how long after its start a session may take another lock. So a burst of locks occupies the server's connections
/// only briefly, no firewall has forgotten an idle one, and clients follow an address that moves to another server.
const REUSE_FOR: Duration = Duration::from_secs(10);

/// How often idle sessions that are too old are closed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// A connection. Dropping it ends its session on the server.
pub(crate) struct Session {
    connection: PgConnection,
    /// This runtime drives its socket, and may stand still while another one runs.
    runtime: Id,
    reuse_until: Moment,
}

impl Session {
    /// Runs a statement that answers yes or no for the lock.
    pub(crate) async fn ask(&mut self, sql: &str, key: &LockKey) -> Result<bool, Failure> {
        Ok(self.run(sql, key.as_str()).await?.first().ok_or(sqlx::Error::RowNotFound)?.try_get(0)?)
    }

    async fn run(&mut self, sql: &str, argument: &str) -> Result<Vec<PgRow>, Failure> {
        // The statements are so simple that it is not worth a further request to prepare them.
        let sql = sql.replace("$1", &literal(argument));
        // Unlike `fetch_one`, this reads the whole reply, which may end with an error.
        let rows = timeout(REQUEST_LIMIT, self.connection.fetch_all(sql.as_str())).await;
        rows.map_err(|_elapsed| Failure::Limit(REQUEST_LIMIT))?.map_err(Failure::Request)
    }
}

/// A server, and the sessions that wait for their next lock.
pub(crate) struct Sessions {
    pub(crate) server: Server,
    idle: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    sessions: Vec<Session>,
    sweeper: Option<JoinHandle<()>>,
}

impl Sessions {
    /// Opens the first session.
    pub(crate) async fn connect(server: Server) -> Result<Self> {
        let sessions = Self { server, idle: Arc::default() };
        let opened = sessions.open().await;
        sessions.put(opened.map_err(|failure| explain_connect(failure, NAME, &sessions.server.options()))?);
        Ok(sessions)
    }

    pub(crate) async fn open(&self) -> Result<Session, Failure> {
        let limits = Limits { request: REQUEST_LIMIT, connect: LeaseOptions::CONNECT_LIMIT };
        let connection = log_in(self.server.options().application_name("hasp"), limits).await?;
        Ok(Session {
            connection,
            runtime: Handle::current().id(),
            reuse_until: Moment::now().saturating_add(REUSE_FOR),
        })
    }

    /// Runs SQL with one argument over a new connection.
    pub(crate) async fn read(&self, sql: &str, argument: &str, operation: &'static str) -> Result<Vec<PgRow>> {
        let rows = async { self.open().await?.run(sql, argument).await };
        rows.await.map_err(|failure| explain(failure, NAME, operation))
    }

    /// The idle session of this runtime that was used last.
    pub(crate) fn take(&self) -> Option<Session> {
        let (runtime, mut state) = (Handle::current().id(), without_old_ones(&self.idle));
        let at = state.sessions.iter().rposition(|session| session.runtime == runtime)?;
        Some(state.sessions.remove(at))
    }

    /// Keeps a session that certainly holds no lock. The server would grant a lock again to the session that has it.
    pub(crate) fn put(&self, session: Session) {
        let mut state = without_old_ones(&self.idle);
        state.sessions.push(session);
        if state.sweeper.as_ref().is_none_or(JoinHandle::is_finished) {
            state.sweeper = Some(tokio::spawn(sweep(Arc::downgrade(&self.idle))));
        }
    }

    /// Closes all idle sessions.
    pub(crate) fn clear(&self) {
        without_old_ones(&self.idle).sessions.clear();
    }
}

/// Closes old sessions, until none is idle.
async fn sweep(state: Weak<Mutex<State>>) {
    loop {
        sleep(SWEEP_INTERVAL).await;
        let Some(state) = state.upgrade() else { return };
        let mut state = without_old_ones(&state);
        if state.sessions.is_empty() {
            state.sweeper = None;
            return;
        }
    }
}

fn without_old_ones(state: &Mutex<State>) -> MutexGuard<'_, State> {
    let (now, mut state) = (Moment::now(), state.lock().unwrap_or_else(PoisonError::into_inner));
    state.sessions.retain(|session| session.reuse_until > now);
    state
}
