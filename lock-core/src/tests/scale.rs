//! Tests with ten thousand locks or waiters: no operation takes quadratic time, and other tasks keep running.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use futures_util::FutureExt;

use super::store::{Call, Step, Store};
use super::{TTL, locks, locks_with, ms, pass, settle};
use crate::{Lease, LockGuard, Locks, Options};

async fn hold(locks: &Locks, count: usize) -> Vec<LockGuard> {
    let mut guards = Vec::new();
    for key in 0..count {
        let lock = locks.lock(key.to_string()).unwrap().with_lease(Lease::renewed(TTL * 3_600));
        guards.push(lock.acquire().await.unwrap());
    }
    guards
}

#[tokio::test(start_paused = true)]
async fn debug_output_has_a_constant_size() {
    let store = Store::new();
    let locks = locks(&store);
    let lock = locks.lock("one").unwrap();
    let guard = lock.acquire().await.unwrap();
    let sizes = || [format!("{locks:?}"), format!("{lock:?}"), format!("{guard:?}")].map(|text| text.len());
    let before = sizes();
    let guards = hold(&locks, 10_000).await;
    for (before, after) in before.into_iter().zip(sizes()) {
        assert!(after <= before + 10, "{before} bytes became {after}");
    }
    assert!(format!("{locks:?}").contains("held: 10001"), "{locks:?}");
    drop(guards);
}

