use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::store::{Step, Store};
use super::{TTL, locks, ms, pass, settle, since};
use crate::{ErrorKind, Lease, LossReason, Moment};

#[tokio::test(start_paused = true)]
async fn shutdown_waits_for_pending_releases_and_closes_the_backend_last() {
    let store = Store::new();
    let locks = locks(&store);
    let guard = locks.lock("k").unwrap().acquire().await.unwrap();
    store.script("release", [Step::Slow(ms(100), ms(100))]);
    drop(guard);
    let start = Moment::now();
    locks.shutdown().await.unwrap();
    assert!(since(start) >= ms(200));
    assert_eq!(store.operations(), ["acquire", "release", "close"]);
}

#[tokio::test(start_paused = true)]
async fn held_locks_are_lost_with_a_reason_and_released() {
    let store = Store::new();
    let locks = locks(&store);
    let guard = locks.lock("k").unwrap().acquire().await.unwrap();
    locks.shutdown().await.unwrap();
    assert_eq!(guard.lost().await, LossReason::ShutDown);
    assert!(store.is_empty());
}

#[tokio::test(start_paused = true)]
async fn waiters_and_later_callers_get_shut_down() {
    let store = Store::new();
    store.seize("k", TTL * 100);
    let locks = locks(&store);
    let lock = locks.lock("k").unwrap();
    let waiters: Vec<_> = (0..3)
        .map(|_| {
            let lock = lock.clone();
            tokio::spawn(async move { lock.acquire().await.unwrap_err().kind() })
        })
        .collect();
    settle().await;
    locks.shutdown().await.unwrap();
    for waiter in waiters {
        assert_eq!(waiter.await.unwrap(), ErrorKind::ShutDown);
    }
    assert_eq!(lock.acquire().await.unwrap_err().kind(), ErrorKind::ShutDown);
    assert_eq!(lock.try_acquire().await.unwrap_err().kind(), ErrorKind::ShutDown);
    settle().await;
    assert_eq!(store.waiting(), 0);
}

