//! Tests with one `Locks` in several runtimes, some of which have ended, lack timers or are not driven.

use std::sync::Arc;

use futures_util::FutureExt;
use lock_testkit::support::TEST_LIMIT;
use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;
use tracing::Level;

use super::logging::Log;
use super::store::{Step, Store};
use super::{TTL, continuing, first_runtime, locks, locks_with, ms, pass, paused};
use crate::backend::LossSignal;
use crate::{ErrorKind, Lease, Locks, Options, Release};

pub(super) fn current_thread() -> Runtime {
    Builder::new_current_thread().enable_time().build().unwrap()
}

/// Waits for a condition that another task makes true.
async fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    let wait = async {
        while !is_so() {
            pass(ms(1)).await;
        }
    };
    timeout(TEST_LIMIT, wait).await.unwrap_or_else(|_| panic!("never: {what}"));
}

pub(super) fn workers(count: usize) -> Runtime {
    Builder::new_multi_thread().worker_threads(count).enable_time().build().unwrap()
}

/// Creates locks whose `keeper_on` runtime has ended.
fn locks_with_an_ended_keeper(store: &Store) -> Locks {
    let keepers = workers(1);
    let locks = locks_with(store, Options::new().with_keeper_on(keepers.handle().clone()));
    drop(keepers);
    locks
}

#[test]
fn the_callers_runtime_takes_over_if_the_keepers_has_ended() {
    let store = Store::new();
    let locks = locks_with_an_ended_keeper(&store);
    paused().block_on(async {
        let lock = locks.lock("k").unwrap().with_lease(Lease::renewed(ms(300)));
        let guard = lock.acquire().await.unwrap();
        // The wait for the loss does not spin: its timeout fires, and other tasks run.
        assert!(timeout(ms(700), guard.lost()).await.is_err());
        assert!(guard.is_held(), "it is renewed on the caller's runtime");
        let next = tokio::spawn(async move { lock.acquire().await.map(drop) });
        pass(ms(20)).await;
        assert_eq!(guard.release().await.unwrap(), Release::Released);
        next.await.unwrap().unwrap();
        timeout(TTL * 10, locks.shutdown()).await.unwrap().unwrap();
    });
    assert!(store.is_empty());
}

#[test]
fn a_keepers_runtime_without_timers_causes_one_panic_and_no_loss() {
    let store = Store::new();
    let keepers = Builder::new_multi_thread().worker_threads(1).build().unwrap();
    let locks = locks_with(&store, Options::new().with_keeper_on(keepers.handle().clone()));
    current_thread().block_on(async {
        let guard = locks.lock("k").unwrap().with_lease(Lease::renewed(TTL * 600)).acquire().await.unwrap();
        tokio::select! {
            reason = guard.lost() => panic!("{reason:?}"),
            () = until("another keeper starts", || locks.handle.driver.keepers_started() > 1) => {}
        }
        guard.extend(TTL * 1_200).await.unwrap();
        timeout(TEST_LIMIT, locks.shutdown()).await.unwrap().unwrap();
    });
    assert_eq!(locks.handle.driver.keepers_started(), 2, "one on each runtime");
}

/// If no runtime can run a keeper, the tasks that need one do not start it again and again.
#[test]
fn failed_starts_of_the_keeper_are_followed_by_pauses() {
    let store = Store::new();
    let locks = locks_with_an_ended_keeper(&store);
    let ended = paused();
    let handle = ended.handle().clone();
    drop(ended);
    let _callers = handle.enter();
    for _ in 0..1_000 {
        assert!(locks.handle.driver.keeper_starter().ensure_keeper().is_some(), "it returns when to try again");
    }
    let started = locks.handle.driver.keepers_started();
    assert!(started <= 4, "the keeper was started {started} times without a pause");
}

#[test]
fn an_extension_is_carried_out_by_another_keeper_when_its_runtime_ends() {
    let store = Store::new();
    let locks = locks(&store);
    let first = first_runtime();
    let lease = Lease::renewed(TTL * 10);
    let guard = first.block_on(async { locks.lock("k").unwrap().with_lease(lease).acquire().await.unwrap() });
    continuing(&first).block_on(async {
        let mut extension = std::pin::pin!(guard.extend(TTL * 20));
        assert!(timeout(ms(20), extension.as_mut()).await.is_err(), "its keeper is not driven");
        // A runtime must not be dropped inside another one.
        std::thread::spawn(move || drop(first)).join().unwrap();
        extension.await.unwrap();
        assert!(guard.remaining() > TTL * 10);
    });
}

