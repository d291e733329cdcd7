//! The disk is full, or another program changes the directory.

use std::os::unix::fs::symlink;

use lock_core::{Effect, ErrorKind};

use super::*;

#[test]
fn a_disk_that_is_full_from_any_write_on_gives_an_error_and_leaves_no_draft() {
    let mut effects = Vec::new();
    for mut writes in 0.. {
        let store = Store::new();
        let hook = move |action: &str| {
            writes -= i32::from(["create", "write", "rename"].iter().any(|write| action.starts_with(write)));
            if writes < 0 && !action.starts_with("remove") { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
        };
        let Err(failure) = with_hook(hook, || store.acquire("key")) else { break };
        let error = failure.during("acquire");
        assert_eq!((error.kind(), error.is_temporary()), (ErrorKind::Rejected, true));
        let text = error.to_string();
        assert!(text.contains(store.directory.path.to_str().unwrap()) && text.contains("free some space"), "{text}");
        assert!(tree(&store.directory.path).iter().all(|path| !path.to_str().unwrap().contains(".hasp-new-")));
        assert_eq!(store.remaining("key").is_some(), error.effect() == Effect::Unknown, "{text}");
        effects.push(error.effect());
    }
    assert!(effects.contains(&Effect::None) && effects.contains(&Effect::Unknown), "{effects:?}");
}

#[test]
fn a_foreign_file_beside_a_state_is_an_error_until_it_is_removed() {
    let store = Store::new();
    let held = store.hold("key");
    for name in ["notes.txt", "v1.0.5.free", "v1.0000000000000000.-5.free", "v1.0000000000000000.5.free~"] {
        let file = store.entry("key").path.join(name);
        fs::write(&file, "").unwrap();
        let error = error_of(store.acquire("key"));
        assert!(error.to_string().contains(&format!("`{}` is in the place of a lock", file.display())), "{error}");
        fs::remove_file(file).unwrap();
    }
    assert_eq!(store.release(&held), Release::Released);
}

#[test]
fn a_restored_state_beside_the_present_one_is_an_error() {
    let store = Store::new();
    store.hold("key");
    fs::write(store.entry("key").file(&State::free(1)), "hasp\nkey\n").unwrap();
    assert!(error_of(store.acquire("key")).to_string().contains("has several states"));
}

#[test]
fn a_link_in_the_place_of_a_state_a_key_or_a_shard_is_not_followed() {
    for level in 0..3 {
        let store = Store::new();
        store.release(&store.hold("key"));
        let file = store.entry("key").file(&store.state("key").unwrap());
        let (link, target) = (file.ancestors().nth(level).unwrap(), store.directory.path.join("elsewhere"));
        fs::rename(link, &target).unwrap();
        symlink(&target, link).unwrap();
        let error = error_of(store.acquire("key"));
        assert!(error.to_string().contains(&format!("`{}` is in the place of a lock", link.display())), "{error}");
    }
}

#[test]
fn other_files_in_the_directory_are_left_alone() {
    let store = Store::new();
    let shard = store.entry("key").path.parent().unwrap().to_owned();
    for directory in [store.directory.path.join("empty"), shard.join("empty")] {
        fs::create_dir_all(directory).unwrap();
    }
    fs::write(store.directory.path.join("notes.txt"), "").unwrap();
    let before = tree(&store.directory.path);
    let held = [store.hold("key"), store.hold("in another shard")];
    assert!(before.iter().all(|path| path.exists()));
    assert_eq!(protocol::list(&store.directory, &shard).unwrap(), [held[0].claim.key.clone()]);
}

#[test]
fn after_the_directory_is_deleted_the_holder_has_lost_and_no_running_client_takes_its_lock() {
    let store = Store::new();
    let first = store.hold("key");
    fs::remove_dir_all(&store.directory.path).unwrap();
    pass(Duration::from_millis(1));
    let error = error_of(protocol::acquire(&store.directory, &first.claim, TTL));
    assert!(error.is_temporary() && error.to_string().contains("was deleted"), "{error}");
    assert!(!store.renew(&first, TTL));

    let new_client = Directory::open(&store.directory.path, Options::new()).unwrap();
    assert!(store.hold("key").token > first.token);
    assert_eq!(protocol::acquire(&new_client, &first.claim, TTL).unwrap().token(), None);
}

#[test]
fn the_next_grant_repairs_a_file_that_a_power_failure_has_emptied() {
    let store = Store::new();
    store.release(&store.hold("key"));
    let entry = store.entry("key");
    fs::write(entry.file(&store.state("key").unwrap()), "").unwrap();
    let held = store.hold("key");
    assert_eq!(protocol::list(&store.directory, entry.path.parent().unwrap()).unwrap(), [held.claim.key]);
}
