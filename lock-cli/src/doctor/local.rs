//! The checks of the local store. Opening it has checked the file system.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use lock_local::Local;
use nix::errno::Errno;
use nix::sys::statfs::{OVERLAYFS_SUPER_MAGIC, TMPFS_MAGIC, statfs};
use nix::unistd::{AccessFlags, eaccess};

use super::finding::Finding;

/// The strategies that can use a folder, and what is special about each.
pub(super) const STRATEGIES: &[(&str, &str)] =
    &[("local", "fencing tokens grow, unless the folder loses its data and the clock goes back")];

/// Folders that the system empties by itself.
const TEMPORARY: [&str; 4] = ["/tmp", "/var/tmp", "/run", "/dev/shm"];

pub(super) fn check(named: Option<&Path>, is_open: bool) -> Vec<Finding> {
    // It may be on a network file system that never answers.
    if !is_open {
        return Vec::new();
    }
    let meaning = "only processes on this machine that use this folder exclude each other";
    let topology = Finding::note("topology", "one machine", meaning).fix("for several machines, use a server");
    let found = named.map_or_else(|| "the default folder of this user".to_owned(), |named| named.display().to_string());
    let folder = || named.map_or_else(Local::default_folder, |named| Ok(named.to_owned())).map_err(io::Error::other);
    let persistence = folder().and_then(|folder| persistence(&folder, found));
    let rights = folder().and_then(|folder| rights(&folder));
    vec![
        topology,
        persistence.unwrap_or_else(|error| Finding::unchecked("persistence", error)).unless("the folder is deleted"),
        rights.unwrap_or_else(|error| Finding::unchecked("rights", error)),
    ]
}

fn persistence(folder: &Path, found: String) -> io::Result<Finding> {
    let (real, file_system) = (folder.canonicalize()?, statfs(folder)?.filesystem_type());
    let on_disk = "use a folder on a disk, such as one below /var/lib";
    let (meaning, fix) = if file_system == TMPFS_MAGIC {
        ("this folder is in memory (tmpfs), so a reboot deletes its locks and its records of runs", on_disk)
    } else if TEMPORARY.iter().any(|temporary| folder.starts_with(temporary) || real.starts_with(temporary)) {
        ("the system may empty this folder, and a service may see another one there", on_disk)
    } else if file_system == OVERLAYFS_SUPER_MAGIC {
        ("this folder is on overlayfs, so a new container starts without its locks and records", "use a volume")
    } else {
        return Ok(Finding::ok(
            "persistence",
            found,
            "this folder is neither in memory nor among the usual temporary ones",
        ));
    };
    Ok(Finding::note("persistence", found, meaning).fix(fix))
}

/// A lock keeps the rights that the folder had when its key was created. The test lock has a new key, so it does not
/// show whether the older ones can be used.
fn rights(folder: &Path) -> io::Result<Finding> {
    let writers = folder.metadata()?.mode() & 0o022;
    let fix = format!(
        "as root in the store's folder, run `chown -R --reference=. . && chmod -R u{}{}+rwX .`, and repeat any setfacl \
         with -R",
        if writers & 0o020 == 0 { "" } else { "g" },
        if writers & 0o002 == 0 { "" } else { "o" },
    );
    let mut finding = Finding::ok("rights", "read and write", "this user can use every lock in the folder");
    let mut paths = children(folder, |name| name.len() == 2 && name.bytes().all(|digit| digit.is_ascii_hexdigit()))?;
    while let Some(path) = paths.pop() {
        let Some(found) = unless_gone(path.symlink_metadata())? else { continue };
        let enter = if found.is_dir() { AccessFlags::X_OK } else { AccessFlags::empty() };
        if eaccess(&path, AccessFlags::R_OK | AccessFlags::W_OK | enter) == Err(Errno::EACCES) {
            let meaning = "this user has no access here, and so cannot use some locks";
            return Ok(Finding::danger("rights", path.display().to_string(), meaning).fix(fix));
        }
        if found.mode() & writers != writers {
            let meaning = "other users of the folder have no access here, and so cannot use some locks";
            finding = Finding::note("rights", path.display().to_string(), meaning).fix(&fix);
        }
        if found.is_dir() {
            // A hidden folder is still being prepared.
            paths.extend(unless_gone(children(&path, |name| !name.starts_with('.')))?.unwrap_or_default());
        }
    }
    Ok(finding)
}

fn children(folder: &Path, wanted: fn(&str) -> bool) -> io::Result<Vec<PathBuf>> {
    let all = fs::read_dir(folder)?.collect::<io::Result<Vec<_>>>()?;
    Ok(all.iter().filter(|child| child.file_name().to_str().is_some_and(wanted)).map(fs::DirEntry::path).collect())
}

/// Other processes rename and remove locks during the check.
fn unless_gone<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
