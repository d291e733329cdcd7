//! What the tests of waiting have in common.

use std::fmt::Debug;
use std::time::Duration;

use lock_core::{LockKey, Locks};
use lock_testkit::support::eventually;

/// How often a busy client steps back.
pub(crate) const PERIOD: Duration = Duration::from_millis(1_800);
/// Longer than a period. A client that has held or wanted a lock for so long steps back after its release.
pub(crate) const LONG_TURN: Duration = PERIOD.saturating_add(Duration::from_millis(100));
/// How long a client that steps back leaves the lock free.
pub(crate) const GAP: Duration = Duration::from_millis(80);

/// Polls `endless` only until `step` has ended. A borrowed waiter then stops, but keeps its subscription.
pub(crate) async fn meanwhile<T>(endless: impl Future<Output: Debug>, step: impl Future<Output = T>) -> T {
    tokio::select! {
        biased;
        ended = endless => panic!("a call has ended too early: {ended:?}"),
        result = step => result,
    }
}

/// Waits until the lock's count of waiters meets the condition.
pub(crate) async fn until_counted(observer: &Locks, key: &str, condition: impl Fn(Option<u64>) -> bool + Send + Sync) {
    let key = LockKey::new(key).expect("the key is valid");
    let is_met = async || condition(observer.backend().inspect(&key).await.expect("the store answers").waiters);
    eventually("the count of the waiters is as expected", is_met).await;
}
