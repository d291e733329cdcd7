//! The signals that `hasp run` passes on.
//!
//! They are blocked and read from a descriptor. A handler would not say who has sent a signal, and the launcher needs
//! to know that.

use std::io;

use nix::libc::SI_KERNEL;
use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::unistd::Pid;
use tokio::signal::unix::{SignalKind, signal};

use crate::runtime;
use crate::signals::is_ignored;

/// What people and service managers send to a program.
const PASSED_ON: [Signal; 10] = [
    Signal::SIGHUP,
    Signal::SIGINT,
    Signal::SIGQUIT,
    Signal::SIGTERM,
    Signal::SIGUSR1,
    Signal::SIGUSR2,
    Signal::SIGALRM,
    Signal::SIGTSTP,
    Signal::SIGCONT,
    Signal::SIGWINCH,
];

/// What the supervisor sends to a child that waits for it. It is blocked there from the start, and has no other use in
/// a process without children.
pub(super) const PROCEED: Signal = Signal::SIGCHLD;

/// Reads the signals of this process.
pub(super) struct Signals(SignalFd);

/// A signal that has arrived.
#[derive(Clone, Copy, Debug)]
pub(super) struct Received {
    pub(super) signal: Signal,
    pub(super) sender: Pid,
    /// Whether a key at the terminal has caused it, such as Ctrl-C.
    pub(super) is_from_terminal: bool,
}

impl Signals {
    /// Blocks the signals, and SIGCHLD, here and in each process that starts later.
    ///
    /// A signal that was ignored when the program started stays ignored, as `nohup` expects.
    pub(super) fn receive() -> io::Result<Self> {
        if is_ignored(Signal::SIGCHLD) {
            restore_child_signal()?;
        }
        let passed_on = PASSED_ON.into_iter().filter(|signal| !is_ignored(*signal));
        Self::of(passed_on.chain([Signal::SIGCHLD]))
    }

    /// Blocks and reads exactly these signals.
    pub(super) fn of(signals: impl Iterator<Item = Signal>) -> io::Result<Self> {
        let read: SigSet = signals.collect();
        read.thread_block()?;
        Ok(Self(SignalFd::with_flags(&read, SfdFlags::SFD_CLOEXEC)?))
    }

    /// Waits for the next signal.
    pub(super) fn next(&self) -> io::Result<Received> {
        loop {
            let Some(info) = self.0.read_signal()? else { continue };
            let Some(signal) = i32::try_from(info.ssi_signo).ok().and_then(|number| Signal::try_from(number).ok())
            else {
                continue;
            };
            let sender = Pid::from_raw(i32::try_from(info.ssi_pid).unwrap_or_default());
            return Ok(Received { signal, sender, is_from_terminal: info.ssi_code == SI_KERNEL });
        }
    }
}

/// Unblocks what the launcher and the supervisor have blocked.
pub(super) fn unblock_inherited() -> io::Result<()> {
    let blocked: SigSet = PASSED_ON.into_iter().chain([Signal::SIGCHLD, Signal::SIGTTOU]).collect();
    Ok(blocked.thread_unblock()?)
}

/// Takes a blocked signal that has already arrived. Returns whether there was one.
pub(super) fn take_pending(signal: Signal) -> io::Result<bool> {
    let flags = SfdFlags::SFD_CLOEXEC | SfdFlags::SFD_NONBLOCK;
    Ok(SignalFd::with_flags(&SigSet::from(signal), flags)?.read_signal()?.is_some())
}

/// If the parent process ignored SIGCHLD, so does this process, and the kernel then discards the exit codes of our
/// children. tokio's handler replaces this setting for good.
fn restore_child_signal() -> io::Result<()> {
    let runtime = runtime::new()?;
    let _context = runtime.enter();
    signal(SignalKind::child()).map(drop)
}
