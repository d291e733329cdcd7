//! A task that callers start again if its runtime has ended, or is no longer driven.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::{BoxFuture, join};
use lock_core::Moment;
use tokio::runtime::{Handle, Id};
use tokio::task::AbortHandle;
use tokio::time::sleep;

/// How often the task shows that it runs. It counts as stalled after twice this time.
const HEARTBEAT: Duration = Duration::from_millis(500);

/// Lets a task stay where it runs. If it must be started again, it runs on the caller's runtime.
pub(crate) const ANY_RUNTIME: Option<&Handle> = None;

/// The task ends when this is dropped.
#[derive(Default)]
pub(crate) struct Background(Mutex<Option<Running>>);

struct Running {
    task: AbortHandle,
    runtime: Id,
    seen_at: Arc<Mutex<Moment>>,
}

impl Background {
    /// Makes sure that `work` runs: on `wanted` if that is given, and otherwise on any runtime.
    pub(crate) fn ensure(&self, wanted: Option<&Handle>, work: impl FnOnce() -> BoxFuture<'static, ()>) {
        let runtime = wanted.cloned().unwrap_or_else(Handle::current);
        let mut running = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let may_stay =
            |running: &Running| running.runtime == runtime.id() || (wanted.is_none() && !running.is_stalled());
        if running.as_ref().is_some_and(|running| !running.task.is_finished() && may_stay(running)) {
            return;
        }
        let seen_at = Arc::new(Mutex::new(Moment::now()));
        let task = runtime.spawn(join(work(), beat(Arc::clone(&seen_at)))).abort_handle();
        *running = Some(Running { task, runtime: runtime.id(), seen_at });
        share_woken_task();
    }
}

/// Lets any worker run the task that the caller has just woken or spawned. Tokio reserves the last such task for the
/// caller's worker, which the holder of a lock may block next.
pub(crate) fn share_woken_task() {
    drop(tokio::spawn(async {}));
}

impl Running {
    fn is_stalled(&self) -> bool {
        Moment::now() > self.seen_at.lock().unwrap_or_else(PoisonError::into_inner).saturating_add(HEARTBEAT * 2)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn beat(seen_at: Arc<Mutex<Moment>>) {
    loop {
        sleep(HEARTBEAT).await;
        *seen_at.lock().unwrap_or_else(PoisonError::into_inner) = Moment::now();
    }
}

#[cfg(test)]
mod tests {
    use lock_testkit::support::block_until;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_task_starts_although_its_caller_blocks() {
        let caller = tokio::spawn(async {
            let (background, (start, started)) = (Background::default(), oneshot::channel());
            background.ensure(None, || Box::pin(async { start.send(()).unwrap() }));
            block_until("the task starts", || !started.is_empty());
        });
        caller.await.unwrap();
    }
}
