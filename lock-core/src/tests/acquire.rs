use std::sync::{Arc, Mutex};

use super::store::{Step, Store};
use super::{TTL, locks, locks_with, ms, settle, since};
use crate::{Effect, ErrorKind, Lease, Moment, Options, Owner, Release};

#[tokio::test(start_paused = true)]
async fn contention_is_not_an_error_of_try_acquire() {
    let (store, other) = (Store::new(), Store::new());
    store.seize("k", TTL * 100);
    assert!(locks(&store).lock("k").unwrap().try_acquire().await.unwrap().is_none());
    assert!(locks(&other).lock("k").unwrap().try_acquire().await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_wait_times_out_at_the_callers_timeout_and_leaves_nothing_behind() {
    let store = Store::new();
    store.seize("k", TTL * 100);
    let start = Moment::now();
    let error = locks(&store).lock("k").unwrap().acquire_within(ms(2_000)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::TimedOut);
    assert!(error.to_string().contains("`k`") && error.to_string().contains("2s"), "{error}");
    assert!(since(start) >= ms(2_000) && since(start) <= ms(2_002));
    settle().await;
    assert_eq!(store.waiting(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_timeout_beyond_the_clocks_range_means_no_timeout() {
    let store = Store::new();
    store.seize("k", TTL);
    let guard = locks(&store).lock("k").unwrap().acquire_within(std::time::Duration::MAX).await.unwrap();
    assert!(guard.is_held());
}

#[tokio::test(start_paused = true)]
async fn tasks_of_one_process_queue_in_memory_and_only_the_first_contends() {
    let store = Store::new();
    let lock = locks(&store).lock("k").unwrap();
    let first = lock.acquire().await.unwrap();
    let order = Arc::new(Mutex::new(Vec::new()));
    let mut tasks = Vec::new();
    for index in 0..10 {
        let (lock, order) = (lock.clone(), Arc::clone(&order));
        tasks.push(tokio::spawn(async move {
            let guard = lock.acquire().await.unwrap();
            order.lock().unwrap().push(index);
            assert_eq!(guard.release().await.unwrap(), Release::Released);
        }));
        settle().await;
    }
    assert_eq!(store.waiting(), 0, "no waiter asks the store while this process holds the lock");
    assert_eq!(first.release().await.unwrap(), Release::Released);
    for task in tasks {
        task.await.unwrap();
    }
    assert_eq!(*order.lock().unwrap(), (0..10).collect::<Vec<_>>());
    assert_eq!(store.calls("acquire").len(), 11);
}

#[tokio::test(start_paused = true)]
async fn an_attempt_on_a_key_that_this_process_holds_or_releases_sends_no_request() {
    let store = Store::new();
    let lock = locks(&store).lock("k").unwrap();
    let guard = lock.acquire().await.unwrap();
    assert!(lock.try_acquire().await.unwrap().is_none());
    store.script("release", [Step::Slow(ms(100), ms(100))]);
    let release = tokio::spawn(guard.release());
    settle().await;
    assert!(lock.try_acquire().await.unwrap().is_none());
    assert!(store.calls("try_acquire").is_empty());
    assert_eq!(release.await.unwrap().unwrap(), Release::Released);
    assert!(lock.try_acquire().await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn an_attempt_behind_a_waiter_asks_the_store() {
    let store = Store::new();
    store.seize("k", TTL * 100);
    let lock = locks(&store).lock("k").unwrap();
    let waiter = tokio::spawn({
        let lock = lock.clone();
        async move { lock.acquire().await }
    });
    settle().await;
    assert!(lock.try_acquire().await.unwrap().is_none());
    assert_eq!(store.calls("try_acquire").len(), 1);
    waiter.abort();
}

#[tokio::test(start_paused = true)]
async fn a_lost_lock_leaves_the_local_queue_even_if_its_guard_is_not_dropped() {
    let store = Store::new();
    let lock = locks(&store).lock("k").unwrap();
    let zombie = lock.clone().with_lease(Lease::fixed(TTL)).acquire().await.unwrap();
    let next = lock.acquire_within(TTL * 2).await.unwrap();
    assert!(next.is_held() && !zombie.is_held());
}

#[tokio::test(start_paused = true)]
async fn a_lock_leaves_the_local_queue_after_the_first_attempt_to_release_it() {
    let store = Store::new();
    let lock = locks(&store).lock("k").unwrap();
    let guard = lock.acquire().await.unwrap();
    store.script("release", [Step::ReplyLost(ms(0))]);
    let start = Moment::now();
    let release = tokio::spawn(guard.release());
    let next = lock.acquire().await.unwrap();
    assert_eq!(since(start), ms(0), "the next task does not wait for the repeated release");
    // The repeat finds another holder before the deadline, so the lost reply was a success.
    assert_eq!(release.await.unwrap().unwrap(), Release::Released);
    assert!(next.is_held() && store.holds("k"));
}

#[tokio::test(start_paused = true)]
async fn an_explicit_owner_never_queues_and_may_re_enter() {
    let store = Store::new();
    let me = Owner::random();
    let lock = locks(&store).lock("k").unwrap().with_owner(&me);
    let outer = lock.acquire().await.unwrap();
    let inner = lock.acquire().await.unwrap();
    let third = lock.try_acquire().await.unwrap().unwrap();
    assert_eq!(outer.fencing_token(), inner.fencing_token());
    for guard in [outer, inner, third] {
        assert!(store.holds("k"));
        assert_eq!(guard.release().await.unwrap(), Release::Released);
    }
    assert!(!store.holds("k"));
}

#[tokio::test(start_paused = true)]
async fn an_owner_is_unsupported_where_the_backend_is_not_reentrant() {
    let store = Store::new().with_guarantees(|guarantees| guarantees.reentrant = false);
    let lock = locks(&store).lock("k").unwrap().with_owner(&Owner::random());
    assert_eq!(lock.acquire().await.unwrap_err().kind(), ErrorKind::Unsupported);
    assert_eq!(lock.try_acquire().await.unwrap_err().kind(), ErrorKind::Unsupported);
    assert!(store.operations().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_repeat_after_a_lost_reply_counts_once_and_restarts_the_deadline() {
    let store = Store::new();
    store.script("acquire", [Step::ReplyLost(ms(300))]);
    let guard = locks(&store).lock("k").unwrap().acquire().await.unwrap();
    let acquires = store.calls("acquire");
    assert_eq!(acquires[0].claim, acquires[1].claim);
    assert_eq!(guard.deadline().saturating_duration_since(acquires[1].at), ms(988));
    // One release frees the lock. An abandon follows, because a copy of the first request may still be applied.
    assert_eq!(guard.release().await.unwrap(), Release::Released);
    assert!(!store.holds("k"));
    settle().await;
    assert_eq!(store.operations(), ["acquire", "acquire", "release", "abandon"]);
    // The same happens if the guard is dropped.
    let store = Store::new();
    store.script("acquire", [Step::ReplyLost(ms(300))]);
    drop(locks(&store).lock("k").unwrap().acquire().await.unwrap());
    settle().await;
    assert_eq!(store.operations(), ["acquire", "acquire", "release", "abandon"]);
}

#[tokio::test(start_paused = true)]
async fn acquire_retries_only_unavailable() {
    let store = Store::new();
    store.script("acquire", [Step::Rejected]);
    let lock = locks(&store).lock("k").unwrap();
    assert_eq!(lock.acquire().await.unwrap_err().kind(), ErrorKind::Rejected);
    assert_eq!(store.calls("acquire").len(), 1);
    store.script("try_acquire", [Step::ReplyLost(ms(0))]);
    let error = lock.try_acquire().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    assert_eq!(store.calls("try_acquire").len(), 1);
    // The effect of the failed attempt is unknown, so it is undone.
    settle().await;
    assert!(!store.holds("k"));
    assert_eq!(store.calls("abandon").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_timeout_of_zero_means_one_attempt() {
    let store = Store::new();
    // As over a network, an answer takes some time.
    store.always("try_acquire", Step::Slow(ms(5), ms(5)));
    let (locks, other) = (locks(&store), locks(&store));
    let lock = locks.lock("k").unwrap();
    let guard = lock.acquire_within(ms(0)).await.unwrap();
    assert!(guard.is_held());
    // Both cases are contention: this process holds the lock, or another client does.
    for (lock, says) in [(&lock, "this process holds"), (&other.lock("k").unwrap(), "another client holds the lock")] {
        let error = lock.acquire_within(ms(0)).await.unwrap_err();
        assert_eq!((error.kind(), error.operation()), (ErrorKind::TimedOut, "acquire"), "{error}");
        assert!(error.to_string().contains(says), "{error}");
    }
    assert_eq!(store.operations(), ["try_acquire", "try_acquire"]);
    // A store that does not answer is a failure, reported at the backend's own timeout.
    store.always("try_acquire", Step::RequestLost(ms(1_000)));
    let start = Moment::now();
    assert_eq!(locks.lock("other").unwrap().acquire_within(ms(0)).await.unwrap_err().kind(), ErrorKind::Unavailable);
    assert_eq!(since(start), ms(1_000));
}

#[tokio::test(start_paused = true)]
async fn invalid_options_are_refused_before_any_request() {
    let store = Store::new();
    for (options, message) in [
        (Options::new().with_max_hold(ms(0)), "`max_hold` of 0ns leaves no time to work; set 10ms or more"),
        (Options::new().with_max_hold(ms(9)), "`max_hold` of 9ms"),
        (Options::new().with_label("x".repeat(257)), "the label has 257 bytes, but the maximum is 256"),
    ] {
        let lock = locks_with(&store, options).lock("k").unwrap();
        for error in [
            lock.acquire().await.unwrap_err(),
            lock.acquire_within(ms(0)).await.unwrap_err(),
            lock.try_acquire().await.unwrap_err(),
        ] {
            assert_eq!((error.kind(), error.effect()), (ErrorKind::InvalidInput, Effect::None), "{error}");
            assert!(error.to_string().contains(message), "{error}");
        }
    }
    assert!(store.operations().is_empty());
    let options = Options::new().with_max_hold(Options::MIN_MAX_HOLD).with_label("x".repeat(256));
    assert!(locks_with(&store, options).lock("k").unwrap().acquire().await.unwrap().is_held());
}

/// An attempt on a lock that this process holds needs no I/O. Unless it yields, the holder never runs.
#[tokio::test(start_paused = true)]
async fn a_loop_of_attempts_lets_the_holder_run() {
    let store = Store::new();
    let lock = locks(&store).lock("k").unwrap();
    let guard = lock.acquire().await.unwrap();
    let holder = tokio::spawn(async move { guard.release().await });
    while lock.try_acquire().await.unwrap().is_none() {}
    assert_eq!(holder.await.unwrap().unwrap(), Release::Released);
}

/// A copy of a virtual machine's snapshot would continue a sequence with the same numbers.
#[tokio::test(start_paused = true)]
async fn no_store_gets_claims_in_a_sequence() {
    let store = Store::new().with_guarantees(|guarantees| guarantees.request_limit = ms(0));
    let lock = locks(&store).lock("k").unwrap();
    let mut ids = Vec::new();
    for _ in 0..3 {
        let guard = lock.acquire().await.unwrap();
        ids.push(guard.grant().claim.id.bits());
        guard.release().await.unwrap();
    }
    assert_ne!(ids[1].wrapping_sub(ids[0]), ids[2].wrapping_sub(ids[1]));
}
