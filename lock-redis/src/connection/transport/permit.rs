//! Marks the requests of a waiter, which leave one connection of a pool free for renewals and releases.

use tokio::sync::OwnedSemaphorePermit;

tokio::task_local! {
    static CURRENT: WaiterPermit;
}

/// The connection that one attempt of a waiter needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Needs {
    /// The attempt may share a pipeline with others.
    AnyConnection,
    DedicatedConnection,
}

/// Allows a waiter one attempt. Without a pool it is empty.
#[derive(Default)]
#[cfg_attr(not(feature = "deadpool"), allow(dead_code, reason = "there is no pool"))]
pub(crate) struct WaiterPermit {
    /// Reserves one place in the pipelines of the waiters, or all places of one pipeline.
    pub(super) _places: Option<OwnedSemaphorePermit>,
    /// Reserves one of the waiters' connections. It is `None` if the attempt shares a pipeline, which reserves one.
    pub(super) turn: Option<OwnedSemaphorePermit>,
}

impl WaiterPermit {
    /// Runs the attempt, and keeps the permit until it ends.
    pub(crate) fn run<F: Future>(self, attempt: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, attempt)
    }

    /// Whether the current request belongs to a waiter that has not reserved a connection yet.
    #[cfg(feature = "deadpool")]
    pub(super) fn needs_turn() -> bool {
        CURRENT.try_with(|permit| permit.turn.is_none()).unwrap_or(false)
    }
}
