//! Checks whether a connection with watches still answers. One request serves all waiters of an endpoint.

use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use lock_core::Moment;
use lock_core::backend::wait::{PROOF_INTERVAL, Signal};
use tokio::task::JoinHandle;

use super::connection::Connection;
use crate::error::explain;

/// Probes one connection regularly while waiters depend on its watches.
#[derive(Debug, Default)]
pub(crate) struct Heartbeat {
    signal: Arc<Signal>,
    task: Mutex<Option<JoinHandle<()>>>,
}

impl Heartbeat {
    /// Returns the signal that shows a waiter that the connection is alive. A task sends probes while any waiter holds
    /// the signal.
    ///
    /// Call this again for each watch, because the task ends with the runtime on which it was started. If the
    /// connection does not answer, the task replaces it.
    pub(crate) fn subscribe(&self, connection: &Arc<Connection>, limit: Duration) -> Arc<Signal> {
        let mut task = self.task.lock().unwrap_or_else(PoisonError::into_inner);
        if task.as_ref().is_none_or(JoinHandle::is_finished) {
            let signal = Arc::downgrade(&self.signal);
            *task = Some(tokio::spawn(probe_regularly(signal, Arc::clone(connection), limit)));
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

/// Probes the connection at regular intervals while there are waiters. The probe goes through the leader. So it fails
/// at a member that has lost its leader, whose watches receive no events either.
async fn probe_regularly(signal: Weak<Signal>, connection: Arc<Connection>, limit: Duration) {
    while !connection.is_replaced() {
        tokio::time::sleep(PROOF_INTERVAL).await;
        let Some(signal) = signal.upgrade() else { return };
        // One reference is the heartbeat's own, and one is this task's.
        if Arc::strong_count(&signal) <= 2 {
            continue;
        }
        let sent_at = Moment::now();
        let growing_timeout = &connection.cluster().request_timeout;
        match growing_timeout.timeout(limit, connection.probe()).await {
            Ok(Ok(())) => signal.prove(sent_at, growing_timeout.grown().unwrap_or(limit)),
            // Waiters need no notification, because the signal's last proof expires by itself.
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
