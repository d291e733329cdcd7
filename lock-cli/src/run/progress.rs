//! What the supervisor knows of one run of the command: which processes have ended, and what has interrupted them.
//!
//! A signal may go straight to the command's process group, where the supervisor does not see it. So a small process of
//! `hasp`, the [`observer`], runs in that group. When the command has ended, the supervisor dismisses the observer,
//! whose exit code then names the signal.

use nix::sys::signal::Signal;
use nix::unistd::{Pid, getpid};

use super::command::StartedCommand;
use super::events::{Event, Exit};
use super::observer;
use crate::signals::{INTERRUPTING, is_pending_in};

#[derive(Debug, Default)]
pub(super) struct Progress {
    /// How the command itself has ended.
    pub(super) exit: Option<Exit>,
    /// The last signal that has asked the command to end.
    pub(super) interruption: Option<Signal>,
    pub(super) launcher_died: bool,
    /// Whether no child is left: neither the command, nor a process that it has started, nor the observer. Once
    /// the command has ended by itself, a daemon does not count.
    pub(super) all_ended: bool,
    /// Until the observer has ended, `interruption` lacks the signals to the command's group.
    pub(super) observer_ended: bool,
}

impl Progress {
    pub(super) fn note(&mut self, event: Event, command: &StartedCommand) {
        match event {
            Event::Signal(signal) if INTERRUPTING.contains(&signal) => self.interruption = Some(signal),
            Event::Ended(pid, exit) if pid == command.group && self.exit.is_none() => {
                self.exit = Some(exit);
                self.dismiss_observer(command);
            }
            Event::Ended(pid, exit) if pid == command.observer => {
                self.observer_ended = true;
                self.interruption = observer::seen(exit).or(self.interruption);
            }
            Event::LauncherDied => self.launcher_died = true,
            Event::AllEnded => self.all_ended = true,
            Event::Signal(_) | Event::Stopped(..) | Event::Ended(..) => {}
        }
    }

    /// Asks the observer to end, if the command has ended.
    pub(super) fn dismiss_observer(&self, command: &StartedCommand) {
        if self.exit.is_some() && !self.observer_ended {
            observer::dismiss(command.observer);
        }
    }

    /// Notes a signal that has reached the launcher or this process, but has not arrived as an event yet.
    pub(super) fn note_pending(&mut self, launcher: Pid) {
        let is_pending = |signal: &Signal| is_pending_in(launcher, *signal) || is_pending_in(getpid(), *signal);
        self.interruption = self.interruption.or_else(|| INTERRUPTING.into_iter().find(is_pending));
    }

    /// Whether the command has ended, and the signals to its group are known.
    pub(super) const fn has_ended(&self) -> bool {
        self.exit.is_some() && self.observer_ended
    }

    /// The signal that has ended or interrupted the command. `None` if the command has ended by itself. A real-time
    /// signal counts as SIGTERM.
    pub(super) const fn stopped_by(&self) -> Option<Signal> {
        match self.exit {
            _ if self.launcher_died => Some(Signal::SIGKILL),
            Some(Exit::Signal(signal)) => Some(signal),
            Some(Exit::RealTimeSignal(_)) => Some(Signal::SIGTERM),
            _ => self.interruption,
        }
    }
}
