use std::thread::{self, ThreadId};

use tokio::task;

/// The task or thread that holds a lock, waits for one, or calls a shutdown. Used to detect a wait for oneself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Worker {
    Task(task::Id),
    Thread(ThreadId),
}

tokio::task_local! {
    /// The caller of a blocking method, for which the current task runs.
    static CALLER: Worker;
}

thread_local! {
    /// Cheaper than `thread::current`.
    static THREAD: ThreadId = thread::current().id();
}

impl Worker {
    pub(crate) fn current() -> Self {
        let caller = CALLER.try_with(|caller| *caller).ok();
        caller.or_else(|| task::try_id().map(Self::Task)).unwrap_or_else(|| Self::Thread(THREAD.with(|id| *id)))
    }

    /// Lets `call` count as this worker, whichever task runs it.
    #[cfg(feature = "blocking")]
    pub(crate) fn scope<F: Future>(self, call: F) -> impl Future<Output = F::Output> {
        CALLER.scope(self, call)
    }
}
