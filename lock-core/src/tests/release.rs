use super::store::{Step, Store};
use super::{TTL, continuing, first_runtime, locks, locks_with, ms, pass, settle, since};
use crate::{Effect, ErrorKind, Lease, LossReason, Moment, Options, Release};

#[tokio::test(start_paused = true)]
async fn a_release_waits_for_the_renewal_in_flight_and_is_never_followed_by_one() {
    let store = Store::new();
    let guard = locks(&store).lock("k").unwrap().acquire().await.unwrap();
    store.script("renew", [Step::Slow(ms(100), ms(100))]);
    pass(ms(400)).await;
    assert_eq!(guard.release().await.unwrap(), Release::Released);
    let (renewal, release) = (store.calls("renew")[0].at, store.calls("release")[0].at);
    assert!(release.saturating_duration_since(renewal) >= ms(200));
    pass(TTL * 5).await;
    assert_eq!(store.operations(), ["acquire", "renew", "release"]);
}

#[tokio::test(start_paused = true)]
async fn a_repeat_that_finds_the_lock_gone_before_the_deadline_means_released() {
    let store = Store::new();
    let guard = locks(&store).lock("k").unwrap().acquire().await.unwrap();
    store.script("release", [Step::ReplyLost(ms(100))]);
    assert_eq!(guard.release().await.unwrap(), Release::Released);
    assert_eq!(store.calls("release").len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_repeat_that_is_answered_after_the_deadline_means_not_held() {
    let store = Store::new();
    let guard = locks(&store).lock("k").unwrap().with_lease(Lease::fixed(TTL)).acquire().await.unwrap();
    store.script("release", [Step::RequestLost(ms(800)), Step::Slow(ms(250), ms(0))]);
    assert_eq!(guard.release().await.unwrap(), Release::NotHeld);
}

#[tokio::test(start_paused = true)]
async fn a_release_is_sent_even_after_the_deadline() {
    let store = Store::new();
    let guard = locks(&store).lock("k").unwrap().with_lease(Lease::fixed(TTL)).acquire().await.unwrap();
    pass(TTL * 2).await;
    assert_eq!(guard.release().await.unwrap(), Release::NotHeld);
    assert_eq!(store.calls("release").len(), 1);
    let guard = locks(&store).lock("k").unwrap().with_lease(Lease::fixed(TTL)).acquire().await.unwrap();
    pass(TTL * 2).await;
    drop(guard);
    settle().await;
    assert_eq!(store.calls("release").len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_late_release_on_a_dead_connection_is_repeated_once() {
    let store = Store::new();
    let guard = locks(&store).lock("k").unwrap().with_lease(Lease::fixed(TTL)).acquire().await.unwrap();
    pass(TTL * 2).await;
    store.script("release", [Step::RequestLost(ms(10))]);
    assert_eq!(guard.release().await.unwrap(), Release::NotHeld);

    let guard = locks(&store).lock("k").unwrap().with_lease(Lease::fixed(TTL)).acquire().await.unwrap();
    pass(TTL * 2).await;
    let before = store.calls("release").len();
    store.always("release", Step::RequestLost(ms(10)));
    let start = Moment::now();
    assert_eq!(guard.release().await.unwrap_err().kind(), ErrorKind::Unavailable);
    assert!(since(start) <= ms(100), "{:?}", since(start));
    assert!(
        (2..=3).contains(&(store.calls("release").len() - before)),
        "two attempts, and the keeper may have started another"
    );
}

#[tokio::test(start_paused = true)]
async fn a_failed_release_returns_an_error_and_the_keeper_continues_it() {
    let store = Store::new();
    let locks = locks_with(&store, Options::new().with_unavailable_after(ms(300)));
    let guard = locks.lock("k").unwrap().acquire().await.unwrap();
    store.always("release", Step::RequestLost(ms(10)));
    let start = Moment::now();
    let error = guard.release().await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::Unknown));
    assert!(since(start) <= ms(400));
    store.always("release", Step::Answer);
    pass(ms(200)).await;
    assert!(!store.holds("k"));
    assert!(store.calls("renew").is_empty());
    // A release that arrives late compares the claim and changes nothing, so there is nothing to undo.
    let calls = store.operations().len();
    pass(TTL * 5).await;
    assert_eq!(store.operations().len(), calls);
    assert!(store.calls("abandon").is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_release_ends_in_bounded_time_with_the_store_down() {
    let store = Store::new();
    let guard = locks(&store).lock("k").unwrap().acquire().await.unwrap();
    store.always_all(Step::Refused);
    let start = Moment::now();
    assert_eq!(guard.release().await.unwrap_err().kind(), ErrorKind::Unavailable);
    assert!(since(start) <= ms(1_000), "{:?}", since(start));
}

#[tokio::test(start_paused = true)]
async fn a_watch_reports_that_its_guard_was_released() {
    let store = Store::new();
    let lock = locks(&store).lock("k").unwrap();
    let guard = lock.acquire().await.unwrap();
    let watch = guard.watch();
    assert!(watch.is_held());
    drop(guard);
    assert!(!watch.is_held() && watch.remaining().is_zero());
    assert_eq!(watch.lost().await, LossReason::Released);
    let guard = lock.acquire().await.unwrap();
    let watch = guard.watch();
    let reported = tokio::spawn(async move { watch.lost().await });
    settle().await;
    assert_eq!(guard.release().await.unwrap(), Release::Released);
    assert_eq!(reported.await.unwrap(), LossReason::Released);
}

#[tokio::test(start_paused = true)]
async fn the_release_of_a_dropped_guard_is_repeated_until_its_lease_ends() {
    let store = Store::new();
    let guard = locks(&store).lock("k").unwrap().acquire().await.unwrap();
    store.script("release", [Step::Refused, Step::Refused, Step::Refused]);
    drop(guard);
    pass(ms(600)).await;
    assert_eq!(store.calls("release").len(), 4);
    assert!(!store.holds("k") && store.calls("renew").is_empty());
    let guard = locks(&store).lock("k").unwrap().acquire().await.unwrap();
    store.always("release", Step::Refused);
    drop(guard);
    pass(TTL * 2).await;
    let tries = store.calls("release").len();
    pass(TTL * 5).await;
    assert_eq!(store.calls("release").len(), tries, "the release is not repeated after the ttl");
}

#[test]
fn a_guard_may_be_dropped_outside_any_runtime() {
    let store = Store::new();
    let locks = locks(&store);
    let first = first_runtime();
    let guard = first.block_on(async { locks.lock("k").unwrap().acquire().await.unwrap() });
    let second = continuing(&first);
    drop(first);
    drop(guard);
    assert!(store.calls("release").is_empty());
    // The release stays pending. The next use starts a keeper, which sends it.
    second.block_on(async {
        let other = locks.lock("other").unwrap().acquire().await.unwrap();
        settle().await;
        assert!(!store.holds("k"));
        drop(other);
        settle().await;
    });
    assert!(store.is_empty());
}

#[test]
fn a_guard_may_be_dropped_while_its_runtime_shuts_down() {
    let store = Store::new();
    let locks = locks(&store);
    let first = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_time().build().unwrap();
    let (held, is_held) = std::sync::mpsc::channel();
    for key in ["a", "b"] {
        let (lock, held) = (locks.lock(key).unwrap().with_lease(Lease::renewed(TTL * 600)), held.clone());
        first.spawn(async move {
            let _guard = lock.acquire().await.unwrap();
            held.send(()).unwrap();
            std::future::pending::<()>().await;
        });
    }
    is_held.recv().unwrap();
    is_held.recv().unwrap();
    drop(first);
    // Both locks are released now, or their releases are pending and the next keeper sends them.
    let second = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    second.block_on(async {
        let other = locks.lock("c").unwrap().with_lease(Lease::renewed(TTL * 600));
        assert_eq!(other.acquire().await.unwrap().release().await.unwrap(), Release::Released);
        let given_back = async {
            while store.holds("a") || store.holds("b") {
                tokio::task::yield_now().await;
            }
        };
        lock_testkit::support::soon(given_back).await;
    });
}

#[tokio::test(start_paused = true)]
async fn a_repeated_release_of_a_lost_lock_means_not_held() {
    let store = Store::new();
    let guard = locks(&store).lock("k").unwrap().acquire().await.unwrap();
    store.clear("k");
    assert_eq!(guard.lost().await, LossReason::NotHeld);
    store.script("release", [Step::ReplyLost(ms(5))]);
    assert_eq!(guard.release().await.unwrap(), Release::NotHeld);
}

/// Other locks keep the session alive, and the session keeps the entry.
#[tokio::test(start_paused = true)]
async fn a_release_is_repeated_until_it_is_answered_if_a_session_keeps_the_entry() {
    let store = Store::new().with_guarantees(|guarantees| guarantees.expiry = crate::backend::Expiry::Session);
    let locks = locks(&store);
    let guard = locks.lock("k").unwrap().acquire().await.unwrap();
    store.always("release", Step::Refused);
    drop(guard);
    pass(TTL * 60).await;
    let refused = store.calls("release").len();
    assert!(refused < 100, "the release was sent {refused} times in a minute");
    store.always("release", Step::Answer);
    pass(TTL * 2).await;
    assert_eq!(store.calls("release").len(), refused + 1);
    assert!(locks.handle.driver.is_idle());
}

#[tokio::test(start_paused = true)]
async fn a_backend_that_panics_while_it_releases_does_not_keep_the_key() {
    let store = Store::new();
    let locks = locks(&store);
    let lock = locks.lock("k").unwrap();
    let guard = lock.acquire().await.unwrap();
    let watch = guard.watch();
    store.always("release", Step::Panic);
    drop(guard);
    pass(TTL * 2).await;
    assert!(lock.try_acquire().await.unwrap().is_some());
    drop(watch);
}

/// For example without the permission to delete. The session ends with the last handle, so the keeper must not stay
/// alive because of the release.
#[tokio::test(start_paused = true)]
async fn a_refused_release_counts_as_answered_if_a_session_keeps_the_entry() {
    let store = Store::new().with_guarantees(|guarantees| guarantees.expiry = crate::backend::Expiry::Session);
    let locks = locks(&store);
    store.always("release", Step::Rejected);
    drop(locks.lock("k").unwrap().acquire().await.unwrap());
    drop(locks);
    pass(TTL * 3).await;
    assert_eq!(tokio::runtime::Handle::current().metrics().num_alive_tasks(), 0);
}
