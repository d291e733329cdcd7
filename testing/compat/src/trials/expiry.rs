//! On Kubernetes the clients decide when a lease has expired, so each version must understand the other's renewals.

use crate::hasp::{NOT_OBTAINED, SharedLock, token};

/// The second version waits in vain for longer than the ttl. It gets the lock when the holder is killed.
pub(crate) fn takes_over_only_after_a_crash(lock: &SharedLock) {
    let (holder, earlier) = lock.hold_with(lock.first, "--ttl 9s");
    lock.start(lock.second, "run --wait 11s", &["false"]).exits_with(NOT_OBTAINED);
    drop(holder);
    let mut next = lock.start(lock.second, "hold", &[]);
    lock.assert_growing(&[earlier, token(&next.line())]);
    next.exits_with(0);
}
