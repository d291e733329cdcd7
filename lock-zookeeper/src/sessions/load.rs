//! Limits the nodes and watches of one session. The limits count bytes of paths, because two messages contain all paths
//! at once:
//!
//! - The end of a session is one transaction that lists the paths of all its nodes (`closeSession`, since `ZooKeeper`
//!   3.6). A server does not start if its log has such a transaction that is longer than `jute.maxbuffer` plus
//!   `jute.maxbuffer.extrasize`, 1 MiB each unless set.
//! - On a new connection, the client library sets all watches of the session again. Above 128 KiB it sends several
//!   messages with the same request id, and treats the second answer as an error. Then the session never has a working
//!   connection again (`SET_WATCHES_MAX_BYTES` in zookeeper-client 0.11.2).

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The limit for the nodes of one session: a quarter of the longest transaction that a server reads by default.
pub(crate) const NODE_BYTES: u32 = 512 * 1024;

/// The limit for the nodes that the waiters of one session watch. The rest of the 128 KiB is a reserve for foreign
/// nodes with longer names than ours.
pub(crate) const WAIT_BYTES: u32 = 80 * 1024;

/// A limited number of bytes for paths.
#[derive(Debug)]
pub(crate) struct PathBudget {
    available: Arc<Semaphore>,
    size: u32,
}

impl PathBudget {
    pub(crate) fn new(size: u32) -> Self {
        Self { available: Arc::new(Semaphore::new(size as usize)), size }
    }

    /// Reserves bytes for a path until the permit is dropped; none if there are not enough left. A path that is longer
    /// than the whole budget reserves all of it.
    pub(crate) fn reserve(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let bytes = u32::try_from(bytes).map_or(self.size, |bytes| bytes.min(self.size));
        Arc::clone(&self.available).try_acquire_many_owned(bytes).ok()
    }
}
