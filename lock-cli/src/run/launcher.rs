//! The process that the user has started. It belongs to the job of the user's shell. It starts the supervisor, passes
//! signals on to it, stops when the command stops, and ends with the command's exit code.
//!
//! It passes signals on through a pipe. A real signal would get lost if the supervisor had just got the same one from
//! another sender, such as a service manager that signals every process of a service. And the pipe closes when this
//! process ends, in whatever way.

use std::env;
use std::fs::{self, File};
use std::io::{self, PipeWriter, Write};
use std::os::fd::AsRawFd;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::thread;
use std::time::Duration;

use nix::fcntl::{FcntlArg, FdFlag, fcntl};
use nix::sys::signal::{SigSet, Signal, kill, killpg};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{Pid, dup2_stdin, dup2_stdout, getpgrp, getpid};

use super::PROGRAM;
use super::signals::{self, Signals};
use crate::failure::{Failure, SYSTEM};
use crate::signals::exit_code;
use crate::store::Store;

/// The environment variable that makes a process the supervisor: the descriptor from which it reads the signals, and
/// the process id of the launcher.
pub(super) const LAUNCHER: &str = "HASP_LAUNCHER";

/// Tells the supervisor that the job cannot be suspended, because no shell would resume it.
pub(super) const CANNOT_SUSPEND: Signal = Signal::SIGTTIN;

/// How long a command stays stopped if the job cannot be suspended.
const PAUSE: Duration = Duration::from_millis(100);

/// The exit code of a command that Ctrl-C has ended, as shells report it.
const INTERRUPTED: u8 = 130;

pub(super) fn run(store: &Store) -> Result<u8, Failure> {
    let failed = |error: io::Error| Failure::of_system("cannot start the process that holds the lock", &error);
    // Process ids from another namespace would lead to the wrong processes.
    if fs::read_link("/proc/self").ok() != Some(getpid().to_string().into()) {
        let message = "`hasp run` finds the processes of its command in /proc; mount the /proc of this PID namespace";
        return Err(Failure::new(SYSTEM, message));
    }
    let signals = Signals::receive().map_err(failed)?;
    let (inherited, passed_on) = io::pipe().map_err(failed)?;
    fcntl(&inherited, FcntlArg::F_SETFD(FdFlag::empty())).map_err(|error| failed(error.into()))?;
    let mut command = Command::new(PROGRAM);
    command.arg0("hasp").args(env::args_os().skip(1)).envs(store.environment());
    command.env(LAUNCHER, format!("{} {}", inherited.as_raw_fd(), getpid()));
    // In its own group, the supervisor keeps the lock while the job of the shell is suspended.
    let supervisor = command.process_group(0).spawn().map_err(failed)?;
    drop(inherited);
    release_pipes().map_err(failed)?;
    // If an inherited child ended before SIGCHLD was blocked, its signal is lost. This one makes up for it.
    kill(getpid(), Signal::SIGCHLD).map_err(|error| failed(error.into()))?;
    let supervisor = pid_of(supervisor.id());
    Launcher { signals, supervisor, passed_on, is_interrupted: false }.wait().map_err(failed)
}

struct Launcher {
    signals: Signals,
    supervisor: Pid,
    passed_on: PipeWriter,
    /// Whether Ctrl-C has reached this process or the command.
    is_interrupted: bool,
}

impl Launcher {
    fn wait(mut self) -> io::Result<u8> {
        loop {
            let received = self.signals.next()?;
            let is_from_supervisor = received.sender == self.supervisor;
            match received.signal {
                Signal::SIGCHLD => {
                    if let Some(code) = self.reap()? {
                        return Ok(self.end(code));
                    }
                }
                Signal::SIGTSTP if is_from_supervisor => self.suspend_job()?,
                Signal::SIGINT if is_from_supervisor => {
                    // The command had the terminal, so only its group got the Ctrl-C. The shell's job needs it too.
                    self.is_interrupted = true;
                    killpg(getpgrp(), Signal::SIGINT)?;
                }
                signal => {
                    self.is_interrupted |= signal == Signal::SIGINT && received.is_from_terminal;
                    self.tell_supervisor(signal);
                }
            }
        }
    }

    /// Collects the children that have ended. As the first process of a container, the launcher also adopts orphans.
    /// Returns the exit code when the supervisor has ended.
    fn reap(&self) -> io::Result<Option<u8>> {
        loop {
            match waitpid(None, Some(WaitPidFlag::WNOHANG | WaitPidFlag::WUNTRACED))? {
                WaitStatus::Exited(pid, code) if pid == self.supervisor => {
                    return Ok(Some(u8::try_from(code).unwrap_or(u8::MAX)));
                }
                WaitStatus::Signaled(pid, signal, _) if pid == self.supervisor => return Ok(Some(exit_code(signal))),
                WaitStatus::Stopped(pid, _) if pid == self.supervisor => {
                    // A stopped supervisor could not stop the command when the lease ends.
                    let _ = kill(pid, Signal::SIGCONT);
                }
                WaitStatus::StillAlive => return Ok(None),
                _ => {}
            }
        }
    }

    /// Ignores errors, because the supervisor may have ended already.
    fn tell_supervisor(&mut self, signal: Signal) {
        let _ = self.passed_on.write_all(&[signal as u8]);
    }

    /// Stops the job of the shell, as Ctrl-Z does, until the shell continues it.
    fn suspend_job(&mut self) -> io::Result<()> {
        killpg(getpgrp(), Signal::SIGTSTP)?;
        // The signal is pending, and this process stops as soon as it is not blocked.
        let stop = SigSet::from(Signal::SIGTSTP);
        stop.thread_unblock()?;
        stop.thread_block()?;
        // The kernel does not stop a job that no shell could continue. Then there is no SIGCONT.
        let is_resumed = signals::take_pending(Signal::SIGCONT)?;
        if is_resumed {
            self.tell_supervisor(Signal::SIGCONT);
        } else {
            // A command that cannot get the terminal may stop again at once. That must not become a busy loop.
            thread::sleep(PAUSE);
            self.tell_supervisor(CANNOT_SUSPEND);
        }
        Ok(())
    }

    /// Ends the program. After a Ctrl-C it ends by the signal itself, because a shell script goes on after a program
    /// that exits normally.
    fn end(&self, code: u8) -> u8 {
        if self.is_interrupted && code == INTERRUPTED {
            let _ = kill(getpid(), Signal::SIGINT);
            let _ = SigSet::from(Signal::SIGINT).thread_unblock();
        }
        code
    }
}

/// Closes this process's copies of the command's input and output. Otherwise the other end of a pipe would not notice
/// that the command has closed them.
pub(super) fn release_pipes() -> io::Result<()> {
    let nothing = File::options().read(true).write(true).open("/dev/null")?;
    dup2_stdin(&nothing)?;
    dup2_stdout(&nothing)?;
    Ok(())
}

pub(super) fn pid_of(id: u32) -> Pid {
    Pid::from_raw(i32::try_from(id).expect("a process id fits into an i32"))
}
