use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::mpsc;
use std::time::Duration;
use std::{fmt, thread};

use futures_util::FutureExt;
use tokio::runtime::Handle;

use crate::backend::Backend;
use crate::driver::Worker;
use crate::process::Process;
use crate::runtime_thread::{self, RuntimeThread};
use crate::{Options, Result};

/// How long dropping the last handle waits for the store.
const DROP_TIMEOUT: Duration = Duration::from_secs(1);

/// The thread with the runtime. It ends when this is dropped.
pub(super) struct Background {
    /// `None` only during the drop.
    locks: Option<crate::Locks>,
    runtime: Handle,
    /// The process that has the thread.
    pub(super) process: Process,
    thread: Option<RuntimeThread>,
}

impl Background {
    /// Starts the thread, and runs the constructor of a backend on its runtime.
    pub(super) fn connect<B: Backend>(
        backend: impl Future<Output = Result<B>> + Send,
        options: Options,
    ) -> Result<Self> {
        let refused = |error| runtime_thread::refused("connect", error);
        let background = RuntimeThread::start("hasp-locks").map_err(refused)?;
        let runtime = background.runtime.clone();
        // A scoped thread lets the constructor borrow, and may call `block_on` even if the caller is inside another
        // runtime.
        let backend = thread::scope(|scope| {
            let connecting = thread::Builder::new().spawn_scoped(scope, || runtime.block_on(backend));
            connecting.map_err(refused)?.join().unwrap_or_else(|panic| resume_unwind(panic))
        })?;
        let options = Options { keeper_on: Some(runtime.clone()), keeper_thread: false, ..options };
        let locks = Some(crate::Locks::with_options(backend, options));
        Ok(Self { locks, runtime, process: Process::current(), thread: Some(background) })
    }

    pub(super) fn locks(&self) -> &crate::Locks {
        self.locks.as_ref().expect("only the drop takes the locks")
    }

    /// Runs `call` on the thread, and blocks until it has ended. It uses a channel of `std`, because blocking on one of
    /// tokio's channels would panic inside a runtime.
    pub(super) fn wait<T: Send + 'static>(&self, call: impl Future<Output = Result<T>> + Send + 'static) -> Result<T> {
        self.process.check()?;
        let (sender, receiver) = mpsc::sync_channel(1);
        let call = Worker::current().scope(call);
        self.runtime.spawn(async move {
            let answer = AssertUnwindSafe(call).catch_unwind().await;
            sender.send(answer).is_ok()
        });
        receiver.recv().expect("the runtime lives as long as `self`").unwrap_or_else(|panic| resume_unwind(panic))
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        if self.process.is_inherited() {
            // In a child of `fork`, dropping these fields would close connections that the parent still uses.
            return std::mem::forget((self.locks.take(), self.thread.take()));
        }
        // The future owns the locks, so the backend is dropped on its own runtime. Panics are caught, because a panic
        // during unwinding would abort the process.
        let Some(locks) = self.locks.take() else { return };
        let shutdown = AssertUnwindSafe(async move { locks.shutdown_within(DROP_TIMEOUT).await }).catch_unwind();
        if let Err(error) = self.wait(shutdown.map(|ended| ended.unwrap_or(Ok(())))) {
            tracing::warn!(kind = ?error.kind(), "not all locks were released at the end; they expire in the store");
        }
    }
}

impl fmt::Debug for Background {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.locks().fmt(f)
    }
}
