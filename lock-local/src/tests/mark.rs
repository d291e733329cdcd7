use lock_core::LockKey;

use super::Store;
use crate::mark::Mark;

#[test]
fn a_key_is_marked_while_one_of_its_waiters_is_and_works_as_before() {
    let store = Store::new();
    let [held, other] = ["a", "b"].map(|name| store.hold(name));
    let is_marked = |key: &LockKey| Mark::exists(&store.directory, key);
    let key = &held.claim.key;
    let (first, second) =
        (Mark::set(&store.directory, key, false).unwrap(), Mark::set(&store.directory, key, false).unwrap());
    drop(first);
    store.release(&held);
    assert!(store.acquire("a").unwrap().is_some());
    assert!(is_marked(key) && !is_marked(&other.claim.key));
    drop(second);
    assert!(!is_marked(key));
}

#[test]
fn of_many_waiters_only_those_that_were_overtaken_keep_a_file_open() {
    let store = Store::new();
    let key = store.hold("a").claim.key;
    let marks: Vec<_> = (0..100).filter_map(|_| Mark::set(&store.directory, &key, false)).collect();
    assert_eq!(marks.len(), 32);
    assert!(Mark::set(&store.directory, &key, true).is_some());
}