#[test]
fn a_keeper_that_is_not_driven_is_replaced() {
    let store = Store::new();
    let locks = locks_with(&store, Options::new());
    let lease = Lease::renewed(TTL * 5);
    let first = first_runtime();
    let guard = first.block_on(async { locks.lock("k").unwrap().with_lease(lease).acquire().await.unwrap() });
    continuing(&first).block_on(async {
        // The extension depends on the keeper, finds it late, and starts another one.
        guard.extend(TTL * 6).await.unwrap();
        assert!(guard.remaining() > TTL * 5);
        let dropped = locks.lock("dropped").unwrap().acquire().await.unwrap();
        drop(dropped);
        until("it is released", || !store.holds("dropped")).await;
    });
    // The first keeper ends when its runtime is driven again, and does nothing else.
    let renewals = store.calls("renew").len();
    first.block_on(until("the first keeper has ended", || first.metrics().num_alive_tasks() == 0));
    assert_eq!(store.calls("renew").len(), renewals);
}

#[test]
fn an_extension_ends_by_the_deadline_even_if_no_keeper_is_driven() {
    let store = Store::new();
    let locks = locks(&store);
    let first = first_runtime();
    let guard =
        first.block_on(async { locks.lock("k").unwrap().with_lease(Lease::fixed(ms(300))).acquire().await.unwrap() });
    continuing(&first).block_on(async {
        let error = timeout(TTL * 5, guard.extend(TTL)).await.unwrap().unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Lost);
    });
}

#[test]
fn a_lost_lease_leaves_the_local_queue_even_if_its_keeper_is_not_driven() {
    let store = Store::new();
    let locks = locks(&store);
    let first = first_runtime();
    let hold = |key: &str| {
        let lock = locks.lock(key).unwrap().with_lease(Lease::fixed(ms(300)));
        first.block_on(async { lock.acquire().await.unwrap() })
    };
    let (waited_for, tried) = (hold("waited for"), hold("tried"));
    continuing(&first).block_on(async {
        // This is too soon for another keeper to take over.
        let next = locks.lock("waited for").unwrap().acquire_within(ms(600)).await.unwrap();
        assert!(next.is_held() && !waited_for.is_held());
        pass(ms(20)).await;
        assert!(locks.lock("tried").unwrap().try_acquire().await.unwrap().is_some());
        assert!(!tried.is_held());
    });
}

#[test]
fn a_dropped_guard_is_released_even_if_its_keeper_is_not_driven() {
    let store = Store::new();
    let locks = locks(&store);
    let first = first_runtime();
    let guard = first
        .block_on(async { locks.lock("k").unwrap().with_lease(Lease::renewed(TTL * 60)).acquire().await.unwrap() });
    continuing(&first).block_on(async {
        let lock = locks.lock("k").unwrap();
        let waiter = tokio::spawn(async move { lock.acquire_within(TTL * 20).await.map(drop) });
        pass(ms(20)).await;
        drop(guard);
        waiter.await.unwrap().unwrap();
    });
}

/// A renewal that hangs in a keeper that is not driven must not delay a release for ever.
#[test]
fn a_release_does_not_wait_for_a_renewal_that_is_not_driven() {
    let store = Store::new();
    let locks = locks(&store);
    let first = first_runtime();
    store.script("renew", [Step::Slow(ms(50), ms(0))]);
    let guard = first.block_on(async {
        let guard = locks.lock("k").unwrap().with_lease(Lease::renewed(TTL)).acquire().await.unwrap();
        while store.calls("renew").is_empty() {
            pass(ms(1)).await;
        }
        guard
    });
    continuing(&first).block_on(async {
        let answer = timeout(TTL * 10, guard.release()).await.expect("it ends");
        assert!(answer.is_ok());
    });
}

