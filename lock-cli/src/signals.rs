//! Signals: those that end a command, and how they appear in exit codes.

use std::fmt::Display;
use std::fs;

use nix::sys::signal::Signal;
use nix::unistd::Pid;
use tokio::signal::unix::{self, SignalKind};

use crate::failure::{Failure, UNAVAILABLE};

/// The signals with which a person, a terminal or a service manager asks a program to end.
pub(crate) const INTERRUPTING: [Signal; 4] = [Signal::SIGHUP, Signal::SIGINT, Signal::SIGQUIT, Signal::SIGTERM];

/// Receives INT, TERM and HUP. From now on they do not end the process.
#[derive(Debug)]
pub(crate) struct Signals {
    interrupt: unix::Signal,
    terminate: unix::Signal,
    hang_up: Option<unix::Signal>,
}

impl Signals {
    /// Needs a runtime. If HUP is ignored, as under `nohup`, it stays ignored.
    pub(crate) fn listen() -> Result<Self, Failure> {
        let listen = |kind| {
            unix::signal(kind).map_err(|error| Failure::new(UNAVAILABLE, format!("cannot receive signals: {error}")))
        };
        Ok(Self {
            // INT is handled even if it was ignored, as after `&` in a shell script. A Ctrl-C that ends the script must
            // release its lock.
            interrupt: listen(SignalKind::interrupt())?,
            terminate: listen(SignalKind::terminate())?,
            hang_up: if is_ignored(Signal::SIGHUP) { None } else { Some(listen(SignalKind::hangup())?) },
        })
    }

    /// Waits for the next signal.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: a signal that arrives later is not lost.
    pub(crate) async fn next(&mut self) -> Signal {
        let hang_up = async {
            match &mut self.hang_up {
                Some(hang_up) => hang_up.recv().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = self.interrupt.recv() => Signal::SIGINT,
            _ = self.terminate.recv() => Signal::SIGTERM,
            _ = hang_up => Signal::SIGHUP,
        }
    }
}

/// The exit code of a command that a signal has ended, as in a shell.
pub(crate) fn exit_code(signal: Signal) -> u8 {
    u8::try_from(128 + signal as i32).unwrap_or(u8::MAX)
}

/// Whether this process ignores the signal. It reads `/proc`, because `sigaction` would need unsafe code.
pub(crate) fn is_ignored(signal: Signal) -> bool {
    is_in_mask("self", "SigIgn:", signal)
}

pub(crate) fn is_ignored_by(process: Pid, signal: Signal) -> bool {
    is_in_mask(process, "SigIgn:", signal)
}

/// Whether the signal was sent to the process, which has not taken it yet.
pub(crate) fn is_pending_in(process: Pid, signal: Signal) -> bool {
    is_in_mask(process, "ShdPnd:", signal)
}

fn is_in_mask(process: impl Display, field: &str, signal: Signal) -> bool {
    let status = fs::read(format!("/proc/{process}/status")).unwrap_or_default();
    let status = String::from_utf8_lossy(&status);
    let mask = status.lines().find_map(|line| line.strip_prefix(field));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| mask >> (signal as i32 - 1) & 1 == 1)
}