#[tokio::test(start_paused = true)]
async fn waiters_in_the_local_queue_get_shut_down_at_once_even_if_the_store_hangs() {
    let store = Store::new();
    store.always("acquire", Step::RequestLost(TTL * 60));
    let locks = locks(&store);
    let lock = locks.lock("k").unwrap();
    let waiters: Vec<_> = (0..3)
        .map(|_| {
            let lock = lock.clone();
            tokio::spawn(async move { lock.acquire().await.unwrap_err().kind() })
        })
        .collect();
    settle().await;
    let start = Moment::now();
    let shutdown = tokio::spawn(async move { locks.shutdown().await });
    for waiter in waiters {
        assert_eq!(waiter.await.unwrap(), ErrorKind::ShutDown);
    }
    assert_eq!(since(start), ms(0));
    let error = shutdown.await.unwrap().unwrap_err();
    assert!(error.to_string().contains("waiting for 1 release; "), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_grant_that_arrives_after_the_shutdown_is_released() {
    let store = Store::new();
    store.script("try_acquire", [Step::Slow(ms(10), ms(10))]);
    let locks = locks(&store);
    let lock = locks.lock("k").unwrap();
    let acquiring = tokio::spawn(async move { lock.try_acquire().await.map(|guard| guard.is_some()) });
    settle().await;
    locks.shutdown().await.unwrap();
    assert_eq!(acquiring.await.unwrap().unwrap_err().kind(), ErrorKind::ShutDown);
    settle().await;
    assert!(store.is_empty());
}

#[tokio::test(start_paused = true)]
async fn shutdown_does_not_wait_for_requests_that_may_still_be_applied() {
    let store = Store::new();
    store.script("try_acquire", [Step::RequestLost(ms(0))]);
    let locks = locks(&store);
    assert!(locks.lock("k").unwrap().try_acquire().await.is_err());
    let start = Moment::now();
    locks.shutdown().await.unwrap();
    assert_eq!(since(start), ms(0));
    assert_eq!(store.calls("abandon").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn shutdown_ends_with_the_leases_if_the_store_is_down() {
    let store = Store::new();
    let locks = locks(&store);
    let guard = locks.lock("k").unwrap().acquire().await.unwrap();
    store.always_all(Step::Refused);
    drop(guard);
    let start = Moment::now();
    locks.shutdown().await.unwrap();
    assert!(since(start) <= TTL + ms(10), "{:?}", since(start));
}

#[tokio::test(start_paused = true)]
async fn the_keeper_ends_without_handles_and_pending_releases() {
    let store = Store::new();
    let locks = locks(&store);
    let guard = locks.lock("k").unwrap().acquire().await.unwrap();
    let metrics = tokio::runtime::Handle::current().metrics();
    assert_eq!(metrics.num_alive_tasks(), 1);
    drop(locks);
    pass(TTL * 3).await;
    assert!(guard.is_held(), "a guard keeps the keeper alive");
    drop(guard);
    settle().await;
    assert_eq!(metrics.num_alive_tasks(), 0);
    assert!(store.is_empty());
}

#[tokio::test(start_paused = true)]
async fn shutdown_waits_until_no_call_waits_at_the_store() {
    let store = Store::new();
    store.seize("k", TTL * 100);
    let locks = locks(&store);
    let lock = locks.lock("k").unwrap();
    let waiter = tokio::spawn(async move { lock.acquire().await.map(drop) });
    settle().await;
    assert_eq!(store.waiting(), 1);
    locks.shutdown().await.unwrap();
    assert_eq!(store.waiting(), 0);
    assert_eq!(waiter.await.unwrap().unwrap_err().kind(), ErrorKind::ShutDown);
}

#[tokio::test(start_paused = true)]
async fn shutdown_waits_for_a_grant_on_its_way_and_releases_it() {
    let store = Store::new();
    store.script("acquire", [Step::Slow(ms(0), ms(50))]);
    let locks = locks(&store);
    let lock = locks.lock("k").unwrap();
    tokio::spawn(async move { lock.acquire().await.map(drop) });
    settle().await;
    locks.shutdown().await.unwrap();
    assert!(!store.holds("k"));
    assert_eq!(store.operations(), ["acquire", "release", "close"]);
}

#[tokio::test(start_paused = true)]
async fn several_shutdowns_close_the_backend_once() {
    let store = Store::new();
    store.script("close", [Step::Slow(ms(50), ms(0))]);
    let locks = locks(&store);
    // The first shutdown is dropped while the backend closes. The keeper continues it.
    assert!(tokio::time::timeout(ms(10), locks.shutdown()).await.is_err());
    let (a, b) = tokio::join!(locks.shutdown(), locks.shutdown());
    a.unwrap();
    b.unwrap();
    locks.shutdown().await.unwrap();
    assert_eq!(store.operations(), ["close"]);
}

#[tokio::test(start_paused = true)]
async fn a_close_whose_caller_is_gone_runs_to_its_end() {
    let store = Store::new();
    store.script("close", [Step::Slow(ms(50), ms(0))]);
    let locks = locks(&store);
    assert!(tokio::time::timeout(ms(10), locks.shutdown()).await.is_err());
    assert!(!store.is_empty(), "`close` is still running");
    pass(ms(60)).await;
    assert!(store.is_empty());
}

#[tokio::test(start_paused = true)]
async fn shutdown_gives_up_without_answers_and_counts_what_is_left() {
    let store = Store::new();
    let locks = locks(&store);
    let mut guards = Vec::new();
    for key in ["a", "b", "c"] {
        let lock = locks.lock(key).unwrap().with_lease(Lease::renewed(TTL * 60));
        guards.push(lock.acquire().await.unwrap());
    }
    store.always("release", Step::RequestLost(TTL * 60));
    let release = tokio::spawn(guards.pop().unwrap().release());
    settle().await;
    let start = Moment::now();
    let error = locks.shutdown().await.unwrap_err();
    // Twice the request timeout, which is one second here.
    assert!(since(start) >= ms(2_000) && since(start) <= ms(2_010), "{:?}", since(start));
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    assert!(error.to_string().contains("waiting for 2 releases and 1 call; "), "{error}");
    assert_eq!(store.calls("close").len(), 1, "the backend is closed even after giving up");
    release.abort();
}

#[tokio::test(start_paused = true)]
async fn shutdown_waits_as_long_as_the_store_answers() {
    let store = Store::new();
    let locks = locks(&store);
    let mut guards = Vec::new();
    for key in 0..1_000 {
        let lock = locks.lock(key.to_string()).unwrap().with_lease(Lease::renewed(TTL * 60));
        guards.push(lock.acquire().await.unwrap());
    }
    store.always("release", Step::Slow(ms(900), ms(0)));
    locks.shutdown().await.unwrap();
    assert!(store.is_empty());
}

/// Another thread acquires locks while the shutdown starts, and drops half of them at once.
#[test]
fn locks_acquired_or_dropped_during_the_start_of_a_shutdown_are_released() {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_time().build().unwrap();
    runtime.block_on(async {
        for round in 0..lock_testkit::tier::quick_or_full(200, 1_000) {
            let store = Store::new().with_guarantees(|store| store.request_limit = TTL * 600);
            let locks = crate::Locks::new(store.clone());
            let taken = Arc::new(AtomicUsize::new(0));
            let taker = tokio::spawn({
                let (locks, taken) = (locks.clone(), Arc::clone(&taken));
                async move {
                    let mut guards = Vec::new();
                    while let Ok(guard) = locks.lock(guards.len().to_string()).unwrap().acquire().await {
                        guards.push((taken.fetch_add(1, Ordering::Relaxed) % 2 == 0).then_some(guard));
                    }
                    guards
                }
            });
            while taken.load(Ordering::Relaxed) < 5 + round % 40 {
                std::thread::yield_now();
            }
            locks.shutdown().await.unwrap();
            assert!(store.is_empty(), "round {round}: a lock is left in the store");
            let guards = taker.await.unwrap();
            assert!(
                guards.iter().flatten().all(|guard| !guard.is_held()),
                "round {round}: a guard still holds its lock"
            );
        }
    });
}

#[tokio::test(start_paused = true)]
async fn a_panic_in_close_is_an_error() {
    let store = Store::new();
    store.script("close", [Step::Panic]);
    let locks = locks(&store);
    for _ in 0..2 {
        let error = tokio::time::timeout(TTL, locks.shutdown()).await.expect("it ends").unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Backend);
        assert!(error.to_string().contains("the backend panicked: panic of the script"), "{error}");
    }
}

/// A renewal, a release and an abandon follow each other. Each takes a little less than the request timeout.
#[tokio::test(start_paused = true)]
async fn each_answer_restarts_the_timeout_of_a_shutdown() {
    let store = Store::new().with_guarantees(|guarantees| guarantees.request_limit = ms(2_000));
    let locks = locks(&store);
    store.script("acquire", [Step::ReplyLost(ms(0))]);
    let _guard = locks.lock("k").unwrap().with_lease(Lease::renewed(TTL * 60)).acquire().await.unwrap();
    store.always_all(Step::Slow(ms(1_900), ms(0)));
    pass(TTL * 20 + ms(10)).await;
    assert_eq!(store.operations().last(), Some(&"renew"));
    locks.shutdown().await.unwrap();
    assert_eq!(store.operations()[3..], ["release", "abandon", "close"]);
}

#[tokio::test(start_paused = true)]
async fn shutdown_within_leaves_the_rest_to_the_keeper() {
    let store = Store::new();
    let locks = locks(&store);
    drop(locks.lock("done").unwrap().acquire().await.unwrap());
    let _guard = locks.lock("k").unwrap().acquire().await.unwrap();
    store.script("release", [Step::Answer, Step::Slow(ms(500), ms(0))]);
    let start = Moment::now();
    let error = locks.shutdown_within(ms(100)).await.unwrap_err();
    assert_eq!((error.kind(), since(start)), (ErrorKind::Unavailable, ms(100)), "{error}");
    assert!(error.to_string().contains("waiting for 1 release; "), "{error}");
    pass(ms(500)).await;
    assert!(store.is_empty());
    assert_eq!(store.operations().iter().filter(|operation| **operation == "close").count(), 1);
    locks.shutdown_within(ms(100)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn shutdown_within_ends_as_soon_as_everything_is_released() {
    let store = Store::new();
    let locks = locks(&store);
    let _guard = locks.lock("k").unwrap().acquire().await.unwrap();
    let start = Moment::now();
    locks.shutdown_within(TTL * 60).await.unwrap();
    assert!(since(start) < ms(100));
    assert!(store.is_empty());
}

/// The last attempt of the outage has either failed already, or is still on its way.
#[tokio::test(start_paused = true)]
async fn shutdown_does_not_wait_out_the_pause_of_a_past_outage() {
    for (is_dropped, failures) in [(true, 9), (false, 6)] {
        for last in [Step::Refused, Step::RequestLost(ms(100))] {
            let store = Store::new();
            let locks = locks(&store);
            let guard = locks.lock("k").unwrap().with_lease(Lease::renewed(TTL * 600)).acquire().await.unwrap();
            store.script("release", [vec![Step::Refused; failures - 1], vec![last, Step::Refused]].concat());
            if is_dropped {
                drop(guard);
            } else {
                tokio::spawn(guard.release());
            }
            while store.calls("release").len() < failures {
                pass(ms(10)).await;
            }
            let start = Moment::now();
            locks.shutdown().await.unwrap();
            assert!(store.is_empty() && since(start) < ms(200), "{is_dropped} {last:?}: {:?}", since(start));
        }
    }
}
