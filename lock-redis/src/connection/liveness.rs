use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Whether a connection has ended, and how many replies have arrived on it.
#[derive(Debug, Default)]
pub(crate) struct Liveness {
    ended: AtomicBool,
    answers: AtomicU64,
}

impl Liveness {
    /// Marks the connection as ended. Returns false if it had ended before.
    pub(crate) fn end(&self) -> bool {
        !self.ended.swap(true, Ordering::AcqRel)
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.ended.load(Ordering::Acquire)
    }

    /// Counts a reply of the server.
    pub(crate) fn answered(&self) {
        self.answers.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn answers(&self) -> u64 {
        self.answers.load(Ordering::Relaxed)
    }
}
