//! Each public future is polled to its n-th await and dropped there, for every n. Afterwards the store holds nothing,
//! no call waits, and the keeper holds nothing.

use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use super::set::set;
use super::store::{Step, Store};
use super::{TTL, locks, ms, pass, settle};
use crate::{Lease, Locks, Owner};

/// Polls `future` until it has been pending `awaits` times, then drops it. Returns true if it has finished before.
async fn drop_at<F: Future>(future: F, awaits: usize) -> bool {
    let mut future = pin!(future);
    for _ in 0..awaits {
        let polled = std::future::poll_fn(|context| Poll::Ready(future.as_mut().poll(context).is_ready())).await;
        if polled {
            return true;
        }
        // Between two polls other tasks run, including the keeper. Time passes if every task waits for it.
        tokio::time::sleep(Duration::from_micros(500)).await;
    }
    false
}

async fn assert_nothing_is_left(store: &Store, locks: &Locks, what: &str, awaits: usize) {
    settle().await;
    pass(ms(200)).await;
    assert!(store.is_empty(), "{what}, dropped at await {awaits}: this is left in the store: {store:?}");
    // Abandons of requests that may still be applied are repeated until the ttl has passed.
    pass(TTL * 2).await;
    assert!(locks.handle.driver.is_idle(), "{what}, dropped at await {awaits}: this is left in the keeper: {locks:?}");
}

/// Runs `scenario` with every n until its future finishes before its n-th await.
async fn at_every_await(what: &str, mut scenario: impl AsyncFnMut(&Store, &Locks, usize) -> bool) {
    for awaits in 0..2_000 {
        // The same pauses for each n, so that no await is skipped.
        fastrand::seed(1);
        let store = Store::new().with_yields(3);
        let locks = locks(&store);
        let ended = scenario(&store, &locks, awaits).await;
        assert_nothing_is_left(&store, &locks, what, awaits).await;
        if ended {
            assert!(awaits > 3, "{what} has only {awaits} awaits: too few to test anything");
            return;
        }
    }
    panic!("{what} never ends");
}

