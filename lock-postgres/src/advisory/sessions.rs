//! The sessions of `Advisory` that hold no lock.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use lock_core::Moment;
use sqlx::postgres::PgConnection;
use tokio::runtime::{Handle, Id};
use tokio::task::JoinHandle;
use tokio::time::sleep;

/// For how long after its start a session may take another lock. So a burst of locks occupies the server's connections
/// only briefly, no firewall has forgotten an idle one, and clients follow an address that moves to another server.
const REUSE_FOR: Duration = Duration::from_secs(10);

/// How often idle sessions that are too old are closed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// A connection. Dropping it ends its session on the server.
pub(crate) struct Session {
    pub(crate) connection: PgConnection,
    /// This runtime drives its socket, and may stand still while another one runs.
    runtime: Id,
    reuse_until: Moment,
}

impl Session {
    /// The session of a connection that this task has just opened.
    pub(crate) fn new(connection: PgConnection) -> Self {
        Self { connection, runtime: Handle::current().id(), reuse_until: Moment::now().saturating_add(REUSE_FOR) }
    }
}

/// Sessions that wait for their next lock.
#[derive(Default)]
pub(crate) struct IdleSessions(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    sessions: Vec<Session>,
    sweeper: Option<JoinHandle<()>>,
}

impl IdleSessions {
    /// The session of this runtime that was used last.
    pub(crate) fn take(&self) -> Option<Session> {
        let (runtime, mut state) = (Handle::current().id(), without_old_ones(&self.0));
        let at = state.sessions.iter().rposition(|session| session.runtime == runtime)?;
        Some(state.sessions.remove(at))
    }

    /// Keeps a session that certainly holds no lock. The server would grant a lock again to the session that has it.
    pub(crate) fn put(&self, session: Session) {
        let mut state = without_old_ones(&self.0);
        state.sessions.push(session);
        if state.sweeper.as_ref().is_none_or(JoinHandle::is_finished) {
            state.sweeper = Some(tokio::spawn(sweep(Arc::downgrade(&self.0))));
        }
    }

    /// Closes all of them.
    pub(crate) fn clear(&self) {
        without_old_ones(&self.0).sessions.clear();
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
