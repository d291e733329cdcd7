use lock_testkit::support::block_until;

use super::store::{Step, Store};
use super::{TTL, continuing, first_runtime, locks, locks_with, ms, pass, paused, settle};
use crate::{Lease, LossReason, Options, Release};

#[tokio::test(start_paused = true)]
async fn renewals_that_are_due_soon_share_a_batch() {
    let store = Store::new();
    let locks = locks(&store);
    let mut guards = Vec::new();
    for index in 0..20 {
        guards.push(locks.lock(format!("k{index}")).unwrap().acquire().await.unwrap());
        pass(ms(1)).await;
    }
    pass(TTL * 5).await;
    assert!(guards.iter().all(crate::LockGuard::is_held));
    let renewals = store.calls("renew");
    // 15 renewals, one per third of the ttl. From the second on, one batch contains all leases.
    assert!(renewals.len() <= 20, "{}", renewals.len());
    assert_eq!(renewals.last().unwrap().batch, 20);
}

#[tokio::test(start_paused = true)]
async fn one_slow_renewal_delays_no_other() {
    let store = Store::new();
    let locks = locks(&store);
    let slow = locks.lock("slow").unwrap().acquire().await.unwrap();
    pass(ms(100)).await;
    let other = locks.lock("other").unwrap().acquire().await.unwrap();
    store.script("renew", [Step::RequestLost(ms(600_000))]);
    pass(TTL * 3).await;
    assert!(!slow.is_held());
    assert!(other.is_held());
}

#[tokio::test(start_paused = true)]
async fn no_renewal_follows_a_release() {
    let store = Store::new();
    let lock = locks(&store).lock("k").unwrap();
    for _ in 0..1_000 {
        assert_eq!(lock.acquire().await.unwrap().release().await.unwrap(), Release::Released);
    }
    let calls = store.operations().len();
    pass(TTL * 3).await;
    assert_eq!(store.operations().len(), calls);
    assert!(store.calls("renew").is_empty());
}

#[tokio::test(start_paused = true)]
async fn unused_keys_use_no_memory() {
    let store = Store::new();
    let locks = locks(&store);
    for index in 0..10_000 {
        drop(locks.lock(format!("k{index}")).unwrap().acquire().await.unwrap());
    }
    settle().await;
    pass(ms(10)).await;
    assert!(locks.handle.driver.is_idle());
    assert!(store.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_backend_that_panics_in_the_keeper_loses_no_lock() {
    let store = Store::new();
    let locks = locks(&store);
    let guard = locks.lock("k").unwrap().acquire().await.unwrap();
    store.script("renew", [Step::Panic]);
    store.script("release", [Step::Panic]);
    pass(TTL * 3).await;
    assert!(guard.is_held());
    drop(guard);
    pass(ms(500)).await;
    assert!(store.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_backend_whose_guarantees_panic_loses_no_lock() {
    let store = Store::new();
    let guard = locks(&store).lock("k").unwrap().acquire().await.unwrap();
    store.refuse_guarantees();
    pass(TTL * 3).await;
    assert!(guard.is_held());
}

#[test]
fn locks_need_no_runtime_and_outlive_one() {
    let store = Store::new();
    let locks = locks(&store);
    let first = first_runtime();
    let guard = first.block_on(async { locks.lock("k").unwrap().acquire().await.unwrap() });
    let second = continuing(&first);
    drop(first);
    second.block_on(async {
        // The lease has no keeper now. The next use starts one.
        assert!(guard.is_held());
        let other = locks.lock("other").unwrap().acquire().await.unwrap();
        pass(TTL * 3).await;
        assert!(guard.is_held() && other.is_held());
    });
    // Without a keeper the guard still reports the loss on time, because it checks the clock.
    let third = continuing(&second);
    drop(second);
    third.block_on(async {
        pass(TTL * 6).await;
        assert!(!guard.is_held());
    });
}

#[test]
fn waiting_for_the_loss_starts_a_keeper_too() {
    let store = Store::new();
    let locks = locks(&store);
    let first = first_runtime();
    let guard = first.block_on(async { locks.lock("k").unwrap().acquire().await.unwrap() });
    let second = continuing(&first);
    drop(first);
    second.block_on(async {
        assert!(tokio::time::timeout(TTL * 3, guard.lost()).await.is_err());
        assert!(guard.is_held());
    });
}

#[test]
fn a_waiting_call_is_dropped_when_its_runtime_and_locks_have_ended() {
    let store = Store::new();
    store.seize("k", TTL * 3_600);
    for tasks_first in [true, false] {
        let keepers = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_time().build().unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let options = Options::new().with_keeper_on(keepers.handle().clone());
        let lock = locks_with(&store, options).lock("k").unwrap();
        runtime.block_on(async {
            tokio::spawn(async move { lock.acquire().await.map(drop) });
            settle().await;
        });
        assert_eq!(store.waiting(), 1);
        // The keeper may end before or after the task whose call it would continue.
        if tasks_first {
            // The keeper cannot run the call, because its only worker is busy until the keeper ends.
            let (busy, is_busy) = std::sync::mpsc::channel();
            let (ended, resume) = std::sync::mpsc::channel();
            keepers.spawn(async move {
                busy.send(()).unwrap();
                resume.recv().unwrap();
            });
            is_busy.recv().unwrap();
            drop(runtime);
            keepers.shutdown_background();
            ended.send(()).unwrap();
        } else {
            drop(keepers);
            drop(runtime);
        }
        block_until("the waiting call is dropped", || store.waiting() == 0);
    }
}

#[test]
fn a_keeper_on_its_own_runtime_renews_while_user_code_blocks() {
    let (store, keepers) = (Store::new(), first_runtime());
    let locks = locks_with(&store, Options::new().with_keeper_on(keepers.handle().clone()));
    let users = continuing(&keepers);
    let guard = users.block_on(async { locks.lock("k").unwrap().acquire().await.unwrap() });
    // Nothing drives the user's runtime now.
    keepers.block_on(async {
        pass(TTL * 3).await;
        assert!(guard.is_held());
        assert!(store.calls("renew").len() >= 3);
    });
}

#[test]
fn a_blocked_runtime_loses_the_lock_and_reports_it() {
    let store = Store::new();
    paused().block_on(async {
        let guard = locks(&store).lock("k").unwrap().with_lease(Lease::renewed(ms(100))).acquire().await.unwrap();
        // Unlike a sleep, this gives the keeper no turn before the deadline.
        tokio::time::advance(ms(200)).await;
        assert!(!guard.is_held());
        assert_eq!(guard.lost().await, LossReason::Expired);
    });
}
