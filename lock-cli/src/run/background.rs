//! Which of the processes that a command leaves behind are still its work. All are, unless the script has detached them
//! with `setsid` or `nohup`. Ignoring SIGHUP is a sign of `nohup` only if the command itself has not ignored it.

use std::collections::BTreeSet;
use std::fs;

use nix::sys::signal::Signal;
use nix::unistd::{Pid, getpid, getsid};

use super::descendants;
use crate::signals::is_ignored_by;

/// bash and zsh put the path of each program that they start into this variable.
pub(super) const STARTED_AS: &str = "_";

/// The processes that are no work. Nor are the members of a session that one of them leads.
#[derive(Debug, Default)]
pub(super) struct Daemons(BTreeSet<Pid>);

impl Daemons {
    /// The children of this process that are detached. The result may change at any moment, because a script can end
    /// before its `nohup` has started.
    pub(super) fn find(command_ignored_hang_up: bool) -> Self {
        let is_daemon = |child: &Pid| is_detached(*child, command_ignored_hang_up);
        Self(descendants::children(getpid()).into_iter().filter(is_daemon).collect())
    }

    /// Adds their descendants, so that a daemon's child is still known when its parent has ended.
    pub(super) fn with_offspring(mut self) -> Self {
        let offspring = self.0.iter().flat_map(|daemon| descendants::below(*daemon, descendants::children));
        self.0.extend(offspring.collect::<Vec<_>>());
        self
    }

    fn include(&self, process: Pid) -> bool {
        self.0.contains(&process) || getsid(Some(process)).is_ok_and(|session| self.0.contains(&session))
    }
}

/// The descendants of this process, without the `observer`, the `daemons` and theirs.
pub(super) fn work(observer: Pid, daemons: &Daemons) -> Vec<Pid> {
    let is_work = |child: &Pid| *child != observer && !daemons.include(*child);
    descendants::below(getpid(), |parent| descendants::children(parent).into_iter().filter(is_work).collect())
}

/// The names and ids of `processes`, for a message.
pub(super) fn describe(processes: &[Pid]) -> String {
    let describe = |process: &Pid| {
        let name = fs::read(format!("/proc/{process}/comm")).ok()?;
        Some(format!("{} (pid {process})", String::from_utf8_lossy(&name).trim_end()))
    };
    processes.iter().filter_map(describe).collect::<Vec<_>>().join(", ")
}

/// Another process group alone does not count, because `timeout` and `set -m` create one too.
fn is_detached(process: Pid, command_ignored_hang_up: bool) -> bool {
    getsid(Some(process)) != getsid(None)
        || (!command_ignored_hang_up && is_ignored_by(process, Signal::SIGHUP))
        || names_nohup(process)
        || only_waits_for(process, |child| is_detached(child, command_ignored_hang_up))
}

/// Some programs, such as Node.js, stop ignoring SIGHUP.
fn names_nohup(process: Pid) -> bool {
    let environment = fs::read(format!("/proc/{process}/environ")).unwrap_or_default();
    String::from_utf8_lossy(&environment)
        .split('\0')
        .filter_map(|variable| variable.split_once('='))
        .any(|(name, path)| name == STARTED_AS && path.ends_with("/nohup"))
}

/// For `cd DIRECTORY && nohup DAEMON &`, bash leaves a subshell that waits for the daemon.
fn only_waits_for(process: Pid, is_detached: impl Fn(Pid) -> bool) -> bool {
    let children = descendants::children(process);
    // The second list excludes a subshell that has started its next step in the meantime.
    !children.is_empty()
        && descendants::is_sleeping_fork(process)
        && children == descendants::children(process)
        && children.into_iter().all(is_detached)
}
