use std::fmt;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Whether a connection has ended, and how many replies have arrived on it.
#[derive(Default)]
pub(crate) struct Liveness {
    ended: AtomicBool,
    answers: AtomicU64,
    on_end: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

impl Liveness {
    /// Marks the connection as ended. Returns false if it had ended before.
    pub(crate) fn end(&self) -> bool {
        let ends_now = !self.ended.swap(true, Ordering::AcqRel);
        if let Some(report) = self.on_end.get().filter(|_| ends_now) {
            report();
        }
        ends_now
    }

    /// Calls `report` when the connection ends. Set it before the first request uses the connection.
    pub(crate) fn on_end(&self, report: impl Fn() + Send + Sync + 'static) {
        self.on_end.get_or_init(|| Box::new(report));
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

impl fmt::Debug for Liveness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Liveness").field("ended", &self.ended).field("answers", &self.answers).finish_non_exhaustive()
    }
}