#[test]
fn a_new_keeper_watches_the_signals_of_the_old_one() {
    let store = Store::new();
    let signal = LossSignal::new();
    store.set_signal(&signal);
    let locks = locks(&store);
    let first = first_runtime();
    let lock = locks.lock("k").unwrap().with_lease(Lease::renewed(TTL * 60));
    let guard = first.block_on(async {
        let guard = lock.acquire().await.unwrap();
        pass(ms(5)).await;
        guard
    });
    let second = continuing(&first);
    drop(first);
    second.block_on(async {
        let _other = locks.lock("other").unwrap().acquire().await.unwrap();
        let waiter = tokio::spawn(async move { lock.acquire().await.map(drop) });
        pass(ms(20)).await;
        store.clear("k");
        signal.fire();
        // No task checks the guard. The new keeper watches the signal, and lets the waiter contend.
        timeout(TTL * 5, waiter).await.unwrap().unwrap().unwrap_or_else(|error| panic!("{error}"));
    });
    assert!(!guard.is_held());
}

#[test]
fn a_signal_counts_before_any_keeper_has_run() {
    let store = Store::new();
    let signal = LossSignal::new();
    store.set_signal(&signal);
    let runtime = first_runtime();
    let guard = runtime.block_on(async { locks(&store).lock("k").unwrap().acquire().await.unwrap() });
    signal.fire();
    assert!(!guard.is_held());
}

/// An extension that was requested at the moment of the loss must also get a result.
#[test]
fn every_extension_that_races_with_a_loss_ends() {
    let store = Store::new();
    let locks = Arc::new(locks(&store));
    workers(2).block_on(async {
        for _ in 0..10 {
            let guards = futures_util::future::join_all((0..25).map(|key| {
                let lock = locks.lock(key.to_string()).unwrap().with_lease(Lease::fixed(ms(20)));
                async move { lock.acquire().await.unwrap() }
            }));
            let extensions = guards.await.into_iter().map(|guard| {
                tokio::spawn(async move {
                    let mut tries = 0;
                    while guard.is_held() && tries < 100 {
                        tries += 1;
                        let _lost_or_not = guard.extend(ms(19) + std::time::Duration::from_micros(tries)).await;
                    }
                })
            });
            let all = futures_util::future::join_all(extensions.collect::<Vec<_>>());
            timeout(TEST_LIMIT, all).await.expect("every extension ends");
        }
    });
}

#[test]
fn a_shutdown_between_two_steps_of_the_keeper_misses_no_lease() {
    let store = Store::new();
    let locks = locks(&store);
    paused().block_on(async {
        let mut guards = Vec::new();
        for key in 0..10 {
            guards.push(locks.lock(key.to_string()).unwrap().acquire().await.unwrap());
        }
        let driver = Arc::clone(&locks.handle.driver);
        let at = crate::Moment::now().saturating_add(TTL / 3);
        *locks.handle.driver.hook.lock().unwrap() = Some(Box::new(move || {
            if crate::Moment::now() >= at {
                crate::driver::Shutdown::begin(&driver).now_or_never().expect("ten leases need no pause");
            }
        }));
        pass(TTL / 3 + ms(50)).await;
        assert!(guards.iter().all(|guard| !guard.is_held()), "{locks:?}");
        // The leases whose renewals were dropped are released.
        locks.shutdown().await.unwrap();
        assert!(store.is_empty() && store.calls("renew").is_empty());
        *locks.handle.driver.hook.lock().unwrap() = None;
    });
}

#[test]
fn no_renewal_starts_after_a_release_between_two_steps_of_the_keeper() {
    let store = Store::new();
    let locks = locks(&store);
    paused().block_on(async {
        let guard = locks.lock("k").unwrap().acquire().await.unwrap();
        let guard = std::sync::Mutex::new(Some(guard));
        let at = crate::Moment::now().saturating_add(TTL / 3);
        *locks.handle.driver.hook.lock().unwrap() = Some(Box::new(move || {
            if crate::Moment::now() >= at {
                drop(guard.lock().unwrap().take());
            }
        }));
        pass(TTL).await;
        *locks.handle.driver.hook.lock().unwrap() = None;
        assert_eq!(store.operations(), ["acquire", "release"]);
    });
}

/// The answer arrives, but the keeper does not run to read it.
#[test]
fn a_keeper_that_is_not_driven_during_a_renewal_is_replaced() {
    let store = Store::new();
    let locks = locks(&store);
    let first = first_runtime();
    store.script("renew", [Step::Slow(ms(50), ms(0))]);
    let guard = first.block_on(async {
        let guard = locks.lock("k").unwrap().with_lease(Lease::renewed(ms(6_000))).acquire().await.unwrap();
        until("the renewal is sent", || !store.calls("renew").is_empty()).await;
        guard
    });
    continuing(&first).block_on(async {
        assert!(timeout(ms(4_500), guard.lost()).await.is_err(), "another keeper has renewed it");
        assert!(guard.is_held());
    });
}

