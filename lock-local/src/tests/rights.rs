//! Who may use a folder.

use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};

use super::*;

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
}

/// No umask gives both results. Only root can give the folder to another user.
#[test]
fn everything_in_a_folder_gets_its_owner_and_its_mode() {
    for (of_folders, of_files) in [(0o2770, 0o660), (0o777, 0o666), (0o700, 0o600)] {
        let store = Store::new();
        if nix::unistd::geteuid().is_root() {
            chown(&store.folder.path, Some(1), Some(2)).unwrap();
        }
        set_mode(&store.folder.path, of_folders);
        store.hold("key");
        let describe = |path: &PathBuf| fs::metadata(path).map(|it| (it.uid(), it.gid(), it.mode() & 0o7777)).unwrap();
        let (user, group, _) = describe(&store.folder.path);
        let found: Vec<_> = tree(&store.folder.path).iter().map(describe).collect();
        assert_eq!(found, [of_files, of_folders, of_folders].map(|mode| (user, group, mode)));
    }
}

#[test]
fn the_default_folder_must_be_private() {
    let temporary = tempfile::tempdir().unwrap();
    let folder = temporary.path().join("state/locks");
    let open = |folder: &Path| Folder::open(folder, true, Options::new());
    open(&folder).unwrap();
    assert_eq!(fs::metadata(&folder).unwrap().mode() & 0o777, 0o700);

    set_mode(&folder, 0o770);
    assert!(error_of(open(&folder)).to_string().contains("can be changed by other users"));

    set_mode(&folder, 0o700);
    // Only root can give a folder away. For every other user, the parent of the temporary folder is foreign.
    let foreign = if chown(&folder, Some(1), None).is_ok() { &folder } else { temporary.path().parent().unwrap() };
    assert!(error_of(open(foreign)).to_string().contains("belongs to user"));
}
