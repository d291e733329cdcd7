//! Tests of leases while a task blocks its thread. The leases are long, and an extension makes a renewal due.

use std::pin::pin;
use std::time::Duration;

use futures_util::poll;
use lock_testkit::support::block_until;
use tokio::runtime::Runtime;

use super::runtimes::{current_thread, workers};
use super::store::{Step, Store};
use super::{ms, pass};
use crate::backend::LossSignal;
use crate::{Lease, LockGuard, Locks, Options};

const LONG: Duration = Duration::from_secs(600);

fn locks(store: &Store, options: Options) -> Locks {
    Locks::with_options(store.clone(), options.with_lease(Lease::renewed(LONG)))
}

/// Makes a renewal due, awaits `first`, and then blocks until the store has confirmed the renewal.
async fn block_until_renewed(guard: &LockGuard, first: impl Future<Output = ()> + Send) {
    let mut extension = pin!(guard.extend(LONG * 3));
    let _sent = poll!(&mut extension);
    first.await;
    block_until("the lease is renewed", || guard.remaining() > LONG * 2);
}

fn run_blocked(runtime: &Runtime, locks: &Locks, first: impl Future<Output = ()> + Send + 'static) {
    let lock = locks.lock("k").unwrap();
    let task = runtime.spawn(async move { lock.run(async |guard| block_until_renewed(guard, first).await).await });
    runtime.block_on(task).unwrap().unwrap();
}

#[test]
fn a_keeper_that_is_reserved_for_the_blocked_worker_moves_to_a_free_one() {
    let (runtime, locks) = (workers(2), locks(&Store::new(), Options::new()));
    // The task starts the keeper the first time, and wakes it later.
    for _ in 0..3 {
        run_blocked(&runtime, &locks, async {});
    }
}

#[test]
fn a_free_worker_takes_over_the_timers() {
    let store = Store::new();
    store.always("renew", Step::Slow(ms(300), ms(0)));
    run_blocked(&workers(4), &locks(&store, Options::new()), pass(ms(100)));
}

/// A timer stands for the socket on which the store announces the loss.
#[test]
fn a_free_worker_receives_a_loss_wherever_the_keeper_runs() {
    let other = workers(1);
    for options in
        [Options::new(), Options::new().with_keeper_thread(), Options::new().with_keeper_on(other.handle().clone())]
    {
        let (runtime, store, signal) = (workers(4), Store::new(), LossSignal::new());
        store.set_signal(&signal);
        let lock = locks(&store, options).lock("k").unwrap().with_lease(Lease::fixed(LONG));
        let task = runtime.spawn(async move {
            let guard = lock.acquire().await.unwrap();
            tokio::spawn(async move {
                pass(ms(400)).await;
                signal.fire();
            });
            pass(ms(200)).await;
            block_until("the holder learns of its loss", || !guard.is_held());
        });
        runtime.block_on(task).unwrap();
    }
}

#[test]
fn a_free_worker_replaces_a_keeper_whose_runtime_is_idle_or_ends() {
    for ends in [false, true] {
        let (first, locks) = (current_thread(), locks(&Store::new(), Options::new()));
        first.block_on(locks.lock("first").unwrap().run(async |_| ())).unwrap();
        let (ending, _idle) = if ends { (Some(first), None) } else { (None, Some(first)) };
        run_blocked(&workers(2), &locks, async { ending.into_iter().for_each(Runtime::shutdown_background) });
    }
}

#[test]
fn the_runtime_of_blocking_work_replaces_an_idle_keeper_whichever_runtime_came_last() {
    let (store, idle, runtime) = (Store::new(), current_thread(), workers(2));
    let locks = locks(&store, Options::new());
    let [guard, dropped] = ["k", "dropped"].map(|key| idle.block_on(locks.lock(key).unwrap().acquire()).unwrap());
    let work = move |_: &LockGuard| {
        workers(1).block_on(locks.lock("other").unwrap().run(async |_| ())).unwrap();
        drop(dropped);
        block_until("a keeper sends the release", || !store.holds("dropped"));
    };
    runtime.block_on(async { guard.spawn_blocking(work).await }).unwrap();
}

#[test]
fn the_leases_of_a_runtime_without_a_free_worker_run_out() {
    for runtime in [current_thread(), workers(1)] {
        let store = Store::new();
        let lock = Locks::new(store.clone()).lock("k").unwrap().with_lease(Lease::renewed(ms(600)));
        let task = runtime.spawn(async move {
            let guard = lock.acquire().await.unwrap();
            block_until("the lease ends", || !guard.is_held() && !store.holds("k"));
            assert_eq!(store.calls("renew"), []);
            assert!(tokio::runtime::Handle::current().metrics().global_queue_depth() <= 1, "tasks have piled up");
        });
        runtime.block_on(task).unwrap();
    }
}

#[test]
fn the_keeper_thread_renews_without_a_free_worker() {
    for runtime in [current_thread(), workers(1)] {
        run_blocked(&runtime, &locks(&Store::new(), Options::new().with_keeper_thread()), async {});
    }
}

#[test]
fn the_supervisor_keeps_nothing_alive() {
    let (runtime, locks) = (workers(2), locks(&Store::new(), Options::new()));
    run_blocked(&runtime, &locks, async {});
    let driver = std::sync::Arc::downgrade(&locks.handle.driver);
    drop(locks);
    block_until("all has ended", || driver.strong_count() + runtime.metrics().num_alive_tasks() == 0);
}
