//! Blocking locks.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::Duration;

use lock_testkit::support::block_until;
use tokio::runtime::Handle;

use super::ms;
use super::store::{Step, Store};
use crate::blocking::Locks;
use crate::{Effect, Error, ErrorKind, Lease, LossReason, Options, Owner, Release};

const LONG: Duration = Duration::from_secs(600);

fn locks(store: &Store) -> Locks {
    // The constructor borrows.
    Locks::connect_with(async { Ok(store.clone()) }, Options::new().with_lease(Lease::renewed(LONG))).unwrap()
}

/// A store that puts the background thread into virtual time, which passes whenever that thread is idle.
#[allow(clippy::unused_async, reason = "it must run inside the background runtime")]
async fn in_virtual_time(store: &Store) -> crate::Result<Store> {
    tokio::time::pause();
    Ok(store.clone())
}

#[test]
fn a_lease_is_renewed_while_the_body_blocks() {
    let store = Store::new();
    let lock = Locks::connect(in_virtual_time(&store)).unwrap().lock("k").unwrap().with_lease(Lease::renewed(LONG));
    let value = lock.run(|guard| {
        block_until("the first deadline passes", || store.calls("renew").len() > 4);
        guard.check().map(|()| 7)
    });
    assert_eq!(value.unwrap().unwrap(), 7);
    assert!(!store.holds("k"));
}

#[test]
fn threads_exclude_each_other() {
    let (store, count) = (Store::new(), AtomicU32::new(0));
    let clients = [locks(&store), locks(&store)];
    let increment = |_: &_| {
        let seen = count.load(Ordering::Relaxed);
        thread::yield_now();
        count.store(seen + 1, Ordering::Relaxed);
    };
    thread::scope(|scope| {
        for locks in clients.iter().cycle().take(4) {
            scope.spawn(move || (0..200).for_each(|_| locks.lock("k").unwrap().run(increment).unwrap()));
        }
    });
    assert_eq!(count.into_inner(), 800);
}

#[test]
fn the_methods_do_what_the_async_ones_do() {
    let store = Store::new();
    let (ours, theirs) = (locks(&store), locks(&store));
    let (lock, rival) = (ours.lock("k").unwrap().with_owner(&Owner::random()), theirs.lock("k").unwrap());
    let (guard, again) = (lock.acquire().unwrap(), lock.try_acquire().unwrap().unwrap());
    assert!(guard.fencing_token().is_some() && guard.fencing_token() == again.grant().fencing_token);
    assert!(rival.try_acquire().unwrap().is_none());
    assert_eq!(rival.acquire_within(Duration::ZERO).unwrap_err().kind(), ErrorKind::TimedOut);
    assert!(theirs.inspect("k").unwrap().held && theirs.list("").unwrap() == [guard.key().clone()]);
    guard.extend(LONG * 3).unwrap();
    assert!(guard.remaining() > LONG * 2 && guard.lost_within(ms(1)).is_none());
    assert_eq!(again.release().unwrap(), Release::Released);
    assert_eq!(guard.release_after(LONG).unwrap(), Release::Released);
    drop((ours, lock));
    assert!(store.holds("k"));
    assert_eq!(theirs.force_release("k").unwrap(), Release::Released);
    assert_eq!(theirs.inspect("").unwrap_err().kind(), ErrorKind::InvalidInput);
    assert!(!store.holds("k"));
}

#[test]
fn try_run_and_run_within_start_the_body_only_with_the_lock() {
    let store = Store::new();
    let lock = locks(&store).lock("k").unwrap();
    let nested = || lock.run_within::<()>(ms(1), |_| panic!("it starts")).unwrap_err().to_string();
    let is_held = lock.try_run(|_| {
        assert_eq!(lock.try_run::<()>(|_| panic!("it starts")).unwrap(), None);
        assert!(nested().contains("this task has acquired it"));
        assert!(!thread::scope(|scope| scope.spawn(nested).join()).unwrap().contains("this task"));
        store.holds("k")
    });
    assert_eq!(is_held.unwrap(), Some(true));
    assert!(lock.run_within(LONG, |_| store.holds("k")).unwrap() && !store.holds("k"));
}

#[test]
fn a_loss_does_not_stop_the_body_and_is_reported_when_it_ends() {
    let store = Store::new();
    let (guard, mut seen) = (locks(&store).lock("k").unwrap().acquire().unwrap(), None);
    let result = guard.run(|guard| {
        store.clear("k");
        guard.extend(LONG * 2).unwrap_err();
        seen = Some((guard.lost(), guard.lost_within(Duration::ZERO), guard.is_held(), guard.check().is_ok()));
    });
    assert_eq!(result.unwrap_err().kind(), ErrorKind::Lost);
    let (reason, within, is_held, is_checked) = seen.unwrap();
    assert!(within == Some(reason) && !is_held && !is_checked);
}

