//! A process in the command's group that notices the signals which bypass the launcher, such as Ctrl-C while the
//! command has the terminal. A command that handles one may exit with 0, as if it had done its work.
//!
//! The kernel signals a whole group before any of its processes can end, and delivers signals with lower numbers first.
//! The supervisor dismisses the observer with SIGCHLD, which has a higher number than the interrupting signals. So the
//! observer has seen them by then, and its exit code names the last one.

use std::io;

use clap::Args;
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::{SigSet, Signal, kill, killpg};
use nix::unistd::{Pid, getpgrp, getppid};

use super::events::Exit;
use super::signals::{PROCEED, Signals};
use crate::signals::{INTERRUPTING, exit_code, is_ignored};

/// What the kernel sends when the supervisor has ended.
const SUPERVISOR_DIED: Signal = Signal::SIGURG;

/// Observe the signals to this process group.
#[derive(Debug, Args)]
pub(crate) struct ObserveOptions {
    supervisor: i32,
}

pub(super) fn run(options: &ObserveOptions) -> io::Result<u8> {
    let supervisor = Pid::from_raw(options.supervisor);
    let command = getpgrp();
    SigSet::all().thread_block()?;
    let observed = INTERRUPTING.into_iter().filter(|signal| !is_ignored(*signal));
    let signals = Signals::of(observed.chain([PROCEED, SUPERVISOR_DIED]))?;
    set_pdeathsig(SUPERVISOR_DIED)?;
    let mut code = 0;
    while getppid() == supervisor {
        let received = signals.next()?;
        match received.signal {
            PROCEED if received.sender == supervisor => return Ok(code),
            PROCEED | SUPERVISOR_DIED => {}
            // A script may end its own background processes with `kill 0`.
            _ if received.sender == command => {}
            signal => code = exit_code(signal),
        }
    }
    // No process renews the lock any more, and the kernel kills only the command itself.
    killpg(command, Signal::SIGKILL)?;
    Ok(code)
}

/// Asks the observer to end, even if it has stopped with its group.
pub(super) fn dismiss(observer: Pid) {
    for signal in [PROCEED, Signal::SIGCONT] {
        // If it has ended, the supervisor gets an event.
        let _ = kill(observer, signal);
    }
}

/// The signal that an observer with this exit has seen.
pub(super) fn seen(exit: Exit) -> Option<Signal> {
    INTERRUPTING.into_iter().find(|signal| exit == Exit::Code(exit_code(*signal)))
}
