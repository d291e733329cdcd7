//! Threads that drive a runtime of their own, so that no code of the program can block them.

use std::sync::{OnceLock, mpsc};
use std::{io, iter, thread};

use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

use crate::process::Process;
use crate::{Effect, Error, ErrorKind};

/// A thread that ends when this is dropped.
pub(crate) struct RuntimeThread {
    pub(crate) runtime: Handle,
    _stop: oneshot::Sender<()>,
}

impl RuntimeThread {
    pub(crate) fn start(name: &str) -> io::Result<Self> {
        let (stop, stopped) = oneshot::channel();
        let (sender, started) = mpsc::sync_channel(1);
        // The runtime is built on its own thread, because dropping a runtime inside another runtime panics.
        thread::Builder::new().name(name.to_owned()).spawn(move || {
            match Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => {
                    drop(sender.send(Ok(runtime.handle().clone())));
                    let _sender_dropped = runtime.block_on(stopped);
                }
                Err(error) => drop(sender.send(Err(error))),
            }
        })?;
        Ok(Self { runtime: started.recv().map_err(io::Error::other)??, _stop: stop })
    }
}

/// Returns the runtime of the thread that all `Locks` of this process share. It starts on first use, and never ends.
pub(crate) fn shared() -> io::Result<&'static Handle> {
    /// A list with one entry for each process. A child of `fork` lacks its parent's thread, so it appends its own
    /// entry. The list has no mutex, because the child could inherit the mutex while it is locked.
    struct Entry {
        process: Process,
        thread: RuntimeThread,
        child: OnceLock<Box<Self>>,
    }
    static FIRST: OnceLock<Box<Entry>> = OnceLock::new();

    // Only the last entry can be ours. An earlier one belongs to an ancestor, even if this process has its id again.
    let free_slot = match iter::successors(FIRST.get(), |entry| entry.child.get()).last() {
        None => &FIRST,
        Some(ancestor) if ancestor.process.is_inherited() => &ancestor.child,
        Some(ours) => return Ok(&ours.thread.runtime),
    };
    let thread = RuntimeThread::start("hasp-supervisor")?;
    let entry = Box::new(Entry { process: Process::current(), thread, child: OnceLock::new() });
    // If another thread of this process has filled the slot meanwhile, its entry stays, and the new thread ends.
    Ok(&free_slot.get_or_init(|| entry).thread.runtime)
}

/// Returns the error for a thread that the operating system has refused.
pub(crate) fn refused(operation: &'static str, error: io::Error) -> Error {
    let message = format!("cannot start a thread for the locks: {error}; check the limits of threads and files");
    Error::new(ErrorKind::Unavailable, Effect::None, "lock-core", operation, message).with_source(error)
}
