//! Checks whether a connection with watches still answers. One request serves all waiters of an endpoint.

use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use lock_core::Moment;
use lock_core::backend::wait::{PROOF_INTERVAL, Signal};
use tokio::task::JoinHandle;

use super::connection::Connection;
use crate::error::explain;

/// The proof that one connection is alive.
#[derive(Debug, Default)]
pub(crate) struct Heartbeat {
    signal: Arc<Signal>,
    task: Mutex<Option<JoinHandle<()>>>,
}

impl Heartbeat {
    /// Returns the signal that proves the connection, for one waiter. While a waiter holds it, a task renews the proof.
    ///
    /// Call this again for each watch, because the task ends with the runtime on which it was started. If the
    /// connection does not answer, the task replaces it.
    pub(crate) fn subscribe(&self, connection: &Arc<Connection>, limit: Duration) -> Arc<Signal> {
        let mut task = self.task.lock().unwrap_or_else(PoisonError::into_inner);
        if task.as_ref().is_none_or(JoinHandle::is_finished) {
            let signal = Arc::downgrade(&self.signal);
            *task = Some(tokio::spawn(prove_regularly(signal, Arc::clone(connection), limit)));
        }
        Arc::clone(&self.signal)
    }
}

impl Drop for Heartbeat {
    fn drop(&mut self) {
        if let Some(task) = self.task.get_mut().unwrap_or_else(PoisonError::into_inner) {
            task.abort();
        }
    }
}

/// Probes the connection at regular intervals while there are waiters. The probe goes through the leader. So a member
/// that has lost its leader, and sends no events to its watches, cannot prove anything.
async fn prove_regularly(signal: Weak<Signal>, connection: Arc<Connection>, limit: Duration) {
    while !connection.is_replaced() {
        tokio::time::sleep(PROOF_INTERVAL).await;
        let Some(signal) = signal.upgrade() else { return };
        // One reference is the heartbeat's own, and one is this task's.
        if Arc::strong_count(&signal) <= 2 {
            continue;
        }
        let sent_at = Moment::now();
        let growing = &connection.cluster().limit;
        match growing.timeout(limit, connection.probe()).await {
            Ok(Ok(())) => signal.prove(sent_at, growing.grown().unwrap_or(limit)),
            // The last proof expires when this answer is overdue.
            Ok(Err(failure)) => {
                let error = explain(failure, "watch");
                tracing::debug!(%error, "a connection with watches does not answer");
            }
            Err(limit) => {
                tracing::debug!(?limit, "a connection with watches does not answer");
                connection.mark_silent();
            }
        }
    }
}
