//! Sets of locks.

#![allow(clippy::future_not_send, reason = "a trial runs on one thread")]

use std::cell::Cell;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt;
use tokio::time::timeout;

use super::store::{Step, Store};
use super::{TTL, locks, ms, pass, since};
use crate::{ErrorKind, Lease, LockGuard, LockSet, Locks, LossReason, Moment, Options, Owner, Release, Result, Watch};

pub(super) fn set(locks: &Locks, keys: &[&str]) -> LockSet {
    locks.all(keys.iter().map(|key| locks.lock(key).unwrap())).unwrap()
}

fn keys_of(store: &Store, operation: &'static str) -> Vec<String> {
    store.calls(operation).into_iter().map(|call| call.key).collect()
}

async fn acquire(locks: &Locks, keys: &[&str]) -> Result<Vec<LockGuard>> {
    Ok(set(locks, keys).acquire().await?.into_guards())
}

/// Notes whether a lock is still held when the work that it guards is dropped.
pub(super) struct Work<'a>(pub(super) Watch, pub(super) &'a Cell<Option<bool>>);

impl Drop for Work<'_> {
    fn drop(&mut self) {
        self.1.set(Some(self.0.is_held()));
    }
}

#[tokio::test(start_paused = true)]
async fn sets_in_opposite_orders_do_not_deadlock() {
    let store = Store::new();
    store.always("acquire", Step::Slow(ms(1), ms(1)));
    let (first, second, inside) = (locks(&store), locks(&store), Cell::new(false));
    let rounds = async |locks, keys| {
        for _ in 0..100 {
            let _held = acquire(locks, keys).await.unwrap();
            assert!(!inside.replace(true), "two holders");
            pass(ms(1)).await;
            inside.set(false);
        }
    };
    // Two clients, and a second task of the first.
    let all = async {
        tokio::join!(rounds(&first, &["a", "b"]), rounds(&second, &["b", "a"]), rounds(&first, &["b", "c", "a"]))
    };
    timeout(TTL * 60, all).await.expect("a deadlock");
}

#[tokio::test(start_paused = true)]
async fn a_set_starts_again_if_it_loses_a_lock_while_it_waits() {
    let store = Store::new();
    let locks = locks(&store);
    store.seize("c", TTL * 3);
    let thief = async {
        pass(ms(100)).await;
        store.seize("a", TTL * 5);
        pass(TTL).await;
        store.holds("b")
    };
    let (guards, is_second_kept) = tokio::join!(acquire(&locks, &["a", "b", "c"]), thief);
    assert!(guards.unwrap().iter().all(LockGuard::is_held), "a lost lock is returned");
    assert!(!is_second_kept, "it waits for an earlier key while it holds a later one");
}

#[tokio::test(start_paused = true)]
async fn a_loss_stops_the_work_before_the_other_locks_are_released() {
    let (store, was_held) = (Store::new(), Cell::new(None));
    let thief = async {
        pass(ms(100)).await;
        store.clear("a");
    };
    let set = set(&locks(&store), &["a", "b"]);
    let run = set.run(async |held| {
        let _work = Work(held.guard("b").unwrap().watch(), &was_held);
        std::future::pending::<()>().await;
    });
    let (result, ()) = tokio::join!(run, thief);
    assert_eq!(was_held.get(), Some(true), "a lock is released before the work has stopped");
    let error = result.unwrap_err();
    assert_eq!((error.kind(), error.key().unwrap().as_str()), (ErrorKind::Lost, "a"));
    pass(ms(1)).await;
    assert!(store.is_empty());
}

