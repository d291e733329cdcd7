use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::FutureExt;

use super::store::{Step, Store};
use super::{TTL, locks, ms, pass, settle};
use crate::{ErrorKind, Lease};

#[tokio::test(start_paused = true)]
async fn run_returns_the_value_and_releases() {
    let store = Store::new();
    let lock = locks(&store).lock("k").unwrap();
    let name = String::from("borrowed");
    let value = lock.run(async |guard| (guard.is_held(), name.len())).await.unwrap();
    assert_eq!(value, (true, 8));
    assert!(store.is_empty());
}

#[tokio::test(start_paused = true)]
async fn the_work_is_cancelled_when_the_lock_is_lost() {
    let store = Store::new();
    let lock = locks(&store).lock("k").unwrap();
    let reached = AtomicBool::new(false);
    store.always("renew", Step::RequestLost(ms(60_000)));
    let work = async |_: &crate::LockGuard| {
        pass(TTL * 100).await;
        reached.store(true, Ordering::Relaxed);
    };
    assert_eq!(lock.run(work).await.unwrap_err().kind(), ErrorKind::Lost);
    assert!(!reached.load(Ordering::Relaxed));
}

#[tokio::test(start_paused = true)]
async fn a_body_that_finishes_on_a_lost_lock_returns_lost() {
    let store = Store::new();
    let lock = locks(&store).lock("k").unwrap().with_lease(Lease::fixed(TTL));
    // The body does not await, so it cannot be cancelled. The store keeps the entry until the drift allowance has
    // passed.
    let body = async |guard: &crate::LockGuard| {
        tokio::task::yield_now().await;
        while guard.is_held() {
            tokio::time::advance(ms(1)).now_or_never();
        }
    };
    assert_eq!(lock.run(body).await.unwrap_err().kind(), ErrorKind::Lost);
    assert!(store.holds("k"));
}

#[tokio::test(start_paused = true)]
async fn run_returns_lost_if_the_release_finds_the_lock_not_held() {
    let store = Store::new();
    let error = locks(&store).lock("k").unwrap().run(async |_| store.clear("k")).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Lost);
    assert!(error.to_string().contains("`k`"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn run_returns_the_value_if_the_release_fails_for_another_reason() {
    let store = Store::new();
    store.script("release", [Step::Rejected]);
    let locks = locks(&store);
    assert_eq!(locks.lock("k").unwrap().run(async |_| 7).await.unwrap(), 7);
    settle().await;
    assert!(!store.holds("k"));
}

#[tokio::test(start_paused = true)]
async fn a_panic_releases_the_lock_and_is_propagated() {
    let store = Store::new();
    let lock = Arc::new(locks(&store).lock("k").unwrap());
    let task = tokio::spawn(async move { lock.run(async |_| panic!("the body")).await });
    assert!(task.await.unwrap_err().is_panic());
    settle().await;
    assert!(store.is_empty());
}

#[tokio::test(start_paused = true)]
async fn run_can_be_spawned() {
    let store = Store::new();
    let lock = locks(&store).lock("k").unwrap();
    let value = tokio::spawn(async move {
        lock.run(async |guard| {
            pass(ms(10)).await;
            guard.is_held()
        })
        .await
    });
    assert!(value.await.unwrap().unwrap());
}

#[tokio::test(start_paused = true)]
async fn run_of_a_guard_cancels_its_work_too() {
    let store = Store::new();
    let locks = locks(&store);
    let guard = locks.lock("k").unwrap().try_acquire().await.unwrap().unwrap();
    assert_eq!(guard.run(async |guard| guard.key().as_str().len()).await.unwrap(), 1);
    assert!(store.is_empty());

    let guard = locks.lock("k").unwrap().acquire_within(ms(10)).await.unwrap();
    store.always("renew", Step::RequestLost(ms(60_000)));
    let error = tokio::spawn(guard.run(async |_| pass(TTL * 100).await)).await.unwrap().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Lost);
}

#[tokio::test(start_paused = true)]
async fn check_fails_after_the_loss() {
    let store = Store::new();
    let lock = locks(&store).lock("k").unwrap().with_lease(Lease::fixed(TTL));
    let guard = lock.acquire().await.unwrap();
    let watch = guard.watch();
    guard.check().unwrap();
    watch.check().unwrap();
    pass(TTL).await;
    for error in [guard.check().unwrap_err(), watch.check().unwrap_err()] {
        assert_eq!(error.kind(), ErrorKind::Lost);
        assert!(error.to_string().contains("check `k`: the lock is lost: its deadline passed"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_unanswered_release_does_not_delay_the_value() {
    let store = Store::new();
    let lock = locks(&store).lock("k").unwrap().with_lease(Lease::renewed(TTL * 10));
    store.always("release", Step::RequestLost(TTL * 60));
    let start = crate::Moment::now();
    assert_eq!(lock.run(async |_| 7).await.unwrap(), 7);
    assert!(super::since(start) <= ms(1_010), "{:?}", super::since(start));
}

/// As with a store whose session has ended: its answer arrives after the deadline, but the work finished before.
#[tokio::test(start_paused = true)]
async fn not_held_after_the_deadline_does_not_discard_the_value() {
    let store = Store::new();
    let lock = locks(&store).lock("k").unwrap().with_lease(Lease::fixed(TTL));
    store.script("release", [Step::Slow(TTL / 2, ms(0))]);
    let value = lock.run(async |guard| {
        pass(TTL * 3 / 4).await;
        guard.check().map(|()| 7)
    });
    assert_eq!(value.await.unwrap().unwrap(), 7);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_cancels_the_work_and_is_reported() {
    let store = Store::new();
    let locks = locks(&store);
    let lock = locks.lock("k").unwrap();
    let working = tokio::spawn(async move { lock.run(async |_| pass(TTL * 100).await).await });
    pass(ms(10)).await;
    locks.shutdown().await.unwrap();
    assert_eq!(working.await.unwrap().unwrap_err().kind(), ErrorKind::ShutDown);
}

#[tokio::test(start_paused = true)]
async fn try_run_and_run_within_start_the_body_only_with_the_lock_and_do_not_limit_it() {
    let store = Store::new();
    let locks = locks(&store);
    let lock = locks.lock("k").unwrap();
    let set = locks.all([locks.lock("a").unwrap(), lock.clone()]).unwrap();
    store.seize("k", TTL * 5 / 2);
    assert_eq!(lock.try_run(async |_| panic!("it starts")).await.unwrap(), None::<()>);
    assert_eq!(set.try_run(async |_| panic!("it starts")).await.unwrap(), None::<()>);
    assert_eq!(lock.run_within(TTL, async |_| ()).await.unwrap_err().kind(), ErrorKind::TimedOut);
    assert_eq!(set.run_within(TTL, async |_| ()).await.unwrap_err().kind(), ErrorKind::TimedOut);

    let work = async || {
        pass(TTL * 3).await;
        store.holds("k")
    };
    assert!(lock.run_within(TTL, async |_| work().await).await.unwrap());
    assert!(set.run_within(TTL, async |_| work().await).await.unwrap());
    assert_eq!(lock.try_run(async |_| work().await).await.unwrap(), Some(true));
    assert_eq!(set.try_run(async |_| work().await).await.unwrap(), Some(true));
    assert!(store.is_empty());
}
