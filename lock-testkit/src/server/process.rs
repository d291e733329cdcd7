use std::ffi::OsStr;
use std::fs;
use std::io;
#[cfg(unix)]
use std::os::unix::process::CommandExt as _;
use std::process::{Child, ChildStdin, ChildStdout, Command};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread;
use std::time::Duration;

use lock_core::Moment;

use crate::support::TEST_LIMIT;
use crate::system::{self, Signal};

/// A child process that ends with its owner: when this value is dropped, and also when the whole process is killed.
///
/// It needs Linux, because it uses `PR_SET_PDEATHSIG`, which `setpriv` of util-linux sets. The private servers of this
/// crate are such processes. A test can also use one for the holder of a lock, to pause or kill it.
///
/// # Examples
///
/// ```
/// use lock_testkit::Process;
///
/// let mut command = Process::command("sleep");
/// command.arg("60");
/// let sleeper = Process::spawn(command)?;
/// sleeper.stop()?;
/// sleeper.cont()?;
/// sleeper.kill()?;
/// assert!(!sleeper.is_running()?);
/// # Ok::<(), std::io::Error>(())
/// ```
#[derive(Debug)]
pub struct Process {
    pid: u32,
    child: Mutex<Child>,
}

impl Process {
    /// A command that runs `program` and ties it to this process. Add arguments, environment and streams, then pass it
    /// to [`Process::spawn`].
    ///
    /// The command runs `setpriv`, then a shell, then the program. The shell checks its parent after the death signal
    /// is set, because a parent that has died earlier would never send the signal. Each of them replaces itself with
    /// the next, so the child's pid is the program's pid.
    #[must_use]
    pub fn command(program: impl AsRef<OsStr>) -> Command {
        Self::command_as(&[], program)
    }

