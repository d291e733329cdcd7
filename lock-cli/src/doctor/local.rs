//! The checks of the local store. Opening it has checked the file system.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use nix::errno::Errno;
use nix::sys::statfs::{OVERLAYFS_SUPER_MAGIC, TMPFS_MAGIC, statfs};
use nix::unistd::{AccessFlags, eaccess};

use super::finding::{Finding, Strategy};

/// The strategies that can use a directory.
pub(super) const STRATEGIES: &[Strategy] = &[Strategy {
    name: "local",
    special: "fencing tokens grow, unless the directory loses its data and the clock goes back",
}];

/// Directories that the system empties by itself.
const TEMPORARY: [&str; 4] = ["/tmp", "/var/tmp", "/run", "/dev/shm"];

pub(super) fn check(directory: &Path, is_open: bool) -> Vec<Finding> {
    // A directory that could not be opened may be on a network file system that hangs.
    if !is_open {
        return Vec::new();
    }
    let meaning = "only processes on this machine that use this directory exclude each other";
    let persistence = persistence(directory).unwrap_or_else(|error| Finding::unchecked("persistence", error));
    vec![
        Finding::note("topology", "one machine", meaning).fix("for several machines, use a server"),
        persistence.unless("the directory is deleted"),
        permissions(directory).unwrap_or_else(|error| Finding::unchecked("rights", error)),
    ]
}

fn persistence(directory: &Path) -> io::Result<Finding> {
    let found = directory.display().to_string();
    let real = directory.canonicalize()?;
    let file_system = statfs(directory)?.filesystem_type();
    let on_disk = "use a directory on a disk, such as one below /var/lib";
    let (meaning, fix) = if file_system == TMPFS_MAGIC {
        ("this directory is in memory (tmpfs), so a reboot deletes its locks and its records of runs", on_disk)
    } else if TEMPORARY.iter().any(|temporary| directory.starts_with(temporary) || real.starts_with(temporary)) {
        ("the system may empty this directory, and a service may see a private one at this path", on_disk)
    } else if file_system == OVERLAYFS_SUPER_MAGIC {
        ("this directory is on overlayfs, so a new container starts without its locks and records", "use a volume")
    } else {
        return Ok(Finding::ok(
            "persistence",
            found,
            "this directory is neither in memory nor among the usual temporary ones",
        ));
    };
    Ok(Finding::note("persistence", found, meaning).fix(fix))
}

/// A lock keeps the permissions that the directory had when its key was created. The test lock has a new key, so it
/// does not show whether the older ones can be used.
fn permissions(directory: &Path) -> io::Result<Finding> {
    const GROUP_WRITES: u32 = 0o020;
    const OTHERS_WRITE: u32 = 0o002;

    let writers = directory.metadata()?.mode() & (GROUP_WRITES | OTHERS_WRITE);
    let fix = format!(
        "as root in the store's directory, run `chown -R --reference=. . && chmod -R u{}{}+rwX .`, and repeat any \
         setfacl with -R",
        if writers & GROUP_WRITES == 0 { "" } else { "g" },
        if writers & OTHERS_WRITE == 0 { "" } else { "o" },
    );
    let mut finding = Finding::ok("rights", "read and write", "this user can use every lock in the directory");
    // The store keeps its locks in directories that are named after the first two digits of their hashes.
    let has_locks = |name: &str| name.len() == 2 && name.bytes().all(|digit| digit.is_ascii_hexdigit());
    let mut paths = children(directory, has_locks)?;
    while let Some(path) = paths.pop() {
        let Some(found) = unless_gone(path.symlink_metadata())? else { continue };
        let enter = if found.is_dir() { AccessFlags::X_OK } else { AccessFlags::empty() };
        if eaccess(&path, AccessFlags::R_OK | AccessFlags::W_OK | enter) == Err(Errno::EACCES) {
            let meaning = "this user has no access here, and so cannot use some locks";
            return Ok(Finding::danger("rights", path.display().to_string(), meaning).fix(fix));
        }
        if found.mode() & writers != writers {
            let meaning = "other users of the directory have no access here, and so cannot use some locks";
            finding = Finding::note("rights", path.display().to_string(), meaning).fix(&fix);
        }
        if found.is_dir() {
            // A hidden directory is still being prepared.
            paths.extend(unless_gone(children(&path, |name| !name.starts_with('.')))?.unwrap_or_default());
        }
    }
    Ok(finding)
}

fn children(directory: &Path, wanted: fn(&str) -> bool) -> io::Result<Vec<PathBuf>> {
    let all = fs::read_dir(directory)?.collect::<io::Result<Vec<_>>>()?;
    Ok(all.iter().filter(|child| child.file_name().to_str().is_some_and(wanted)).map(fs::DirEntry::path).collect())
}

/// Other processes rename and remove locks during the check.
fn unless_gone<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
