//! A release's `hasp` beside today's readers and permits. To it, their group is one holder.

use lock_testkit::support::block_until;

use crate::hasp::{LOST, NOT_OBTAINED, SharedLock, token};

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

pub(crate) const TRIALS: &[(&str, Trial)] = &[("takes_turns_with_a_group", takes_turns), ("unlocks_a_hold", unlocks)];

const SHARED: &str = "--shared";
const PERMITS: &str = "--permits 2";

/// The release holds the lock, then a group of two, then the release again.
fn takes_turns(lock: &SharedLock, mode: &str) {
    let (release, today) = (lock.first, lock.second);
    let hold = format!("hold --ttl 10s {mode}");
    let (writer, before) = lock.hold(release);
    lock.start(today, &format!("run --no-wait {mode}"), &["true"]).exits_with(NOT_OBTAINED);
    let mut group = [(); 2].map(|()| lock.start(today, &hold, &[]));
    wait_for_a_waiter(lock);
    writer.exits_with(0);
    let tokens = group.each_mut().map(|hold| token(&hold.line()));
    assert_eq!(lock.status(release, "--prefix")["held"], true);

    let mut writer = lock.start(release, "hold", &[]);
    wait_for_a_waiter(lock);
    for (hold, left) in group.into_iter().zip([2, 1]) {
        lock.start(release, "run --no-wait", &["true"]).exits_with(NOT_OBTAINED);
        assert_eq!(lock.status(today, "")["holders"], left);
        assert!(writer.is_silent(), "the release holds the lock beside {left} holds");
        hold.exits_with(0);
    }
    let after = token(&writer.line());
    for token in tokens {
        lock.assert_growing(&[before, token, after]);
    }
    writer.exits_with(0);
}

/// What the release leaves of a hold that it has ended must not count in the next group.
fn unlocks(lock: &SharedLock, mode: &str) {
    let (release, today) = (lock.first, lock.second);
    let mut holder = lock.start(today, &format!("hold {mode}"), &[]);
    holder.line();
    lock.start(release, "unlock --force --yes", &[]).exits_with(0);
    let mut next = lock.start(today, "hold --no-wait --permits 1", &[]);
    next.line();
    holder.exits_with(LOST);
    next.exits_with(0);
}

/// Behind a pooler, waiters poll and are not counted.
fn wait_for_a_waiter(lock: &SharedLock) {
    if !lock.url.contains("pooler=true") {
        block_until("a client waits", || lock.status(lock.second, "")["waiters"].as_u64() != Some(0));
    }
}
