//! The runtime of the commands that talk to a store.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::Backend;
use tokio::runtime::{Builder, Runtime};

use crate::failure::{Failure, UNAVAILABLE};

/// A runtime on this thread. One thread is enough, because a command waits most of the time.
pub(crate) fn new() -> io::Result<Runtime> {
    // tokio opens six files, and panics if it cannot open the two for signals. Trying first gives an error instead.
    drop([io::pipe()?, io::pipe()?, io::pipe()?]);
    Builder::new_current_thread().enable_all().build()
}

/// Runs `body` on a [`new`] runtime.
pub(crate) fn block_on<T>(body: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let runtime = new()
        .map_err(|error| Failure::new(UNAVAILABLE, format!("cannot start: {error}; raise the limit of open files")))?;
    finish(runtime, body)
}

/// Runs `body`, and then ends the runtime. A login plug-in that hangs must not keep the program from ending.
pub(crate) fn finish<T>(runtime: Runtime, body: impl Future<Output = T>) -> T {
    let output = runtime.block_on(body);
    runtime.shutdown_timeout(Duration::from_secs(1));
    output
}

/// Ends the connection of a command that has taken no lock, so that its session does not stay in the store.
pub(crate) async fn close(backend: &Arc<dyn Backend>) {
    if let Err(error) = backend.close().await {
        tracing::debug!("{error}");
    }
}
