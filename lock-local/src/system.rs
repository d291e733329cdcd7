//! What the store needs of Linux: its clock, the user's home, and the permissions and the file system of a directory.

mod acl;

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use lock_core::ErrorKind;
use nix::fcntl::OFlag;
use nix::sys::statfs::statfs;
use nix::time::ClockId;
use nix::unistd::{AccessFlags, User, eaccess, geteuid};
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

use crate::error::{Failure, Result, step};

/// The file systems that only one kernel uses, and whose `rename` is atomic, with their numbers in `statfs`. A list of
/// the unsafe ones would miss the next network file system.
const FILE_SYSTEMS: [(&str, u32); 8] = [
    ("ext4", 0xef53),
    ("XFS", 0x5846_5342),
    ("Btrfs", 0x9123_683e),
    ("ZFS", 0x2fc1_2fc1),
    ("F2FS", 0xf2f5_2010),
    ("bcachefs", 0xca45_1a4e),
    ("tmpfs", 0x0102_1994),
    ("overlayfs", 0x794c_7630),
];

/// Bits of a file's mode.
const WRITABLE_BY_GROUP: u32 = 0o020;
const STICKY: u32 = 0o1000;

/// Takes a shared `flock` without waiting. It lasts until the file is closed.
pub(crate) fn try_lock_shared(file: &File) -> bool {
    flock(file, FlockOperation::NonBlockingLockShared).is_ok()
}

/// Whether another open file has a `flock`. If not, the caller has one until it closes the file.
pub(crate) fn is_locked(file: &File) -> bool {
    flock(file, FlockOperation::NonBlockingLockExclusive) == Err(Errno::WOULDBLOCK)
}

pub(crate) fn boot_id() -> Result<u128> {
    let path = Path::new("/proc/sys/kernel/random/boot_id");
    let text = step("read", path, || fs::read_to_string(path))?;
    text.and_then(|text| u128::from_str_radix(&text.trim().replace('-', ""), 16).ok()).ok_or_else(|| {
        Failure::new(ErrorKind::Unsupported, format!("`{}` has no boot id; mount `/proc`", path.display()))
    })
}

/// The time since the boot, as the time namespace of this process shows it.
pub(crate) fn uptime() -> Result<Duration> {
    let unsupported = |error| Failure::new(ErrorKind::Unsupported, format!("cannot read CLOCK_BOOTTIME: {error}"));
    ClockId::CLOCK_BOOTTIME.now().map(Duration::from).map_err(unsupported)
}

/// By how many microseconds the time namespace of this process shifts [`uptime`].
pub(crate) fn uptime_offset() -> Result<i64> {
    let path = Path::new("/proc/self/timens_offsets");
    // A kernel without time namespaces has no such file.
    let Some(text) = step("read", path, || fs::read_to_string(path))? else { return Ok(0) };
    // The file describes the namespace of the children, which differs after `unshare`.
    let namespace = |link: &str| step("read", Path::new(link), || fs::read_link(link));
    let is_ours = namespace("/proc/self/ns/time")? == namespace("/proc/self/ns/time_for_children")?;
    offset_in(&text).filter(|_| is_ours).ok_or_else(|| {
        let message = format!("`{}` does not describe this process; open the locks before `unshare`", path.display());
        Failure::new(ErrorKind::Unsupported, message)
    })
}

/// Reads the text of `timens_offsets`. Linux 5.6 writes the number of the clock instead of its name.
pub(crate) fn offset_in(text: &str) -> Option<i64> {
    text.lines().find_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        ["boottime" | "7", seconds, nanos] => {
            Some(seconds.parse::<i64>().ok()? * 1_000_000 + nanos.parse::<i64>().ok()? / 1_000)
        }
        _ => None,
    })
}

/// The home of the effective user, from the user database. `HOME` differs between `sudo`, cron and a login.
pub(crate) fn home() -> Option<PathBuf> {
    Some(User::from_uid(geteuid()).ok()??.dir).filter(|home| home.is_absolute())
}

