//! Readers and permits of one version beside the `hasp` of another. To 0.1.0, their group is one holder.

use lock_testkit::support::block_until;

use crate::hasp::{LOST, SharedLock, token};

type Trial = fn(&SharedLock, &str);

/// The strategies of `hasp::STRATEGIES` that have modes, and the options with which a group is held there.
pub(crate) const MODES: &[(&str, &[&str])] = &[
    ("redis-token", &[PERMITS]),
    ("redis-fair", &[SHARED, PERMITS]),
    ("cluster-token", &[PERMITS]),
    ("cluster-fair", &[SHARED]),
    ("sentinel-token", &[PERMITS]),
    ("etcd", &[SHARED, PERMITS]),
    ("etcd-raw", &[SHARED]),
    ("zookeeper", &[SHARED, PERMITS]),
    ("zookeeper-kazoo", &[SHARED]),
    ("postgres", &[SHARED, PERMITS]),
    ("pgbouncer-schema", &[PERMITS]),
];

/// The trials in which only the second version has modes.
pub(crate) const TRIALS: &[(&str, Trial)] = &[("takes_turns_with_a_group", takes_turns), ("unlocks_a_hold", unlocks)];

const SHARED: &str = "--shared";
pub(crate) const PERMITS: &str = "--permits 2";

/// Both versions are in one group. Each counts the hold of the other, and ends only its own.
pub(crate) fn shares(lock: &SharedLock, mode: &str) {
    let versions = [lock.first, lock.second];
    let [(one, earlier), (other, later)] = versions.map(|version| lock.hold_with(version, mode));
    for version in versions {
        assert_eq!(lock.status(version, "")["holders"], 2);
        lock.refuses(version, PERMITS);
    }
    one.exits_with(0);
    assert_eq!(lock.status(lock.second, "")["holders"], 1);
    lock.refuses(lock.first, "");
    other.exits_with(0);
    let (writer, after) = lock.hold(lock.first);
    lock.assert_growing(&[earlier.max(later), after]);
    writer.exits_with(0);
}

/// The first version holds the lock, then a group of two, then the first version again.
fn takes_turns(lock: &SharedLock, mode: &str) {
    let (first, second) = (lock.first, lock.second);
    let hold = format!("hold --ttl 10s {mode}");
    let (writer, before) = lock.hold(first);
    lock.refuses(second, mode);
    let mut group = [(); 2].map(|()| lock.start(second, &hold, &[]));
    wait_for_a_waiter(lock);
    writer.exits_with(0);
    let tokens = group.each_mut().map(|hold| token(&hold.line()));
    assert_eq!(lock.status(first, "--prefix")["held"], true);

    let mut writer = lock.start(first, "hold", &[]);
    wait_for_a_waiter(lock);
    for (hold, left) in group.into_iter().zip([2, 1]) {
        lock.refuses(first, "");
        assert_eq!(lock.status(second, "")["holders"], left);
        assert!(writer.is_silent(), "the first version holds the lock beside {left} holds");
        hold.exits_with(0);
    }
    let after = token(&writer.line());
    for token in tokens {
        lock.assert_growing(&[before, token, after]);
    }
    writer.exits_with(0);
}

/// What the first version leaves of a hold that it has ended must not count in the next group.
fn unlocks(lock: &SharedLock, mode: &str) {
    let (first, second) = (lock.first, lock.second);
    let mut holder = lock.start(second, &format!("hold {mode}"), &[]);
    holder.line();
    lock.start(first, "unlock --force --yes", &[]).exits_with(0);
    let (next, _) = lock.hold_with(second, "--permits 1");
    holder.exits_with(LOST);
    next.exits_with(0);
}

/// Behind a pooler, waiters poll and are not counted.
fn wait_for_a_waiter(lock: &SharedLock) {
    if !lock.url.contains("pooler=true") {
        block_until("a client waits", || lock.status(lock.second, "")["waiters"].as_u64() != Some(0));
    }
}
