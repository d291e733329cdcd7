//! The processes of a driver. Its command may be a script that starts others, and a fault must hit all of them.

use std::collections::HashSet;
use std::os::unix::fs::DirEntryExt;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;
use std::{fs, io, thread};

use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// Kills its process group when its input ends, which it does even if the lab is killed.
const WATCH: &str = "trap '' HUP INT TERM; read -r _; kill -s KILL 0";

/// The variable that marks the processes, also those that leave the group, as `timeout` and `setsid` do.
const MARK: &str = "HASP_DRIVER_PROCESS";

/// A command and all that it starts. Dropping this kills them.
#[derive(Debug)]
pub struct Processes {
    /// The leader of the process group. Until it is reaped, no other group can get its number.
    watcher: Child,
    pub(super) first: Child,
    /// The entry of [`MARK`] in their environment.
    mark: String,
    /// The processes that ran before the command. On a busy machine it would take seconds to read all their files.
    older: HashSet<Identity>,
}

impl Processes {
    pub(super) fn start(command: &mut Command) -> io::Result<Self> {
        let older = Identity::all()?.collect();
        let mut watcher = Command::new("sh");
        watcher.args(["-c", WATCH]).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut watcher = watcher.process_group(0).spawn()?;
        let id = format!("{:x}", fastrand::u128(..));
        match command.env(MARK, &id).process_group(watcher.id().cast_signed()).spawn() {
            Ok(first) => Ok(Self { watcher, first, mark: format!("{MARK}={id}"), older }),
            Err(error) => watcher.wait().and(Err(error)),
        }
    }

    /// Sends a signal to all of them, also to those that are started meanwhile.
    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        let mut signalled = HashSet::new();
        loop {
            let mut new = self.running()?;
            new.retain(|pid| signalled.insert(*pid));
            for pid in &new {
                match kill(Pid::from_raw(pid.cast_signed()), signal) {
                    Ok(()) | Err(Errno::ESRCH) => {}
                    Err(error) => return Err(error.into()),
                }
            }
            // Processes that continue may start others for ever, and those need no signal.
            if new.is_empty() || signal == Signal::SIGCONT {
                return Ok(());
            }
        }
    }

    /// Kills them, and returns how the first one has ended.
    pub fn kill(&mut self) -> io::Result<ExitStatus> {
        while !self.running()?.is_empty() {
            self.signal(Signal::SIGKILL)?;
            thread::sleep(Duration::from_millis(1));
        }
        self.first.kill()?;
        self.first.wait()
    }

    /// Whether the first one has ended.
    pub(crate) fn has_ended(&self) -> io::Result<bool> {
        Ok(!self.running()?.contains(&self.first.id()))
    }

    /// The ids of those that have not ended.
    pub(crate) fn running(&self) -> io::Result<Vec<u32>> {
        // The files of a process cannot be read if it has just ended, or belongs to another user.
        Ok(self.candidates()?.filter(|pid| self.contains(*pid).unwrap_or(false)).collect())
    }

    /// The ids of all processes that the command may have started.
    fn candidates(&self) -> io::Result<impl Iterator<Item = u32>> {
        let newer = Identity::all()?.filter(|process| !self.older.contains(process));
        Ok(newer.map(|process| process.pid).filter(|pid| *pid != self.watcher.id()))
    }

    fn contains(&self, pid: u32) -> io::Result<bool> {
        // See proc_pid_stat(5): the state, the parent and the group follow the name, which may contain anything.
        let stat = String::from_utf8_lossy(&fs::read(format!("/proc/{pid}/stat"))?).into_owned();
        Ok(match stat.rsplit_once(") ").unwrap_or_default().1.split(' ').collect::<Vec<_>>()[..] {
            ["Z" | "X", ..] => false,
            [_, _, group, ..] if group.parse() == Ok(self.watcher.id()) => true,
            _ => {
                let environment = fs::read(format!("/proc/{pid}/environ"))?;
                environment.split(|byte| *byte == 0).any(|entry| entry == self.mark.as_bytes())
            }
        })
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        // A process that cannot be killed belongs to another user, and nothing else would end it either.
        drop(self.kill());
        drop(self.watcher.kill());
        drop(self.watcher.wait());
    }
}

/// A process of this machine. A later one may get the same id, but its directory in `/proc` has another inode.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Identity {
    pid: u32,
    inode: u64,
}

impl Identity {
    fn all() -> io::Result<impl Iterator<Item = Self>> {
        let entries = fs::read_dir("/proc")?.filter_map(Result::ok);
        Ok(entries
            .filter_map(|entry| Some(Self { pid: entry.file_name().to_str()?.parse().ok()?, inode: entry.ino() })))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_process_is_skipped_but_not_a_new_one_with_its_id() {
        // The kernel may forget an inode that is not in use.
        let _own = fs::File::open("/proc/self").unwrap();
        let mut processes = Processes::start(Command::new("sleep").arg("600")).unwrap();
        assert!(processes.candidates().unwrap().all(|pid| pid != std::process::id()));

        processes.older.insert(Identity { pid: processes.first.id(), inode: 0 });
        assert_eq!(processes.running().unwrap(), [processes.first.id()]);
    }
}
