//! Signals to all processes of a server: the main process, and those that it starts. They all work in the data
//! directory.

use std::path::Path;
use std::time::Duration;
use std::{fs, io, thread};

use lock_core::Moment;

use crate::Process;
use crate::server::process::is_stopped;
use crate::support::TEST_LIMIT;
use crate::system::{Signal, send};

/// Stops all processes with SIGSTOP, and returns when they are stopped.
pub(super) fn stop(main: &Process, data: &Path) -> io::Result<()> {
    // It comes first, because a stopped main process starts no others.
    main.stop()?;
    signal_until(Signal::SIGSTOP, main, data, |others| {
        others.iter().all(|process| is_stopped(*process).unwrap_or(true))
    })
}

/// Continues all processes.
pub(super) fn cont(main: &Process, data: &Path) -> io::Result<()> {
    signal_until(Signal::SIGCONT, main, data, |_| true)?;
    main.cont()
}

/// Kills all processes with SIGKILL, and returns when they have ended. They may have ended before.
pub(super) fn kill(main: &Process, data: &Path) -> io::Result<()> {
    if main.is_running()? {
        // Otherwise it would react to the death of the others.
        main.stop()?;
    }
    signal_until(Signal::SIGKILL, main, data, <[u32]>::is_empty)?;
    main.kill()
}

/// Sends a signal to all processes except the main one, until a condition on them is true.
fn signal_until(signal: Signal, main: &Process, data: &Path, is_done: impl Fn(&[u32]) -> bool) -> io::Result<()> {
    let deadline = Moment::now().saturating_add(TEST_LIMIT);
    loop {
        let others = others(main, data)?;
        for process in &others {
            send(*process, signal)?;
        }
        if is_done(&others) {
            return Ok(());
        }
        if deadline.remaining().is_zero() {
            let message =
                format!("{signal:?} had no effect on the server's processes {others:?} within {TEST_LIMIT:?}");
            return Err(io::Error::new(io::ErrorKind::TimedOut, message));
        }
        thread::sleep(Duration::from_millis(1));
    }
}

fn others(main: &Process, data: &Path) -> io::Result<Vec<u32>> {
    let data = fs::canonicalize(data)?;
    let mut others = Vec::new();
    for process in fs::read_dir("/proc")? {
        let process = process?;
        let Some(pid) = process.file_name().to_str().and_then(|name| name.parse::<u32>().ok()) else { continue };
        // The link of another user's process, or of one that has ended, cannot be read.
        if pid != main.pid() && fs::read_link(process.path().join("cwd")).is_ok_and(|directory| directory == data) {
            others.push(pid);
        }
    }
    Ok(others)
}
