//! The command: how it starts, and how it gets signals.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::{self, Stdio};
use std::sync::OnceLock;

use clap::Args;
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::{SigSet, Signal, kill, killpg};
use nix::unistd::{Pid, getpgid, getpgrp, getppid};

use super::background::{self, Daemons, STARTED_AS};
use super::launcher::{LAUNCHER, pid_of};
use super::terminal::{Terminal, is_interactive};
use super::{EXECUTE, OBSERVE, Options, PROGRAM, descendants, script, signals};
use crate::failure::Failure;
use crate::signals::{INTERRUPTING, exit_code, is_ignored_by};
use crate::store::Store;

pub(super) const FENCING_TOKEN: &str = "HASP_FENCING_TOKEN";
pub(super) const FENCING_TOKENS: &str = "HASP_FENCING_TOKENS";

const NEW_GROUP: Pid = Pid::from_raw(0);

/// The running command. It leads a process group of its own.
#[derive(Debug)]
pub(super) struct StartedCommand {
    /// The id of the command's process, and so of its group.
    pub(super) group: Pid,
    /// The process that [notices the signals to this group](super::observer).
    pub(super) observer: Pid,
    /// Whether the command itself passes signals on to its other processes.
    forwards_signals: bool,
    /// Whether the command has ended by itself. Only its background work then counts, and a daemon is left alone.
    pub(super) is_remainder: bool,
    /// Whether the command has ignored SIGHUP, which its work then inherits.
    ignored_hang_up: bool,
    /// The daemons when the work was first told to end. Work that looks detached only later is still stopped.
    spared: OnceLock<Daemons>,
}

impl StartedCommand {
    /// Starts the command, with these variables in its environment. `job` is the process group of the shell's job.
    pub(super) fn start(options: &Options, variables: &[(&str, String)], job: Pid) -> io::Result<Self> {
        let mut command = hidden(EXECUTE);
        command.args(options.json_log.then_some("--json-log")).arg(job.to_string()).arg("--").args(options.words());
        command.envs(variables.iter().map(|(name, value)| (name, value)));
        let group = pid_of(command.process_group(0).spawn()?.id());
        let observer = start_observer(group)?;
        kill(group, signals::PROCEED)?;
        Ok(Self {
            group,
            observer,
            forwards_signals: options.single_child,
            is_remainder: false,
            ignored_hang_up: false,
            spared: OnceLock::new(),
        })
    }

    /// Stands for what the command has left behind from now on, and starts a new observer. If the group is gone, the
    /// observer leads a new one, because the old id may be given to another program.
    pub(super) fn become_remainder(&mut self, ignored_hang_up: bool) -> io::Result<()> {
        self.is_remainder = true;
        self.ignored_hang_up = ignored_hang_up;
        self.forwards_signals = false;
        self.observer = start_observer(self.group).or_else(|_no_group| start_observer(NEW_GROUP))?;
        self.group = getpgid(Some(self.observer))?;
        Ok(())
    }

    /// Sends a signal to the group, or only to a command that forwards it. Both may have ended already.
    pub(super) fn signal(&self, signal: Signal) {
        // No program forwards these, because a terminal sends them to the whole group.
        let is_for_all = matches!(signal, Signal::SIGTSTP | Signal::SIGCONT | Signal::SIGWINCH);
        if INTERRUPTING.contains(&signal) {
            self.begin_to_stop();
        }
        if self.is_remainder {
            // A daemon that `nohup` has started is in the group too.
            for pid in self.processes().into_iter().filter(|pid| getpgid(Some(*pid)) == Ok(self.group)) {
                let _ = kill(pid, signal);
            }
        } else if !self.forwards_signals || is_for_all {
            let _ = killpg(self.group, signal);
        } else if descendants::is_child(self.group) {
            let _ = kill(self.group, signal);
        }
    }

    /// Asks all processes of the command to end, also those that have left its group.
    pub(super) fn terminate(&self) {
        self.signal(Signal::SIGTERM);
        self.terminate_unreached(Signal::SIGTERM);
    }

