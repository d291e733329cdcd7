//! Marks the requests of a waiter, which leave one connection of a pool free for renewals and releases.

use tokio::sync::OwnedSemaphorePermit;

tokio::task_local! {
    static CURRENT: WaiterPermit;
}

/// The right of a waiter to try once. Without a pool it is empty.
#[derive(Default)]
#[cfg_attr(not(feature = "deadpool"), allow(dead_code, reason = "there is no pool"))]
pub(crate) struct WaiterPermit {
    pub(super) _places: Option<OwnedSemaphorePermit>,
    /// An attempt that shares no pipeline has its turn already.
    pub(super) turn: Option<OwnedSemaphorePermit>,
}

impl WaiterPermit {
    /// Runs the attempt, and keeps the permit until then.
    pub(crate) fn run<F: Future>(self, attempt: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, attempt)
    }

    /// Whether the caller is the attempt of a waiter, and still needs one of the waiters' turns.
    #[cfg(feature = "deadpool")]
    pub(super) fn needs_turn() -> bool {
        CURRENT.try_with(|permit| permit.turn.is_none()).unwrap_or(false)
    }
}
