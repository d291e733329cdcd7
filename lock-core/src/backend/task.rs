use std::sync::{Mutex, MutexGuard, PoisonError};

use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::task::AbortHandle;

use crate::takeable::{Takeable, Taker};

/// A task that can be moved away from a blocked worker thread.
///
/// When one task wakes another, tokio reserves the woken task for the same worker, in its [LIFO
/// slot](tokio::runtime#multi-threaded-runtime-behavior-at-the-time-of-writing). If the first task then blocks its
/// thread, the second one is stuck, even while all other workers are idle. A connection whose task is stuck looks
/// silent, and most backends replace it. Use this type for a connection that cannot be replaced, such as a session.
///
/// Dropping this handle does not end the task.
#[derive(Debug)]
pub struct MovableTask {
    pub(crate) runtime: Handle,
    current: Mutex<Spawned>,
}

impl MovableTask {
    /// Spawns `future` on `runtime`.
    pub fn spawn(runtime: &Handle, future: impl Future<Output = ()> + Send + 'static) -> Self {
        Self { current: Mutex::new(Spawned::on(runtime, Box::pin(future))), runtime: runtime.clone() }
    }

    /// Continues the future in a new task on the caller's worker. Call it when the task seems late: if it was not
    /// stuck, it is only polled once more. Does nothing outside the task's runtime, or while the task is being polled.
    pub fn move_here(&self) {
        if !Handle::try_current().is_ok_and(|callers| callers.id() == self.runtime.id()) {
            return;
        }
        let mut current = self.current();
        if let Some(future) = current.future.try_take() {
            current.task.abort();
            *current = Spawned::on(&self.runtime, future);
        }
    }

    /// Returns whether the future or its runtime has ended.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.current().task.is_finished()
    }

    fn current(&self) -> MutexGuard<'_, Spawned> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Debug)]
struct Spawned {
    future: Taker<()>,
    task: AbortHandle,
}

impl Spawned {
    fn on(runtime: &Handle, future: BoxFuture<'static, ()>) -> Self {
        let (takeable, future) = Takeable::new(future);
        Self { future, task: runtime.spawn(takeable).abort_handle() }
    }
}
