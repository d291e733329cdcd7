use std::thread::{self, ThreadId};

use tokio::task;

/// What runs the body of `run`, or calls a shutdown. If it does both, the body cannot stop while the shutdown waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Worker {
    Task(task::Id),
    Thread(ThreadId),
}

impl Worker {
    pub(crate) fn current() -> Self {
        task::try_id().map_or_else(|| Self::Thread(thread::current().id()), Self::Task)
    }
}