    /// As [`Process::command`], with options for `setpriv`, such as those that change the user. The kernel removes the
    /// death signal when a process changes its user, so one `setpriv` must change the user and then set the signal.
    pub(crate) fn command_as(options: &[&str], program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("setpriv");
        command
            .args(options)
            .args(["--pdeathsig", "KILL", "sh", "-c", r#"[ "$PPID" = "$0" ] && exec "$@""#])
            .arg(std::process::id().to_string())
            .arg(program);
        // A terminal sends Ctrl-C to a whole process group. This process then decides when to stop its children.
        #[cfg(unix)]
        command.process_group(0);
        command
    }

    /// Starts a command from [`Process::command`].
    ///
    /// # Errors
    ///
    /// If the system is not Linux, or `setpriv` cannot be run. If the program does not exist, the process starts and
    /// then ends with exit code 127.
    pub fn spawn(command: Command) -> io::Result<Self> {
        system::require_linux()?;
        let child = spawn_on_permanent_thread(command).map_err(|error| {
            let message = format!("cannot run `setpriv`: {error}; install the package util-linux");
            io::Error::new(error.kind(), message)
        })?;
        Ok(Self { pid: child.id(), child: Mutex::new(child) })
    }

    /// The process id.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// Whether the process is running. A paused process counts as running.
    ///
    /// # Errors
    ///
    /// If the operating system cannot report the state.
    pub fn is_running(&self) -> io::Result<bool> {
        Ok(self.child().try_wait()?.is_none())
    }

    /// The process's standard input, if the command has a pipe for it. Only the first call returns it.
    pub fn take_stdin(&self) -> Option<ChildStdin> {
        self.child().stdin.take()
    }

    /// The process's standard output, if the command has a pipe for it. Only the first call returns it.
    pub fn take_stdout(&self) -> Option<ChildStdout> {
        self.child().stdout.take()
    }

    /// Kills the process with SIGKILL, and returns when it has ended. It may have ended before.
    ///
    /// # Errors
    ///
    /// If the operating system refuses.
    pub fn kill(&self) -> io::Result<()> {
        let mut child = self.child();
        child.kill()?;
        child.wait()?;
        Ok(())
    }

    /// Pauses the process with SIGSTOP, and returns when all its threads stand still.
    ///
    /// # Errors
    ///
    /// If the process has ended, or does not stop within 60 s.
    pub fn stop(&self) -> io::Result<()> {
        self.signal(Signal::SIGSTOP)?;
        let deadline = Moment::now().saturating_add(TEST_LIMIT);
        while !self.is_stopped()? {
            if deadline.remaining().is_zero() {
                return Err(io::Error::new(
                    io::ErrorKind::TimedOut,
                    format!("process {} did not stop within {TEST_LIMIT:?}", self.pid),
                ));
            }
            thread::sleep(Duration::from_millis(1));
        }
        Ok(())
    }

    /// Continues the process after [`Process::stop`].
    ///
    /// # Errors
    ///
    /// If the process has ended.
    pub fn cont(&self) -> io::Result<()> {
        self.signal(Signal::SIGCONT)
    }

    /// Sends a signal that asks the process to end, and returns when it has ended.
    pub(crate) fn end(&self, signal: Signal) -> io::Result<()> {
        self.signal(signal)?;
        let deadline = Moment::now().saturating_add(TEST_LIMIT);
        while self.is_running()? {
            if deadline.remaining().is_zero() {
                let message = format!("process {} did not end within {TEST_LIMIT:?} after {signal:?}", self.pid);
                return Err(io::Error::new(io::ErrorKind::TimedOut, message));
            }
            thread::sleep(Duration::from_millis(1));
        }
        Ok(())
    }

    /// Sends a signal, unless the process has ended. Its pid may then belong to another process.
    fn signal(&self, signal: Signal) -> io::Result<()> {
        let mut child = self.child();
        if let Some(status) = child.try_wait()? {
            return Err(io::Error::other(format!("process {} has ended with {status}", self.pid)));
        }
        system::send(self.pid, signal)
    }

    /// Whether all threads are stopped.
    pub(crate) fn is_stopped(&self) -> io::Result<bool> {
        is_stopped(self.pid)
    }

    fn child(&self) -> MutexGuard<'_, Child> {
        self.child.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let child = self.child.get_mut().unwrap_or_else(PoisonError::into_inner);
        // A child that cannot be killed has already ended.
        drop(child.kill());
        drop(child.wait());
    }
}

/// Whether every thread of a process is in the state T (proc(5)).
pub(crate) fn is_stopped(pid: u32) -> io::Result<bool> {
    for task in fs::read_dir(format!("/proc/{pid}/task"))? {
        let stat = match fs::read_to_string(task?.path().join("stat")) {
            Ok(stat) => stat,
            // The thread has ended in the meantime.
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => return Err(error),
        };
        // The command's name is in parentheses, and may itself contain any character. The state follows the last
        // parenthesis.
        if !stat.rsplit_once(") ").is_some_and(|(_, rest)| rest.starts_with('T')) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Spawns the child on a thread that lives as long as this process. The kernel sends the death signal when the *thread*
/// that spawned the child ends (prctl(2), `PR_SET_PDEATHSIG`).
fn spawn_on_permanent_thread(command: Command) -> io::Result<Child> {
    type Job = (Command, SyncSender<io::Result<Child>>);
    static SPAWNER: OnceLock<SyncSender<Job>> = OnceLock::new();

    let spawner = SPAWNER.get_or_init(|| {
        let (jobs, received) = sync_channel::<Job>(1);
        thread::Builder::new()
            .name("spawner".into())
            .spawn(move || {
                for (mut command, answer) in received {
                    // The send cannot fail, because the caller below waits for the answer.
                    drop(answer.send(command.spawn()));
                }
            })
            .expect("a test process can start a thread");
        jobs
    });
    let (answer, child) = sync_channel(1);
    spawner.send((command, answer)).expect("the spawner never ends");
    child.recv().expect("the spawner answers every job")
}
