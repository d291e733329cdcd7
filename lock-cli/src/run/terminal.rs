//! The terminal. Only one process group can use it, the foreground group: the shell's job, or the command, which has
//! its own group.

use std::fs::File;
use std::io::{IsTerminal, stdin, stdout};

use nix::sys::termios::{SetArg, Termios, tcgetattr, tcsetattr};
use nix::unistd::{Pid, tcgetpgrp, tcsetpgrp};

/// The terminal that controls this session, and the job to which the shell has given it.
pub(super) struct Terminal {
    device: File,
    job: Pid,
    modes: Termios,
}

impl Terminal {
    /// Returns `None` if there is no terminal, as under cron.
    pub(super) fn open(job: Pid) -> Option<Self> {
        let device = File::options().read(true).write(true).open("/dev/tty").ok()?;
        let modes = tcgetattr(&device).ok()?;
        Some(Self { device, job, modes })
    }

    /// Whether this group is in the foreground.
    pub(super) fn belongs_to(&self, group: Pid) -> bool {
        tcgetpgrp(&self.device) == Ok(group)
    }

    /// Gives the terminal to the command if the job has it. Returns whether the terminal was handed over.
    pub(super) fn lend_to(&self, command: Pid) -> bool {
        self.belongs_to(self.job) && tcsetpgrp(&self.device, command).is_ok()
    }

    /// Gives the terminal back to the job if the command has it. Returns whether the command had it.
    pub(super) fn take_back_from(&self, command: Pid) -> bool {
        self.belongs_to(command) && tcsetpgrp(&self.device, self.job).is_ok()
    }

    /// Restores the original settings, because a killed command may have left the terminal in raw mode.
    pub(super) fn restore_modes(&self) {
        // `TCSANOW` does not wait for pending output, which a paused terminal never takes. An error is ignored, because
        // a terminal that is gone needs no settings.
        let _ = tcsetattr(&self.device, SetArg::TCSANOW, &self.modes);
    }
}

/// Whether the command talks to a person. In a pipeline such as `hasp run k -- list | less`, another program of the job
/// needs the terminal. There the command gets it only when it asks for it.
pub(super) fn is_interactive() -> bool {
    stdin().is_terminal() && stdout().is_terminal()
}
