//! `LockGuard::release_after`.

use std::time::Duration;

use super::store::{Step, Store};
use super::{TTL, locks, locks_with, ms, pass, settle, since};
use crate::{ErrorKind, Lease, LockGuard, LockKey, Locks, LossReason, Moment, Options, Release};

const DELAY: Duration = ms(10_000);

/// A store whose entries end with their client.
fn session_store() -> Store {
    Store::new().with_guarantees(|guarantees| guarantees.outlives_client = false)
}

async fn acquire(locks: &Locks, lease: Lease) -> LockGuard {
    locks.lock("k").unwrap().with_lease(lease).acquire().await.unwrap()
}

/// Checks that the store holds the lock for exactly `delay` from `start`.
async fn assert_held_until(store: &Store, start: Moment, delay: Duration) {
    pass((delay - ms(1)).saturating_sub(since(start))).await;
    assert!(store.holds("k"), "{:?}", since(start));
    pass(ms(2)).await;
    assert!(!store.holds("k"), "{:?}", since(start));
}

#[tokio::test(start_paused = true)]
async fn the_store_keeps_the_lock_for_the_delay_without_the_locks() {
    for lease in [Lease::renewed(TTL), Lease::fixed(DELAY * 100)] {
        let store = Store::new();
        let locks = locks(&store);
        let guard = acquire(&locks, lease).await;
        let (watch, start) = (guard.watch(), Moment::now());
        assert_eq!(guard.release_after(DELAY).await.unwrap(), Release::Released);
        assert_eq!((since(start), watch.lost().await), (ms(0), LossReason::Released));
        locks.shutdown().await.unwrap();
        assert!(locks.handle.driver.is_idle());
        drop(locks);
        assert_held_until(&store, start, DELAY).await;
        assert_eq!(store.operations(), ["acquire", "last_renewal", "close"]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_next_task_gets_the_lock_when_the_delay_is_over() {
    let store = Store::new();
    let locks = locks(&store);
    let guard = acquire(&locks, Lease::renewed(TTL)).await;
    let lock = locks.lock("k").unwrap();
    let next = tokio::spawn(async move { lock.acquire().await });
    settle().await;
    let start = Moment::now();
    guard.release_after(DELAY).await.unwrap();
    assert!(locks.lock("k").unwrap().try_acquire().await.unwrap().is_none());
    assert!(next.await.unwrap().unwrap().is_held());
    assert!(since(start) >= DELAY && since(start) <= DELAY + ms(2), "{:?}", since(start));
}

/// The delay is over before the store answers again.
#[tokio::test(start_paused = true)]
async fn a_repetition_after_the_delay_releases_the_lock() {
    let store = Store::new();
    let guard = acquire(&locks(&store), Lease::renewed(TTL * 10)).await;
    store.script("last_renewal", [Step::RequestLost(ms(100))]);
    assert_eq!(guard.release_after(ms(50)).await.unwrap(), Release::Released);
    assert_eq!(store.operations(), ["acquire", "last_renewal", "release"]);
    // The first request is applied, so the lock has ended by itself.
    let guard = acquire(&locks(&store), Lease::renewed(ms(80))).await;
    store.script("last_renewal", [Step::ReplyLost(ms(100))]);
    assert_eq!(guard.release_after(ms(50)).await.unwrap(), Release::Released);
}

#[tokio::test(start_paused = true)]
async fn a_repetition_never_asks_for_less_than_the_shortest_ttl() {
    let store = Store::new().with_guarantees(|guarantees| guarantees.min_ttl = ms(100));
    let guard = acquire(&locks(&store), Lease::renewed(TTL)).await;
    store.script("last_renewal", [Step::Refused]);
    assert_eq!(guard.release_after(ms(130)).await.unwrap(), Release::Released);
    let ttls: Vec<_> = store.calls("last_renewal").iter().map(|call| call.ttl).collect();
    assert_eq!(ttls, [ms(130), ms(100)]);
}

#[tokio::test(start_paused = true)]
async fn a_lost_lock_is_not_held_and_never_kept() {
    let store = Store::new();
    let guard = acquire(&locks(&store), Lease::renewed(TTL)).await;
    store.seize("k", TTL);
    assert_eq!(guard.release_after(DELAY).await.unwrap(), Release::NotHeld);
    pass(TTL).await;
    assert!(!store.holds("k"));

    // It is released by force after the first request, whose reply is lost.
    let guard = acquire(&locks(&store), Lease::renewed(TTL)).await;
    store.script("last_renewal", [Step::ReplyLost(ms(100))]);
    let released = tokio::spawn(guard.release_after(DELAY));
    pass(ms(50)).await;
    store.clear("k");
    assert_eq!(released.await.unwrap().unwrap(), Release::NotHeld);

    // The deadline has passed, but the store still has the entry.
    let guard = acquire(&locks(&store), Lease::fixed(TTL)).await;
    pass(ms(990)).await;
    assert!(!guard.is_held() && store.holds("k"));
    assert_eq!(guard.release_after(DELAY).await.unwrap(), Release::NotHeld);
    assert!(!store.holds("k"));
}

#[tokio::test(start_paused = true)]
async fn the_undo_of_an_uncertain_acquire_waits_for_the_end_of_the_delay() {
    for (step, limit) in
        [(Step::Answer, None), (Step::Slow(ms(0), ms(100)), Some(ms(10))), (Step::Refused, Some(ms(10)))]
    {
        let store = Store::new();
        let locks = locks(&store);
        store.script("acquire", [Step::ReplyLost(ms(50))]);
        let guard = acquire(&locks, Lease::renewed(TTL)).await;
        let start = Moment::now();
        store.script("last_renewal", [step]);
        match limit {
            // The caller is gone, and the keeper continues.
            Some(limit) => assert!(tokio::time::timeout(limit, guard.release_after(DELAY)).await.is_err()),
            None => assert_eq!(guard.release_after(DELAY).await.unwrap(), Release::Released),
        }
        pass(DELAY - ms(10) - since(start)).await;
        assert!(store.holds("k") && store.calls("abandon").is_empty(), "{:?}", store.operations());
        pass(ms(20)).await;
        assert!(!store.calls("abandon").is_empty());
        // A shutdown waits neither for the end of the delay nor for the undo.
        store.script("acquire", [Step::ReplyLost(ms(50))]);
        let guard = acquire(&locks, Lease::renewed(TTL)).await;
        guard.release_after(DELAY).await.unwrap();
        let start = Moment::now();
        locks.shutdown().await.unwrap();
        assert_eq!(since(start), ms(0));
        assert!(store.holds("k"));
    }
}

/// The future is dropped before its request is sent, during the request, and in the pause after a failed one.
#[tokio::test(start_paused = true)]
async fn the_keeper_continues_for_a_caller_that_is_gone() {
    for (steps, limit) in [
        (vec![Step::Slow(ms(0), ms(50))], ms(0)),
        (vec![Step::Slow(ms(0), ms(50))], ms(20)),
        (vec![Step::Refused], ms(10)),
        (vec![Step::RequestLost(ms(50)), Step::Refused], ms(20)),
    ] {
        let store = Store::new();
        let locks = locks(&store);
        let guard = acquire(&locks, Lease::renewed(TTL)).await;
        store.script("last_renewal", steps);
        let start = Moment::now();
        let _elapsed = tokio::time::timeout(limit, guard.release_after(DELAY)).await.unwrap_err();
        drop(locks);
        assert_held_until(&store, start, DELAY).await;
        assert!(store.calls("release").is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn the_keeper_continues_after_an_outage_that_the_caller_does_not_wait_for() {
    let store = Store::new();
    let locks = locks_with(&store, Options::new().with_unavailable_after(TTL));
    let guard = acquire(&locks, Lease::fixed(DELAY)).await;
    store.always("last_renewal", Step::Refused);
    let start = Moment::now();
    assert_eq!(guard.release_after(DELAY * 2).await.unwrap_err().kind(), ErrorKind::Unavailable);
    assert!(since(start) <= TTL, "{:?}", since(start));
    pass(TTL).await;
    store.always("last_renewal", Step::Answer);
    assert_held_until(&store, start, DELAY * 2).await;
}

#[tokio::test(start_paused = true)]
async fn a_delay_of_zero_releases_and_one_above_the_maximum_is_refused() {
    let store = Store::new();
    let guard = acquire(&locks(&store), Lease::renewed(TTL)).await;
    assert_eq!(guard.release_after(ms(0)).await.unwrap(), Release::Released);
    assert_eq!(store.operations(), ["acquire", "release"]);
    let guard = acquire(&locks(&store), Lease::renewed(TTL)).await;
    let error = guard.release_after(Lease::MAX_TTL + ms(1)).await.unwrap_err();
    assert_eq!((error.kind(), error.key().map(LockKey::as_str)), (ErrorKind::InvalidInput, Some("k")));
    assert!(error.to_string().ends_with("365 days; use a shorter delay"), "{error}");
    settle().await;
    assert!(!store.holds("k"), "the guard is gone");
    let guard = acquire(&locks(&store), Lease::renewed(TTL)).await;
    assert_eq!(guard.release_after(Lease::MAX_TTL).await.unwrap(), Release::Released);
    assert_eq!(store.remaining("k"), Some(Lease::MAX_TTL));
}

#[tokio::test(start_paused = true)]
async fn the_driver_keeps_the_lock_if_the_store_cannot() {
    for lease in [Lease::renewed(TTL), Lease::fixed(TTL)] {
        let store = session_store();
        let locks = locks_with(&store, Options::new().with_max_hold(TTL * 2));
        let guard = acquire(&locks, lease).await;
        let start = Moment::now();
        assert_eq!(guard.release_after(DELAY).await.unwrap(), Release::Released);
        assert!(since(start) >= DELAY && since(start) <= DELAY + ms(1), "{:?}", since(start));
        assert!(!store.holds("k") && store.calls("last_renewal").is_empty());
        assert_eq!(store.calls("release").len(), 1);
    }
    // The delay is shorter than the shortest ttl.
    let store = Store::new();
    let guard = acquire(&locks(&store), Lease::renewed(TTL)).await;
    let start = Moment::now();
    assert_eq!(guard.release_after(ms(5)).await.unwrap(), Release::Released);
    assert!(since(start) >= ms(5) && since(start) <= ms(6), "{:?}", since(start));
    assert_eq!(store.operations(), ["acquire", "release"]);
}

#[tokio::test(start_paused = true)]
async fn the_keeper_keeps_the_lock_for_a_caller_that_is_gone() {
    let store = session_store();
    let locks = locks(&store);
    let guard = acquire(&locks, Lease::renewed(TTL)).await;
    let start = Moment::now();
    let _elapsed = tokio::time::timeout(TTL * 2, guard.release_after(DELAY)).await.unwrap_err();
    let driver = std::sync::Arc::downgrade(&locks.handle.driver);
    drop(locks);
    assert_held_until(&store, start, DELAY).await;
    assert_eq!(store.calls("release").len(), 1);
    pass(TTL * 2).await;
    assert!(driver.upgrade().is_none(), "the keeper has ended");
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_the_driver_keeps_ends_with_a_loss_or_a_shutdown() {
    let store = session_store();
    let locks = locks(&store);
    let guard = acquire(&locks, Lease::renewed(TTL)).await;
    let kept = tokio::spawn(guard.release_after(DELAY));
    pass(TTL).await;
    store.clear("k");
    let start = Moment::now();
    assert_eq!(kept.await.unwrap().unwrap(), Release::NotHeld);
    assert!(since(start) <= TTL, "{:?}", since(start));

    let guard = acquire(&locks, Lease::renewed(TTL)).await;
    let kept = tokio::spawn(guard.release_after(DELAY));
    pass(TTL).await;
    let start = Moment::now();
    locks.shutdown().await.unwrap();
    assert_eq!(kept.await.unwrap().unwrap_err().kind(), ErrorKind::ShutDown);
    assert!(since(start) <= ms(1) && !store.holds("k"));
}

#[tokio::test(start_paused = true)]
async fn an_unconfirmed_delay_counts_only_if_the_lease_has_covered_it() {
    for (delay, expected) in [(TTL / 2, Release::Released), (TTL * 2, Release::NotHeld)] {
        let store = Store::new();
        let guard = locks(&store).lock("k").unwrap().acquire().await.unwrap();
        store.script("last_renewal", [Step::RequestLost(TTL * 3)]);
        assert_eq!(guard.release_after(delay).await.unwrap(), expected);
    }
}