    /// Sends SIGTERM to each process that has not received `sent`, or ignores it. The others get none, because many
    /// programs take a second signal as the order to skip their clean-up. With `--single-child`, no process gets one.
    pub(super) fn terminate_unreached(&self, sent: Signal) {
        self.begin_to_stop();
        for pid in self.processes() {
            if !self.forwards_signals && (getpgid(Some(pid)) != Ok(self.group) || is_ignored_by(pid, sent)) {
                let _ = kill(pid, Signal::SIGTERM);
            }
            // A stopped process receives a signal only when it continues.
            let _ = kill(pid, Signal::SIGCONT);
        }
    }

    /// Kills every process of the command that this user may kill.
    pub(super) fn kill(&self) {
        self.begin_to_stop();
        for pid in self.processes() {
            let _ = kill(pid, Signal::SIGKILL);
        }
    }

    /// The ids of the command's processes, for messages.
    pub(super) fn ids(&self) -> Vec<i32> {
        self.processes().into_iter().map(Pid::as_raw).collect()
    }

    /// The running processes of the command.
    pub(super) fn processes(&self) -> Vec<Pid> {
        match self.spared.get() {
            _ if !self.is_remainder => descendants::all(),
            Some(daemons) => background::work(self.observer, daemons),
            None => background::work(self.observer, &Daemons::find(self.ignored_hang_up)),
        }
    }

    /// Lets a stop reach the daemons too, unless it has begun.
    pub(super) fn spare_no_daemon(&self) {
        self.spared.get_or_init(Daemons::default);
    }

    fn begin_to_stop(&self) {
        if self.is_remainder {
            self.spared.get_or_init(|| Daemons::find(self.ignored_hang_up).with_offspring());
        }
    }
}

fn start_observer(group: Pid) -> io::Result<Pid> {
    let mut observer = hidden(OBSERVE);
    observer.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    Ok(pid_of(observer.process_group(group.as_raw()).spawn()?.id()))
}

/// A hidden command of this program, with the id of the supervisor as its first argument.
fn hidden(name: &str) -> process::Command {
    let mut command = process::Command::new(PROGRAM);
    command.arg0("hasp").arg(name).arg(process::id().to_string());
    // An enclosing `hasp run` may have set a token, and this lock may have none to replace it.
    for name in Store::PRIVATE.iter().chain(&[LAUNCHER, FENCING_TOKEN, FENCING_TOKENS, STARTED_AS]) {
        command.env_remove(name);
    }
    command
}

/// Become the command: this process replaces itself.
#[derive(Debug, Args)]
pub(crate) struct ExecuteOptions {
    supervisor: i32,
    job: i32,
    #[arg(last = true, required = true)]
    words: Vec<OsString>,
}

/// Replaces this process by the command. The kernel kills the command if the supervisor ends. A process can request
/// that only for itself, so this step cannot be left to the supervisor.
pub(super) fn execute(options: &ExecuteOptions) -> Result<u8, Failure> {
    let failed = |error| Failure::of_system("cannot prepare the command", &error);
    set_pdeathsig(Signal::SIGKILL).map_err(|error| failed(error.into()))?;
    if getppid() != Pid::from_raw(options.supervisor) {
        // The supervisor has ended in the meantime, so no process renews the lock.
        return Ok(exit_code(Signal::SIGKILL));
    }
    // The observer has to join the group first.
    SigSet::from(signals::PROCEED).wait().map_err(|error| failed(error.into()))?;
    if is_interactive()
        && let Some(terminal) = Terminal::open(Pid::from_raw(options.job))
    {
        terminal.lend_to(getpgrp());
    }
    signals::unblock_inherited().map_err(failed)?;
    let (program, arguments) = options.words.split_first().expect("clap requires a word");
    let error = process::Command::new(program).args(arguments).exec();
    Err(script::failure(program, &error))
}
