//! Starts the program of a server, and explains why it did not start.

use std::fs::{self, OpenOptions};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{io, thread};

use lock_core::Moment;

use super::process::Process;
use crate::support::next_pause;

/// Starts a server with its output in `log`, and waits until `check` succeeds. The error contains what the server has
/// logged since this start, and calls the server by the stem of `log`. If a port is in use, its kind is `AddrInUse`.
pub(super) fn start<T>(
    mut command: Command,
    log: &Path,
    start_timeout: Duration,
    mut check: impl FnMut() -> io::Result<T>,
) -> io::Result<Process> {
    let output = OpenOptions::new().create(true).append(true).open(log)?;
    let logged_before = output.metadata()?.len();
    command.stdin(Stdio::null()).stdout(Stdio::from(output.try_clone()?)).stderr(Stdio::from(output));
    let process = Process::spawn(command)?;
    let started = Moment::now();
    let deadline = started.saturating_add(start_timeout);
    loop {
        let Err(error) = check() else { return Ok(process) };
        let ended = !process.is_running()?;
        if ended || deadline.remaining().is_zero() {
            let name = log.file_stem().unwrap_or_default().display();
            let log = fs::read(log)?;
            let log = String::from_utf8_lossy(&log[usize::try_from(logged_before).unwrap_or(0)..]).into_owned();
            let kind = if log.contains("Address already in use") {
                io::ErrorKind::AddrInUse
            } else if ended {
                io::ErrorKind::Other
            } else {
                io::ErrorKind::TimedOut
            };
            let what = if ended { "ended at once".to_owned() } else { format!("does not answer: {error}") };
            return Err(io::Error::new(kind, format!("{name} {what}; its log:\n{log}")));
        }
        thread::sleep(next_pause(started));
    }
}