#[test]
fn a_shutdown_ends_the_waits_of_other_threads_and_no_body_starts_after_it() {
    let store = Store::new();
    let locks = locks(&store);
    let guard = locks.lock("held").unwrap().acquire().unwrap();
    store.seize("busy", LONG);
    thread::scope(|scope| {
        let waiter = scope.spawn(|| locks.lock("busy").unwrap().acquire().unwrap_err().kind());
        let watcher = scope.spawn(|| guard.lost_within(Duration::MAX));
        block_until("the thread waits", || store.waiting() == 1);
        locks.shutdown().unwrap();
        assert_eq!(waiter.join().unwrap(), ErrorKind::ShutDown);
        assert_eq!(watcher.join().unwrap(), Some(LossReason::ShutDown));
    });
    assert_eq!(guard.run::<()>(|_| panic!("it starts")).unwrap_err().kind(), ErrorKind::ShutDown);
    assert!(!store.holds("held") && locks.shutdown_within(LONG).is_ok());
}

#[test]
fn the_last_handle_releases_its_lock_and_ends_the_thread() {
    let (store, alive) = (Store::new(), Arc::new(()));
    store.always("release", Step::Slow(ms(20), ms(0)));
    let connect = async {
        let alive = Arc::clone(&alive);
        Handle::current().spawn(async move {
            std::future::pending::<()>().await;
            drop(alive);
        });
        in_virtual_time(&store).await
    };
    let guard = Locks::connect(connect).unwrap().lock("k").unwrap().acquire().unwrap();
    guard.extend(LONG).unwrap();
    let watch = guard.watch();
    assert!(store.calls("close").is_empty());
    drop(guard);
    assert!(!store.holds("k") && !watch.is_held() && store.calls("close").len() == 1);
    block_until("the runtime ends", || Arc::strong_count(&alive) == 1);
}

#[test]
fn the_last_handle_does_not_wait_for_a_silent_store() {
    let store = Store::new().with_guarantees(|store| store.request_limit = LONG);
    let guard = locks(&store).lock("k").unwrap().acquire().unwrap();
    store.always_all(Step::RequestLost(LONG));
    drop(guard);
    assert!(store.holds("k"), "the drop has waited for the end of the lease");
}

#[test]
fn a_panic_of_the_body_or_the_backend_reaches_the_caller() {
    let store = Store::new();
    let lock = locks(&store).lock("k").unwrap();
    catch_unwind(AssertUnwindSafe(|| lock.run(|guard| assert!(!guard.is_held())))).unwrap_err();
    store.script("acquire", [Step::Panic]);
    let panic = catch_unwind(AssertUnwindSafe(|| lock.acquire())).unwrap_err();
    assert_eq!(panic.downcast_ref(), Some(&"panic of the script"));
    lock.run(|_| ()).unwrap();
}

#[test]
fn the_error_of_the_constructor_is_returned() {
    let refused = Error::new(ErrorKind::Rejected, Effect::None, "store", "connect", "wrong password");
    assert_eq!(Locks::connect(async { Err::<Store, _>(refused) }).unwrap_err().kind(), ErrorKind::Rejected);
}

#[tokio::test]
async fn inside_a_runtime_it_blocks_but_does_not_panic() {
    let store = Store::new();
    let lock = Locks::connect(in_virtual_time(&store)).unwrap().lock("k").unwrap();
    // More calls than the budget of this task.
    for number in 0..300 {
        assert_eq!(lock.run(|_| number).unwrap(), number);
    }
    drop(lock);
    assert_eq!(store.calls("close").len(), 1);
}

#[test]
#[cfg(unix)]
fn a_forked_child_gets_a_final_error_and_holds_nothing() {
    use futures_util::FutureExt;

    let store = Store::new();
    let locks = locks(&store);
    let (lock, guard) = (locks.lock("free").unwrap(), locks.lock("k").unwrap().acquire().unwrap());
    let watch = guard.watch();
    let fork::Fork::Parent(child) = fork::fork().unwrap() else {
        let is_refused = |error: Option<Error>| {
            error.is_some_and(|error| error.kind() == ErrorKind::Unsupported && error.to_string().contains("`fork`"))
        };
        let sees_no_lock = |watch: &crate::Watch| {
            !watch.is_held()
                && is_refused(watch.check().err())
                && (watch.remaining() + watch.deadline().remaining()).is_zero()
                && watch.lost().now_or_never() == Some(LossReason::NotHeld)
                && watch.expires_within(Duration::ZERO).now_or_never().is_some()
        };
        let is_right = !guard.is_held()
            && [&watch, &guard.watch()].into_iter().all(sees_no_lock)
            && (guard.remaining(), guard.lost()) == (Duration::ZERO, LossReason::NotHeld)
            && [lock.acquire().err(), guard.check().err(), guard.release().err(), locks.shutdown().err()]
                .into_iter()
                .all(is_refused);
        drop((lock, locks));
        std::process::exit((!is_right).into());
    };
    assert_eq!(fork::waitpid(child).unwrap(), 0);
    assert_eq!(guard.release().unwrap(), Release::Released);
}