#[tokio::test(start_paused = true)]
async fn acquire() {
    at_every_await("acquire", async |_, locks, awaits| {
        let lock = locks.lock("k").unwrap();
        drop_at(lock.acquire(), awaits).await
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn acquire_by_an_explicit_owner() {
    at_every_await("acquire by an owner", async |_, locks, awaits| {
        let lock = locks.lock("k").unwrap().with_owner(&Owner::random());
        drop_at(lock.acquire(), awaits).await
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn acquire_while_another_holds() {
    at_every_await("acquire while another holds", async |store, locks, awaits| {
        store.seize("k", ms(20));
        let lock = locks.lock("k").unwrap();
        let ended = drop_at(lock.acquire(), awaits).await;
        store.clear("k");
        ended
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn acquire_behind_another_task() {
    at_every_await("acquire behind another task", async |_, locks, awaits| {
        let lock = locks.lock("k").unwrap();
        let holder = tokio::spawn({
            let lock = lock.clone();
            async move {
                let guard = lock.acquire().await.unwrap();
                pass(ms(10)).await;
                drop(guard);
            }
        });
        settle().await;
        let ended = drop_at(lock.acquire(), awaits).await;
        holder.await.unwrap();
        // The next caller gets the lock.
        drop(tokio::time::timeout(TTL, lock.acquire()).await.expect("the queue makes progress").unwrap());
        ended
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn acquire_with_lost_replies() {
    at_every_await("acquire with lost replies", async |store, locks, awaits| {
        store.script("acquire", [Step::ReplyLost(ms(1)), Step::RequestLost(ms(1)), Step::Refused]);
        let lock = locks.lock("k").unwrap();
        drop_at(lock.acquire(), awaits).await
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn acquire_within() {
    at_every_await("acquire_within", async |store, locks, awaits| {
        store.seize("k", ms(10));
        let lock = locks.lock("k").unwrap();
        let ended = drop_at(lock.acquire_within(ms(15)), awaits).await;
        store.clear("k");
        ended
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn try_acquire() {
    at_every_await("try_acquire", async |_, locks, awaits| {
        let lock = locks.lock("k").unwrap();
        drop_at(lock.try_acquire(), awaits).await
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn release() {
    at_every_await("release", async |_, locks, awaits| {
        let guard = locks.lock("k").unwrap().acquire().await.unwrap();
        drop_at(guard.release(), awaits).await
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn release_with_lost_replies() {
    at_every_await("release with lost replies", async |store, locks, awaits| {
        store.script("release", [Step::RequestLost(ms(1)), Step::ReplyLost(ms(1))]);
        let guard = locks.lock("k").unwrap().acquire().await.unwrap();
        drop_at(guard.release(), awaits).await
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn extend() {
    at_every_await("extend", async |store, locks, awaits| {
        store.script("renew", [Step::Slow(ms(2), ms(2))]);
        let guard = locks.lock("k").unwrap().acquire().await.unwrap();
        drop_at(guard.extend(TTL * 2), awaits).await
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn run() {
    at_every_await("run", async |_, locks, awaits| {
        let lock = locks.lock("k").unwrap();
        drop_at(lock.run(async |_| pass(ms(2)).await), awaits).await
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn shutdown() {
    at_every_await("shutdown", async |store, locks, awaits| {
        store.script("release", [Step::Slow(ms(2), ms(2))]);
        drop(locks.lock("k").unwrap().acquire().await.unwrap());
        drop_at(locks.shutdown(), awaits).await
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn lost() {
    let store = Store::new();
    let locks = locks(&store);
    let guard = locks.lock("k").unwrap().acquire().await.unwrap();
    for awaits in 0..20 {
        assert!(!drop_at(guard.lost(), awaits).await);
    }
    assert!(guard.is_held());
    drop(guard);
    assert_nothing_is_left(&store, &locks, "lost", 20).await;
}

#[tokio::test(start_paused = true)]
async fn a_set_that_runs_tries_or_is_released() {
    at_every_await("run of a set", async |_, locks, awaits| {
        drop_at(set(locks, &["a", "b", "c"]).run(async |_| settle().await), awaits).await
    })
    .await;
    at_every_await("try of a set", async |store, locks, awaits| {
        store.seize("c", ms(100));
        drop_at(set(locks, &["a", "b", "c"]).try_acquire(), awaits).await
    })
    .await;
    at_every_await("release of a set", async |_, locks, awaits| {
        drop_at(set(locks, &["a", "b"]).acquire().await.unwrap().release(), awaits).await
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_set_that_waits_and_starts_again() {
    at_every_await("wait of a set", async |store, locks, awaits| {
        store.seize("b", ms(30));
        let set = locks.all(["a", "b"].map(|key| locks.lock(key).unwrap().with_lease(Lease::fixed(ms(20))))).unwrap();
        drop_at(set.acquire_within(TTL), awaits).await
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn elect() {
    at_every_await("elect", async |_, locks, awaits| {
        drop_at(locks.lock("k").unwrap().elect(async |_| settle().await), awaits).await
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn at_least_once_records_only_a_body_that_has_ended() {
    at_every_await("at_least_once", async |store, locks, awaits| {
        let (once, mut is_done) = (locks.lock("k").unwrap().once("1", ms(150)).unwrap(), false);
        let run = once.at_least_once(async |_| {
            settle().await;
            is_done = true;
            Ok::<_, ()>(())
        });
        let ended = drop_at(run, awaits).await;
        assert!(is_done || store.calls("try_acquire").is_empty());
        ended
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn at_most_once_starts_no_body_without_its_record() {
    at_every_await("at_most_once", async |store, locks, awaits| {
        let (once, mut has_started) = (locks.lock("k").unwrap().once("1", ms(150)).unwrap(), false);
        let ended = drop_at(once.at_most_once(async || has_started = true), awaits).await;
        pass(ms(10)).await;
        assert!(has_started == ended && (!has_started || store.holds(once.record_key().as_str())));
        ended
    })
    .await;
}