/// Opens a file, but not through a symbolic link.
pub(crate) fn open(options: &mut OpenOptions, path: &Path) -> io::Result<File> {
    options.custom_flags((OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK).bits()).open(path)
}

/// Creates the directory of a store for this user alone, if it is missing.
pub(crate) fn create_directory(directory: &Path) -> Result<()> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(directory);
    created.map_err(|error| {
        Failure::io_with_advice("create the directory", directory, error, &advice_for_access(directory))
    })
}

/// Checks that a directory can keep locks.
pub(crate) fn check_directory(directory: &Path) -> Result<Access> {
    let failed = |action, error| Failure::io_with_advice(action, directory, error, &advice_for_access(directory));
    let refused = |reason| Err(Failure::new(ErrorKind::Rejected, format!("`{}` {reason}", directory.display())));
    let file_system = statfs(directory).map_err(|error| failed("examine", error.into()))?.filesystem_type().0 as u32;
    if FILE_SYSTEMS.iter().all(|(_, known)| *known != file_system) {
        return refused(format!(
            "is on a network, FUSE or unknown file system (type {file_system:#x}), where a lock could have two \
             holders; use a directory on one of {}, or a store with a server",
            FILE_SYSTEMS.map(|(name, _)| name).join(", ")
        ));
    }
    let found = fs::metadata(directory).map_err(|error| failed("examine", error))?;
    if found.mode() & STICKY != 0 {
        return refused("has the sticky bit, like `/tmp`; give the locks their own directory".to_owned());
    }
    let all = AccessFlags::R_OK | AccessFlags::W_OK | AccessFlags::X_OK;
    eaccess(directory, all).map_err(|error| failed("write to the directory", error.into()))?;
    Ok(Access { directory: directory.to_owned(), user: found.uid(), group: found.gid(), mode: found.mode() & 0o2777 })
}

/// How this user gets access to the directory of a store. No command is recursive, because the path may be mistaken.
pub(crate) fn advice_for_access(directory: &Path) -> String {
    let path = format!("'{}'", directory.display().to_string().replace('\'', r"'\''"));
    let remedy = match fs::metadata(directory) {
        Ok(found) if found.mode() & WRITABLE_BY_GROUP != 0 => {
            "give this user the access that its other users have, by their group or its ACL".to_owned()
        }
        Ok(_) => format!(
            "if it is only for locks, share it as root with a group of its users, with `chgrp GROUP {path} && chmod \
             g+rwx {path}`, and then run `hasp doctor` as this user"
        ),
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            "let this user enter each directory above it".to_owned()
        }
        Err(_) => format!("create it as root for a group of its users, with `install -d -m 2770 -g GROUP {path}`"),
    };
    format!("{remedy}, or name another directory in all clients")
}

/// The owner, the mode and the ACL of a store's directory. Everything in it gets the same, so that every user of the
/// directory can change every lock, whatever the umask of its creator.
#[derive(Debug)]
pub(crate) struct Access {
    directory: PathBuf,
    user: u32,
    group: u32,
    mode: u32,
}

impl Access {
    pub(crate) fn apply_to(&self, file: &File) -> io::Result<()> {
        let mut mode = if file.metadata()?.is_dir() { self.mode } else { self.mode & 0o666 };
        match fchown(file, geteuid().is_root().then_some(self.user), Some(self.group)) {
            Ok(()) => {}
            // This process is not in the group, or its user namespace does not map the group. The file keeps the group
            // of the process, which gets only what all other users get.
            Err(error) if matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::InvalidInput) => {
                let is_inherited = file.metadata()?.gid() == self.group;
                mode = if is_inherited { mode } else { mode & 0o707 | (mode & 0o007) << 3 };
            }
            Err(error) => return Err(error),
        }
        file.set_permissions(Permissions::from_mode(mode))?;
        // The file system may lack ACLs, or the user namespace may not map one of the ids. This user can still use the
        // lock.
        if let Err(error) = acl::copy(&self.directory, file) {
            tracing::debug!(%error, "a new lock gets no ACL, so some users of its directory may lack access");
        }
        Ok(())
    }
}