#[tokio::test(start_paused = true)]
async fn leases_of_one_moment_are_renewed_in_full_batches_that_are_spread_over_time() {
    const LEASES: usize = 10_000;
    let store = Store::new();
    let locks = locks(&store);
    let mut guards = Vec::new();
    for key in 0..LEASES {
        let lock = locks.lock(key.to_string()).unwrap().with_lease(Lease::renewed(TTL * 9));
        guards.push(lock.acquire().await.unwrap());
    }
    pass(TTL * 10).await;
    let calls = store.calls("renew");
    let renewals: usize = calls.iter().map(|call| call.batch).sum();
    assert!(renewals >= LEASES * 3, "each lease was renewed three times");
    assert!(calls.iter().all(|call| call.batch <= 256));
    assert!(calls.len() * 50 <= renewals, "{} calls for {renewals} renewals", calls.len());
    // A lease is renewed every 3 s. In no tenth of that time is half of them renewed.
    let within = |from: &Call| {
        let until = from.at.saturating_add(ms(300));
        calls.iter().filter(|call| (from.at..=until).contains(&call.at)).map(|call| call.batch).sum::<usize>()
    };
    let most = calls.iter().map(within).max().unwrap();
    assert!(most < LEASES / 2, "{most} renewals within 300 ms");
    assert!(guards.iter().all(LockGuard::is_held));
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_is_not_answered_delays_no_other_and_loses_no_lock() {
    let store = Store::new();
    let locks = locks(&store);
    let mut guards = Vec::new();
    for key in 0..1_000 {
        guards.push(locks.lock(key.to_string()).unwrap().acquire().await.unwrap());
    }
    store.script("renew", [Step::RequestLost(TTL / 3); 4]);
    pass(TTL * 5).await;
    assert!(guards.iter().all(LockGuard::is_held));
}

#[tokio::test(start_paused = true)]
async fn leases_that_end_soon_do_not_delay_an_extension() {
    let store = Store::new();
    let locks = locks(&store);
    let fixed = |key: usize, ttl| locks.lock(key.to_string()).unwrap().with_lease(Lease::fixed(ttl));
    let extended = fixed(0, TTL * 60).acquire().await.unwrap();
    let mut others = Vec::new();
    for key in 1..=256 {
        others.push(fixed(key, TTL).acquire().await.unwrap());
    }
    let mut extension = std::pin::pin!(extended.extend(TTL * 120));
    assert!(extension.as_mut().now_or_never().is_none());
    settle().await;
    assert_eq!(store.calls("renew").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_keeper_lets_other_tasks_run_while_it_releases_many_locks() {
    let store = Store::new();
    let locks = locks(&store);
    let guards = hold(&locks, 10_000).await;
    let turns = Arc::new(AtomicUsize::new(0));
    let done = Arc::new(AtomicBool::new(false));
    let other = tokio::spawn({
        let (turns, done) = (Arc::clone(&turns), Arc::clone(&done));
        async move {
            while !done.load(Ordering::Relaxed) {
                turns.fetch_add(1, Ordering::Relaxed);
                tokio::task::yield_now().await;
            }
        }
    });
    tokio::task::yield_now().await;
    let before = turns.load(Ordering::Relaxed);
    drop(guards);
    while !store.is_empty() {
        tokio::task::yield_now().await;
    }
    let turns = turns.load(Ordering::Relaxed) - before;
    done.store(true, Ordering::Relaxed);
    other.await.unwrap();
    assert!(turns >= 20, "another task had only {turns} turns while 10,000 locks were released");
}

/// A backend that collects calls for a batch wakes each of them at once. The keeper then polls only a few in a turn.
#[tokio::test(start_paused = true)]
async fn the_keeper_takes_no_more_releases_than_it_may_send() {
    let store = Store::new();
    let locks = locks(&store);
    let guards = hold(&locks, 300).await;
    store.always("release", Step::Batched(ms(400)));
    drop(guards);
    pass(ms(200)).await;
    assert_eq!(store.calls("release").len(), 256);
    assert!(locks.handle.driver.has_queued_releases(), "the keeper has made a call for each release");
    pass(ms(800)).await;
    assert!(store.is_empty(), "{store:?}");
}

#[tokio::test(start_paused = true)]
async fn concurrent_releases_are_limited_and_do_not_delay_renewals() {
    let store = Store::new();
    let locks = locks(&store);
    let guards = hold(&locks, 2_000).await;
    let kept = locks.lock("kept").unwrap().acquire().await.unwrap();
    store.always("release", Step::Slow(ms(400), ms(400)));
    drop(guards);
    pass(TTL * 10).await;
    assert!(kept.is_held());
    assert!(store.most_in_flight("release") <= 256, "{}", store.most_in_flight("release"));
    assert_eq!(store.calls("release").len(), 2_000);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_lets_other_tasks_run_and_ends_all_leases_even_if_it_is_dropped() {
    let store = Store::new();
    let locks = locks(&store);
    let guards = hold(&locks, 2_000).await;
    let mut shutdown = std::pin::pin!(locks.shutdown());
    assert!(shutdown.as_mut().now_or_never().is_none());
    assert!(guards.iter().any(LockGuard::is_held), "the first step does not end them all");
    shutdown.set(locks.shutdown());
    assert!(!guards.iter().any(LockGuard::is_held));
}

/// Each waiter has a call in flight. The locks that these calls acquire are also released with limited concurrency.
#[tokio::test(start_paused = true)]
async fn grants_of_many_cancelled_waiters_are_released_with_limited_concurrency() {
    let store = Store::new();
    let locks = locks_with(&store, Options::new());
    store.always("acquire", Step::Slow(ms(50), ms(50)));
    store.always("release", Step::Slow(ms(50), ms(50)));
    let waiters: Vec<_> = (0..2_000)
        .map(|key| {
            let lock = locks.lock(key.to_string()).unwrap().with_lease(Lease::renewed(TTL * 60));
            tokio::spawn(async move { lock.acquire().await.map(drop) })
        })
        .collect();
    pass(ms(75)).await;
    waiters.iter().for_each(tokio::task::JoinHandle::abort);
    pass(TTL * 2).await;
    assert!(store.is_empty(), "{store:?}");
    assert!(store.most_in_flight("release") <= 256, "{}", store.most_in_flight("release"));
    assert!(locks.handle.driver.is_idle());
}

#[tokio::test(start_paused = true)]
async fn ten_thousand_local_waiters_time_out_together_and_the_next_is_served() {
    let store = Store::new();
    let lock = locks(&store).lock("k").unwrap();
    let guard = lock.acquire().await.unwrap();
    let waiters: Vec<_> = (0..10_000)
        .map(|_| {
            let lock = lock.clone();
            tokio::spawn(async move { lock.acquire_within(ms(100)).await.map(drop) })
        })
        .collect();
    for waiter in waiters {
        assert!(waiter.await.unwrap().is_err());
    }
    let next = tokio::spawn(async move { lock.acquire().await.map(drop) });
    pass(ms(1)).await;
    drop(guard);
    next.await.unwrap().unwrap();
}
