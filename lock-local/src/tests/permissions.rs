//! Who may use a directory.

use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};

use super::*;

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
}

/// No umask gives both results. Only root can give the directory to another user.
#[test]
fn everything_in_a_directory_gets_its_owner_and_its_mode() {
    for (of_directories, of_files) in [(0o2770, 0o660), (0o777, 0o666), (0o700, 0o600)] {
        let store = Store::new();
        if nix::unistd::geteuid().is_root() {
            chown(&store.directory.path, Some(1), Some(2)).unwrap();
        }
        set_mode(&store.directory.path, of_directories);
        store.hold("key");
        let describe = |path: &PathBuf| fs::metadata(path).map(|it| (it.uid(), it.gid(), it.mode() & 0o7777)).unwrap();
        let (user, group, _) = describe(&store.directory.path);
        let found: Vec<_> = tree(&store.directory.path).iter().map(describe).collect();
        assert_eq!(found, [of_files, of_directories, of_directories].map(|mode| (user, group, mode)));
    }
}

#[test]
fn a_new_directory_is_private() {
    let temporary = tempfile::tempdir().unwrap();
    let directory = temporary.path().join("state/locks");
    Directory::open(&directory, Options::new()).unwrap();
    assert_eq!(fs::metadata(&directory).unwrap().mode() & 0o777, 0o700);
}

#[test]
fn the_advice_for_access_takes_no_locks_away_from_other_users() {
    let temporary = tempfile::tempdir().unwrap();
    let advice = || crate::system::advice_for_access(temporary.path());
    set_mode(temporary.path(), 0o755);
    assert!(advice().contains("chgrp") && !advice().contains(" -R"), "{}", advice());

    set_mode(temporary.path(), 0o2770);
    assert!(advice().contains("its other users have") && !advice().contains("chgrp"), "{}", advice());
}