#[tokio::test(start_paused = true)]
async fn dropped_or_panicking_work_stops_before_the_locks_are_released() {
    for panics in [false, true] {
        let (store, was_held) = (Store::new(), Cell::new(None));
        let set = set(&locks(&store), &["a", "b"]);
        let run = set.run(async |held| {
            let _work = Work(held.guards()[1].watch(), &was_held);
            assert!(!panics, "the work panics");
            pass(TTL * 9).await;
        });
        let ended = timeout(TTL, AssertUnwindSafe(run).catch_unwind()).await;
        assert_eq!(ended.ok().map(|ended| ended.is_err()), panics.then_some(true));
        pass(ms(1)).await;
        assert!(was_held.get() == Some(true) && store.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn a_free_set_costs_one_request_for_each_key_in_the_order_of_their_bytes() {
    let store = Store::new();
    let set = set(&locks(&store), &["b", "é", "a/9", "B", "a/10", "b"]);
    let held = set.acquire_within(TTL).await.unwrap();
    assert_eq!(keys_of(&store, "acquire"), ["B", "a/10", "a/9", "b", "é"]);
    assert_eq!(store.operations().len(), 5);
    for lock in set.locks() {
        assert_eq!(held.guard(lock.key()).unwrap().key(), lock.key());
    }
    assert!(held.guard("a").is_none());
    assert_eq!(held.release().await.unwrap(), Release::Released);
    assert!(store.is_empty() && store.operations().len() == 10);
}

#[test]
fn a_set_that_cannot_work_is_refused() {
    let store = Store::new();
    let (locks, other) = (locks(&store), locks(&store));
    let lock = |key: &str| locks.lock(key).unwrap();
    let numbered = (0..).map(|number| lock(&number.to_string()));
    for (refused, says) in [
        (locks.all([]), "the set is empty"),
        (locks.all(numbered.clone().take(1_001)), "at most 1000 keys"),
        (locks.all(numbered.clone()), "at most 1000 keys"),
        (locks.all([lock("a"), other.lock("b").unwrap()]), "`b`: this lock belongs to another `Locks`"),
        (locks.all([lock("a"), lock("a").with_lease(Lease::fixed(TTL))]), "different leases, owners or modes"),
        (locks.all([lock("a"), lock("a").with_owner(&Owner::random())]), "different leases, owners or modes"),
    ] {
        let error = refused.unwrap_err();
        assert!(error.kind() == ErrorKind::InvalidInput && error.to_string().contains(says), "{error}");
    }
    let twice = numbered.clone().take(1_000).chain(numbered.take(1_000));
    assert_eq!(locks.clone().all(twice).unwrap().locks().len(), LockSet::MAX_KEYS);
    assert!(store.operations().is_empty());
}

#[tokio::test(start_paused = true)]
async fn the_first_keys_are_free_when_the_third_is_busy_or_fails() {
    let store = Store::new();
    store.always("release", Step::Slow(ms(5), ms(5)));
    let set = set(&locks(&store), &["a", "b", "c", "d"]);
    let are_free = || !store.holds("a") && !store.holds("b");

    store.script("acquire", [Step::Answer, Step::Answer, Step::Rejected]);
    assert_eq!(set.acquire().await.unwrap_err().kind(), ErrorKind::Rejected);
    assert!(are_free());

    store.seize("c", TTL * 9);
    assert!(set.try_acquire().await.unwrap().is_none() && are_free());
    for limit in [Duration::ZERO, TTL] {
        let error = set.acquire_within(limit).await.unwrap_err();
        assert_eq!((error.kind(), error.key().unwrap().as_str()), (ErrorKind::TimedOut, "c"));
        assert!(are_free());
    }
    assert!(![keys_of(&store, "acquire"), keys_of(&store, "try_acquire")].concat().contains(&"d".to_owned()));
}

#[tokio::test(start_paused = true)]
async fn one_timeout_covers_all_keys() {
    let store = Store::new();
    let (set, start) = (set(&locks(&store), &["a", "b", "c"]), Moment::now());
    store.seize("a", ms(600));
    store.seize("b", ms(1_200));
    assert_eq!(set.acquire_within(ms(900)).await.unwrap_err().kind(), ErrorKind::TimedOut);
    assert_eq!(since(start), ms(900));
    assert_eq!(set.acquire_within(Duration::MAX).await.unwrap().guards().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_timeout_that_other_keys_have_used_up_is_no_outage() {
    let store = Store::new();
    store.always("acquire", Step::Slow(ms(10), ms(10)));
    let (set, start) = (set(&locks(&store), &["a", "b", "c", "d"]), Moment::now());
    let error = set.acquire_within(ms(70)).await.unwrap_err();
    assert!(error.kind() == ErrorKind::TimedOut && error.to_string().contains("4 locks"), "{error}");
    assert_eq!(since(start), ms(70));
}

#[tokio::test(start_paused = true)]
async fn an_outage_ends_at_the_timeout_and_the_keeper_releases_the_rest() {
    let store = Store::new();
    store.always_all(Step::RequestLost(ms(300)));
    store.script("acquire", [Step::Answer]);
    let (set, start) = (set(&locks(&store), &["a", "b"]), Moment::now());
    assert_eq!(set.acquire_within(ms(500)).await.unwrap_err().kind(), ErrorKind::Unavailable);
    assert_eq!(since(start), ms(500));
    assert!(store.holds("a"));
    store.always_all(Step::Answer);
    pass(ms(450)).await;
    assert!(!store.holds("a"));
}

#[tokio::test(start_paused = true)]
async fn a_fixed_lease_outwaits_a_holder_but_not_a_store_that_is_too_slow_for_it() {
    let store = Store::new();
    let locks = locks(&store);
    let set = locks.all(["a", "b", "c"].map(|key| locks.lock(key).unwrap().with_lease(Lease::fixed(ms(100))))).unwrap();
    store.seize("b", TTL * 9);
    assert_eq!(set.acquire_within(TTL).await.unwrap_err().kind(), ErrorKind::TimedOut);
    set.run(async |held| held.check()).await.unwrap().unwrap();

    store.always("acquire", Step::Slow(ms(20), ms(20)));
    store.always("try_acquire", Step::Slow(ms(20), ms(20)));
    store.always("renew", Step::Slow(ms(50), ms(50)));
    let error = timeout(TTL * 9, set.acquire()).await.expect("it does not start again for ever").unwrap_err();
    assert!(error.kind() == ErrorKind::Lost && error.to_string().contains("longer lease"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_wait_uses_up_neither_a_fixed_lease_nor_max_hold_and_keeps_its_place() {
    for options in limited_holds() {
        for wait in [100, 450, 950, 19_000] {
            let store = Store::new();
            store.seize("b", ms(wait));
            store.script("renew", [Step::Refused; 2]);
            let held = set(&Locks::with_options(store.clone(), options.clone()), &["a", "b"]).acquire().await.unwrap();
            assert!(held.guards().iter().all(|guard| guard.remaining() > ms(970)), "{wait}: {held:?}");
            assert!(store.calls("release").is_empty() && store.calls("try_acquire").is_empty());
            pass(TTL + ms(1)).await;
            assert!(store.is_empty(), "the work has no more than its time");
        }
    }
}

fn limited_holds() -> [Options; 2] {
    [
        Options::new().with_lease(Lease::fixed(TTL)),
        Options::new().with_lease(Lease::renewed(TTL * 9)).with_max_hold(TTL),
    ]
}

#[tokio::test(start_paused = true)]
async fn a_set_whose_caller_hangs_during_the_wait_still_loses_its_locks() {
    for options in limited_holds() {
        let store = Store::new();
        store.seize("b", TTL * 99);
        let set = set(&Locks::with_options(store.clone(), options), &["a", "b"]);
        let mut wait = set.acquire().boxed();
        timeout(TTL * 5, &mut wait).await.unwrap_err();
        assert_eq!(keys_of(&store, "acquire"), ["a", "b"]);
        pass(TTL + ms(1)).await;
        assert!(!store.holds("a"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_set_whose_leases_cannot_be_extended_needs_more_than_half_of_them() {
    for (step, kind) in [(Step::Rejected, ErrorKind::Rejected), (Step::RequestLost(TTL), ErrorKind::Unavailable)] {
        for (wait, error) in [(300, None), (600, Some(kind))] {
            let store = Store::new();
            store.seize("b", ms(wait));
            store.always("renew", step);
            let locks = Locks::with_options(store.clone(), Options::new().with_lease(Lease::fixed(TTL)));
            let held = set(&locks, &["a", "b"]).acquire_within(ms(wait + 50)).await;
            assert_eq!(held.err().map(|error| error.kind()), error, "{step:?} after {wait} ms");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_ends_the_wait() {
    let store = Store::new();
    let locks = locks(&store);
    store.seize("b", TTL * 9);
    let set = set(&locks, &["a", "b"]);
    let (held, ()) = tokio::join!(set.acquire(), async {
        pass(ms(10)).await;
        locks.shutdown().await.unwrap();
    });
    assert_eq!(held.unwrap_err().kind(), ErrorKind::ShutDown);
    assert!(!store.holds("a"));
}

#[tokio::test(start_paused = true)]
async fn the_loss_of_one_lock_keeps_the_others() {
    let store = Store::new();
    let held = set(&locks(&store), &["a", "b"]).acquire().await.unwrap();
    store.clear("b");
    assert_eq!(held.lost().await, LossReason::NotHeld);
    pass(TTL * 3).await;
    assert_eq!(held.check().unwrap_err().key().unwrap().as_str(), "b");
    assert!(held.guards()[0].is_held() && store.holds("a"));
    assert_eq!(held.release().await.unwrap(), Release::NotHeld);
    assert!(store.is_empty());
}

#[tokio::test(start_paused = true)]
async fn releases_run_concurrently_and_one_that_fails_does_not_stop_the_others() {
    let store = Store::new();
    let held = set(&locks(&store), &["a", "b", "c"]).acquire().await.unwrap();
    store.script("release", [Step::Slow(ms(5), ms(5)), Step::Rejected, Step::Slow(ms(5), ms(5))]);
    let start = Moment::now();
    assert_eq!(held.release().await.unwrap_err().kind(), ErrorKind::Rejected);
    assert!(since(start) == ms(10) && !store.holds("a") && !store.holds("c"));
}

#[tokio::test(start_paused = true)]
async fn run_reports_a_loss_that_only_the_release_shows() {
    let store = Store::new();
    let error = set(&locks(&store), &["a", "b"]).run(async |_| store.clear("b")).await.unwrap_err();
    assert_eq!((error.kind(), error.key().unwrap().as_str()), (ErrorKind::Lost, "b"));
}
