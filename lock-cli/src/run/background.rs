//! Which of the processes that a command leaves behind are still its work. All are, unless the script has detached them
//! with `setsid` or `nohup`.

use std::collections::BTreeSet;
use std::fs;

use nix::sys::signal::Signal;
use nix::unistd::{Pid, getpid, getsid};

use super::descendants;
use crate::signals::{is_ignored, is_ignored_by};

/// bash and zsh put the path of each program that they start into this variable.
pub(super) const STARTED_AS: &str = "_";

/// The children of this process that are detached. The result may change at any moment, because a script can end before
/// its `nohup` has started.
pub(super) fn daemons() -> BTreeSet<Pid> {
    descendants::children(getpid()).into_iter().filter(|child| is_detached(*child)).collect()
}

/// The descendants of this process, without the `observer`, the `daemons` and theirs.
pub(super) fn work(observer: Pid, daemons: &BTreeSet<Pid>) -> Vec<Pid> {
    let is_work = |child: &Pid| *child != observer && !daemons.contains(child);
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
fn is_detached(process: Pid) -> bool {
    getsid(Some(process)) != getsid(None) || has_nohup(process) || only_waits_for_detached(process)
}

fn has_nohup(process: Pid) -> bool {
    // If `hasp` itself ignores the signal, all its descendants do.
    let ignores_hang_up = is_ignored_by(process, Signal::SIGHUP) && !is_ignored(Signal::SIGHUP);
    // Some programs, such as Node.js, stop ignoring it.
    let names_nohup = |variable: &str| {
        variable.split_once('=').is_some_and(|(name, path)| name == STARTED_AS && path.ends_with("/nohup"))
    };
    let environment = || fs::read(format!("/proc/{process}/environ")).unwrap_or_default();
    ignores_hang_up || String::from_utf8_lossy(&environment()).split('\0').any(names_nohup)
}

/// For `cd DIRECTORY && nohup DAEMON &`, bash leaves a subshell that waits for the daemon.
fn only_waits_for_detached(process: Pid) -> bool {
    let children = descendants::children(process);
    // The second list excludes a subshell that has started its next step in the meantime.
    !children.is_empty()
        && descendants::is_sleeping_fork(process)
        && children == descendants::children(process)
        && children.into_iter().all(is_detached)
}
