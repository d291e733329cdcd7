//! All processes that the command has started. The supervisor is their subreaper: if their parent ends, they become its
//! children. So a process that forks twice and calls `setsid` is found, too.

use std::collections::{BTreeSet, HashMap};
use std::fs;
use std::path::Path;

use nix::unistd::{Pid, getpid, gettid};

// The positions of the fields that follow the name of the program in `/proc/PID/stat` (proc(5)).
const STATE: usize = 0;
const PARENT: usize = 1;
const FLAGS: usize = 6;
const THREADS: usize = 17;

/// The descendants of this thread. Other threads start only login plug-ins. Scanning all processes of a busy machine
/// can take longer than the rest of the lease, so it is only the fallback for a kernel without `CONFIG_PROC_CHILDREN`.
pub(super) fn all() -> Vec<Pid> {
    if kernel_lists_children() {
        return below(getpid(), children);
    }
    let mut children = children_of_all();
    below(getpid(), |parent| children.remove(&parent).unwrap_or_default())
}

/// The running children of `process`. For this process, only those of this thread.
pub(super) fn children(process: Pid) -> BTreeSet<Pid> {
    if kernel_lists_children() {
        return listed_children(process, (process == getpid()).then(gettid));
    }
    children_of_all().remove(&process).unwrap_or_default()
}

fn kernel_lists_children() -> bool {
    Path::new("/proc/thread-self/children").exists()
}

pub(super) fn below(root: Pid, mut children_of: impl FnMut(Pid) -> BTreeSet<Pid>) -> Vec<Pid> {
    let mut found = Vec::new();
    let mut parents = vec![root];
    while let Some(parent) = parents.pop() {
        let next = children_of(parent);
        found.extend(&next);
        parents.extend(next);
    }
    found
}

/// The running children of one thread of a process or of all its threads, from the kernel's lists.
fn listed_children(process: Pid, only_thread: Option<Pid>) -> BTreeSet<Pid> {
    let mut children = BTreeSet::new();
    let threads = fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten();
    let is_wanted = |thread: &fs::DirEntry| only_thread.is_none_or(|id| thread.file_name() == *id.to_string());
    for thread in threads.filter(is_wanted) {
        // Twice, because the list may omit a child if another one ends while it is read (proc(5)).
        for list in (0..2).flat_map(|_| fs::read_to_string(thread.path().join("children"))) {
            children.extend(list.split_whitespace().flat_map(str::parse).map(Pid::from_raw));
        }
    }
    children.retain(|child| parent_of(*child).is_some());
    children
}

/// The running children of each process of the machine.
fn children_of_all() -> HashMap<Pid, BTreeSet<Pid>> {
    let mut children: HashMap<Pid, BTreeSet<Pid>> = HashMap::new();
    for (pid, parent) in fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(|entry| {
        let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?);
        Some((pid, parent_of(pid)?))
    }) {
        children.entry(parent).or_default().insert(pid);
    }
    children
}

fn parent_of(process: Pid) -> Option<Pid> {
    parent(&stat_of(process)?)
}

fn stat_of(process: Pid) -> Option<String> {
    // The kernel cuts the name of a program after 15 bytes, which may be inside a character.
    Some(String::from_utf8_lossy(&fs::read(format!("/proc/{process}/stat")).ok()?).into_owned())
}

/// Reads a field of `/proc/PID/stat`, by its position after the name of the program.
fn field(stat: &str, position: usize) -> Option<&str> {
    // The name is in parentheses, and may contain spaces and parentheses.
    let (_, after_name) = stat.rsplit_once(')')?;
    after_name.split_whitespace().nth(position)
}

/// Reads the parent of a process from its `/proc/PID/stat`. Returns `None` if the process has ended.
fn parent(stat: &str) -> Option<Pid> {
    const ZOMBIE: &str = "Z";

    // If only the first thread has ended, the others run on.
    let has_ended = field(stat, STATE)? == ZOMBIE && field(stat, THREADS)? == "1";
    if has_ended { None } else { field(stat, PARENT)?.parse().ok().map(Pid::from_raw) }
}

/// Whether the process waits, and still runs the program from which it was forked, as a subshell does.
pub(super) fn is_sleeping_fork(process: Pid) -> bool {
    const SLEEPING: &str = "S";
    /// `PF_FORKNOEXEC`
    const FORKED_WITHOUT_EXEC: u32 = 0x40;

    let stat = stat_of(process).unwrap_or_default();
    let flags: u32 = field(&stat, FLAGS).and_then(|flags| flags.parse().ok()).unwrap_or_default();
    field(&stat, STATE) == Some(SLEEPING) && flags & FORKED_WITHOUT_EXEC != 0
}

/// The ids of the processes below this one, for messages.
pub(super) fn ids() -> Vec<i32> {
    all().into_iter().map(Pid::as_raw).collect()
}

/// Whether this id still belongs to a running child of this process.
pub(super) fn is_child(process: Pid) -> bool {
    parent_of(process) == Some(getpid())
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn both_searches_find_a_grandchild_in_another_session_whose_name_is_not_utf_8() {
        let grandchild = r"printf '\303' >/proc/self/comm; echo $$; read -r _";
        let mut shell = Command::new("sh");
        shell.args(["-c", r#"setsid sh -c "$0"; :"#, grandchild]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = shell.spawn().unwrap();
        let line = BufReader::new(child.stdout.take().unwrap()).lines().next().unwrap().unwrap();
        let grandchild = Pid::from_raw(line.parse().unwrap());
        let mut children = children_of_all();
        let found = [all(), below(getpid(), |parent| children.remove(&parent).unwrap_or_default())];
        child.wait().unwrap();
        assert!(found.iter().all(|found| found.contains(&grandchild)), "{grandchild}: {found:?}");
    }

    #[test]
    fn a_process_has_ended_when_its_last_thread_has_ended() {
        for (state, threads, expected) in [("S", 1, Some(7)), ("Z", 1, None), ("Z", 2, Some(7))] {
            let stat = format!("42 (a) Z 1 (b)) {state} 7 42 42 0 -1 4227148 0 0 0 0 0 0 0 0 20 0 {threads} 0 100 0");
            assert_eq!(parent(&stat), expected.map(Pid::from_raw), "{stat}");
        }
    }
}