#[test]
fn a_wait_dropped_on_an_idle_runtime_does_not_block_the_key() {
    let store = Store::new();
    let locks = locks(&store);
    let lock = locks.lock("k").unwrap();
    let first = first_runtime();
    store.script("acquire", [Step::Slow(ms(30), ms(0))]);
    first.block_on(async {
        assert!(timeout(ms(10), lock.acquire()).await.is_err());
        // So that the keeper takes over the call.
        super::settle().await;
    });
    continuing(&first).block_on(async {
        let guard = lock.acquire_within(TTL * 10).await.unwrap_or_else(|error| panic!("{error}"));
        assert!(guard.is_held());
    });
}

#[test]
fn a_shutdown_waits_until_a_keeper_that_is_not_driven_is_replaced() {
    let store = Store::new().with_guarantees(|guarantees| guarantees.request_limit = ms(0));
    let locks = locks(&store);
    let first = first_runtime();
    let _guard = first.block_on(async { locks.lock("k").unwrap().acquire().await.unwrap() });
    continuing(&first).block_on(async { locks.shutdown().await.unwrap_or_else(|error| panic!("{error}")) });
    assert!(store.is_empty());
}

/// The pause between two attempts uses a timer of a runtime that is not driven any more.
#[test]
fn a_release_dropped_between_two_attempts_continues() {
    let store = Store::new();
    let locks = locks(&store);
    let first = first_runtime();
    store.script("release", [Step::Refused]);
    first.block_on(async {
        let guard = locks.lock("k").unwrap().with_lease(Lease::renewed(TTL * 60)).acquire().await.unwrap();
        assert!(timeout(ms(10), guard.release()).await.is_err());
    });
    continuing(&first).block_on(async {
        let next = locks.lock("k").unwrap().acquire_within(TTL * 10).await;
        assert!(next.unwrap_or_else(|error| panic!("{error}")).is_held());
    });
}

#[test]
fn calls_that_the_keeper_has_taken_over_end_with_the_runtime_of_their_caller() {
    let log = Log::new(Level::WARN);
    let _default = log.start();
    for has_begun in [false, true] {
        let (store, main) = (Store::new(), first_runtime());
        let locks = locks(&store);
        let lock = |key| locks.lock(key).unwrap().with_lease(Lease::renewed(TTL * 60));
        let guard = main.block_on(lock("released").acquire()).unwrap();
        store.script("acquire", [Step::Slow(ms(0), TTL)]);
        store.script("release", [Step::Slow(TTL, ms(0))]);
        let (short, acquired) = (continuing(&main), lock("acquired"));
        let calls = async { tokio::join!(acquired.acquire(), guard.release()) };
        short.block_on(async { timeout(ms(5), calls).await.unwrap_err() });
        if has_begun {
            main.block_on(pass(ms(10)));
        }
        assert!(store.holds("acquired") && store.holds("released"));
        drop(short);
        main.block_on(pass(ms(10)));
        assert!(store.is_empty());
    }
    assert_eq!(log.take(), [""; 0]);
}

/// As in a request that several calls share.
#[test]
fn the_timeout_of_a_request_outlives_its_runtime() {
    let first = first_runtime();
    let mut request = Box::pin(async { crate::backend::timeout(TTL, std::future::pending::<()>()).await });
    first.block_on(async { timeout(TTL / 2, &mut request).await.unwrap_err() });
    let second = continuing(&first);
    drop(first);
    second.block_on(async { timeout(TTL * 3 / 4, request).await.unwrap().unwrap_err() });
}

#[test]
fn a_candidate_that_waits_for_a_job_keeps_its_lease_renewed() {
    let (store, first) = (Store::new(), first_runtime());
    let lock = locks(&store).lock("k").unwrap().with_lease(Lease::renewed(TTL * 9));
    let _job = first.block_on(lock.run(async |guard| guard.for_job())).unwrap();
    continuing(&first).block_on(async {
        timeout(TTL * 30, lock.elect(async |_| ())).await.unwrap_err();
        assert!(store.holds("k"));
    });
}
