//! What a node needs of its session, and what it leaves there.

use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::sessions::{LastNode, Session, SessionUse};

/// The use of a session by one node.
#[derive(Debug)]
pub(crate) struct NodeUse {
    /// Keeps the session alive while the node is needed.
    used: Mutex<Option<SessionUse>>,
    /// What the session notes about the path when the node is gone.
    last: Mutex<Option<LastNode>>,
}

impl NodeUse {
    pub(super) fn new(used: SessionUse) -> Self {
        Self { used: Mutex::new(Some(used)), last: Mutex::default() }
    }

    /// Notes what the node has shown about its path.
    pub(super) fn note_found(&mut self, last: LastNode) {
        self.last = Mutex::new(Some(last));
    }

    pub(super) fn note_wait_over(&self) {
        if let Some(used) = &mut *self.used() {
            used.note_wait_over();
        }
    }

    /// Notes that the server has confirmed that the node is gone.
    pub(super) fn note_deleted(&self, session: &Session, parent: &str) {
        if let Some(used) = &mut *self.used() {
            used.note_node(false);
        }
        let last = self.last.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(last) = last {
            session.known_paths().put(parent, last);
        }
    }

    /// Ends the use, because the holder has stopped or has lost the lock.
    pub(crate) fn end(&self) {
        let used = self.used().take();
        drop(used);
    }

    fn used(&self) -> MutexGuard<'_, Option<SessionUse>> {
        self.used.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
