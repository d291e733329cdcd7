//! Keeps a session open for as long as one of its nodes is needed.

use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::sessions::SessionUse;

/// The use of a session by one node.
#[derive(Debug)]
pub(crate) struct NodeUse {
    /// None once the node is not needed any more.
    used: Mutex<Option<SessionUse>>,
}

impl NodeUse {
    pub(super) fn new(used: SessionUse) -> Self {
        Self { used: Mutex::new(Some(used)) }
    }

    pub(super) fn note_wait_over(&self) {
        if let Some(used) = &mut *self.used() {
            used.note_wait_over();
        }
    }

    /// Notes that the server has confirmed that the node is gone.
    pub(super) fn note_deleted(&self) {
        if let Some(used) = &mut *self.used() {
            used.note_node_absent();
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
