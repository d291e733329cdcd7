//! Tests of a task that wants a lock which its own process holds.

use std::time::Duration;

use tracing::Level;

use super::logging::Log;
use super::store::Store;
use super::{TTL, locks};
use crate::{ErrorKind, Lock, Owner};

async fn timeout_of(lock: Lock, limit: Duration) -> String {
    let error = lock.acquire_within(limit).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::TimedOut);
    error.to_string()
}

/// Pairs of locks of which the first excludes the second. Some wait in the local queue, and some at the store.
fn nestings(store: &Store) -> [(Lock, Lock); 4] {
    let lock = locks(store).lock("k").unwrap();
    let (reader, owned) = (lock.clone().shared(), || lock.clone().with_owner(&Owner::random()));
    [(lock.clone(), lock.clone()), (lock.clone(), reader.clone()), (reader, lock.clone()), (owned(), owned())]
}

#[tokio::test(start_paused = true)]
async fn a_timeout_says_whether_this_task_this_process_or_another_client_holds_the_key() {
    let store = Store::new().with_modes();
    for (outer, inner) in nestings(&store) {
        let _guard = outer.acquire().await.unwrap();
        for limit in [Duration::ZERO, TTL] {
            let own = timeout_of(inner.clone(), limit).await;
            let other = tokio::spawn(timeout_of(inner.clone(), limit)).await.unwrap();
            for message in [&own, &other] {
                assert!(message.contains("this process holds the key") && message.contains("re-entry"), "{message}");
            }
            assert!(own.contains("this task") && !other.contains("this task"), "{own}\n{other}");
            assert!(timeout_of(locks(&store).lock("k").unwrap(), limit).await.contains("another client"));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_long_wait_for_the_tasks_own_lock_causes_a_warning_and_only_one() {
    let log = Log::new(Level::WARN);
    let _default = log.start();
    for (outer, inner) in nestings(&Store::new().with_modes()) {
        let _guard = outer.acquire().await.unwrap();
        timeout_of(inner.clone(), TTL * 9).await;
        tokio::spawn(timeout_of(inner.clone(), TTL * 60)).await.unwrap();
        assert_eq!(log.take(), [""; 0]);
        for _ in 0..2 {
            tokio::time::timeout(TTL * 60, inner.acquire()).await.unwrap_err();
        }
        let lines = log.take();
        assert!(lines.len() == 1 && lines[0].contains("acquired itself") && lines[0].contains("key=k"), "{lines:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn futures_of_one_task_that_take_turns_cause_no_warning() {
    let log = Log::new(Level::WARN);
    let _default = log.start();
    let lock = locks(&Store::new()).lock("k").unwrap();
    futures_util::future::try_join_all((0..20).map(|_| lock.run(async |_| super::pass(TTL * 3).await))).await.unwrap();
    assert_eq!(log.take(), [""; 0]);
}
