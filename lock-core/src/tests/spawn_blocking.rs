//! Tests of blocking work under a lock.

use std::future::pending;
use std::pin::pin;
use std::sync::mpsc;
use std::time::Duration;

use futures_util::poll;
use lock_testkit::support::{block_until, soon};
use tokio::runtime::Builder;
use tokio::sync::oneshot;
use tracing::Level;

use super::logging::Log;
use super::store::Store;
use super::{TTL, locks, locks_with, ms, pass, settle};
use crate::{ErrorKind, LockGuard, LossReason, Options, Run};

const GRACE: Duration = Duration::from_secs(10);

/// Virtual time does not pass by itself while blocking work runs.
async fn advance(duration: Duration) {
    for _ in 0..duration.as_millis() / 100 {
        tokio::time::advance(ms(100)).await;
        settle().await;
    }
}

/// Starts work that nobody awaits, and that runs until the result is dropped.
async fn start(guard: &LockGuard) -> mpsc::Sender<()> {
    let ((end, ended), (begin, begun)) = (mpsc::channel(), oneshot::channel());
    drop(guard.spawn_blocking(move |_| (begin.send(()), ended.recv())));
    begun.await.unwrap();
    end
}

#[tokio::test(start_paused = true)]
async fn the_work_gets_the_guard_and_its_value_or_panic_reaches_the_caller() {
    let store = Store::new();
    let lock = locks(&store).lock("k").unwrap();
    let guard = lock.acquire().await.unwrap();
    let seen = guard.spawn_blocking(|guard| (guard.is_held(), guard.fencing_token())).await.unwrap();
    assert_eq!(seen, (true, guard.fencing_token()));
    settle().await;
    assert!(guard.is_held() && store.holds("k"));

    let task = tokio::spawn(guard.run(async |guard| guard.spawn_blocking::<_, ()>(|_| panic!("of the work")).await));
    assert_eq!(task.await.unwrap_err().into_panic().downcast_ref(), Some(&"of the work"));
    settle().await;
    assert!(store.is_empty());
}

#[tokio::test(start_paused = true)]
async fn without_its_guard_the_work_is_asked_to_stop_and_keeps_the_lock_until_all_of_it_has_returned() {
    let store = Store::new();
    let locks = locks(&store);
    let lock = locks.lock("k").unwrap();
    let body = async |guard: &LockGuard| (start(guard).await, start(guard).await, guard.watch());
    let (first, second, watch) = lock.run(body).await.unwrap();
    assert!(!watch.is_held() && watch.check().is_err());
    assert_eq!(watch.lost().await, LossReason::Released);
    drop(first);
    advance(GRACE * 2).await;
    assert!(store.holds("k") && lock.try_acquire().await.unwrap().is_none());
    drop(second);
    pass(ms(1)).await;
    assert!(store.is_empty() && locks.handle.driver.is_idle());
    assert_eq!(store.calls("release").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_delayed_release_that_is_cancelled_during_the_work_keeps_its_delay() {
    for (outlives_client, work_ends_first) in [(true, false), (true, true), (false, false)] {
        let store = Store::new().with_guarantees(|store| store.outlives_client = outlives_client);
        let guard = locks(&store).lock("k").unwrap().acquire().await.unwrap();
        let (work, mut release) = (start(&guard).await, Box::pin(guard.release_after(TTL * 5)));
        assert!(poll!(&mut release).is_pending());
        let release = work_ends_first.then_some(release);
        drop(work);
        pass(ms(1)).await;
        drop(release);
        pass(TTL * 4).await;
        assert!(store.holds("k"));
        pass(TTL * 2).await;
        assert!(store.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_waits_for_the_work_of_its_own_task() {
    let store = Store::new();
    let locks = locks(&store);
    let guard = locks.lock("k").unwrap().acquire().await.unwrap();
    let (work, mut shutdown) = (start(&guard).await, pin!(locks.shutdown()));
    tokio::select! {
        ended = &mut shutdown => panic!("it has not waited: {ended:?}"),
        () = advance(GRACE / 2) => assert!(store.holds("k") && !guard.is_held()),
    }
    drop(work);
    shutdown.await.unwrap();
    assert!(store.is_empty());
}

#[tokio::test(start_paused = true)]
async fn work_that_ignores_max_hold_keeps_the_lock_for_the_grace_and_one_lease() {
    let store = Store::new();
    let lock = locks_with(&store, Options::new().with_max_hold(TTL)).lock("k").unwrap();
    let _work = lock.run(start).await.unwrap();
    advance(TTL + GRACE).await;
    assert!(store.holds("k"));
    advance(TTL).await;
    assert!(!store.holds("k") && store.calls("release").is_empty());
}

#[test]
fn a_loss_fails_the_work_that_runs_and_keeps_other_work_from_starting() {
    let runtime = Builder::new_current_thread().enable_time().start_paused(true).max_blocking_threads(1).build();
    runtime.unwrap().block_on(async {
        let store = Store::new();
        let locks = locks(&store);
        let held = locks.all(["a", "b"].map(|key| locks.lock(key).unwrap())).unwrap().acquire().await.unwrap();
        let (begin, begun) = oneshot::channel();
        let running = held.spawn_blocking(|held| (begin.send(()), block_until("a loss", || held.check().is_err())));
        let mut queued = pin!(held.spawn_blocking::<_, ()>(|_| panic!("it starts")));
        begun.await.unwrap();
        assert!(poll!(&mut queued).is_pending());
        store.clear("b");
        advance(TTL).await;
        for error in [soon(running).await.unwrap_err(), queued.await.unwrap_err()] {
            assert_eq!((error.kind(), error.key().unwrap().as_str()), (ErrorKind::Lost, "b"));
        }
    });
}

#[tokio::test(start_paused = true)]
async fn a_run_is_recorded_only_when_its_work_has_returned_under_the_lock() {
    for end in ["returns", "panics", "is lost", "hangs"] {
        let store = Store::new();
        let once = locks(&store).lock("k").unwrap().once("today", TTL * 600).unwrap();
        let ((go, gone), (begin, begun), same) = (mpsc::channel(), oneshot::channel(), once.clone());
        let body = async move |guard: &LockGuard| {
            drop(guard.spawn_blocking(move |guard| {
                begin.send(guard.watch()).unwrap();
                assert_ne!(gone.recv().unwrap(), "panics");
            }));
            Ok::<_, ()>(())
        };
        let run = tokio::spawn(async move { same.at_least_once(body).await });
        let watch = begun.await.unwrap();
        advance(TTL * 3).await;
        assert!(watch.is_held() && !run.is_finished() && !once.is_recorded().await.unwrap());
        if end == "is lost" {
            store.clear("k");
            advance(TTL).await;
            assert!(run.is_finished(), "the caller learns of the loss at once");
        } else if end == "hangs" {
            advance(GRACE).await;
            assert!(run.is_finished() && !watch.is_held() && store.holds("k"));
        }
        go.send(end).unwrap();
        let expected = if end == "is lost" { Err(ErrorKind::Lost) } else { Ok(Run::Done(())) };
        assert_eq!(run.await.unwrap().map_err(|error| error.kind()), expected);
        assert_eq!(once.is_recorded().await.unwrap(), end == "returns", "{end}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_run_stops_its_work_and_is_not_repeated_beside_it() {
    let store = Store::new();
    let once = locks(&store).lock("k").unwrap().once("today", TTL * 600).unwrap();
    let failed = once.at_least_once(async |guard| Err::<(), _>((start(guard).await, guard.watch()))).await;
    let Ok(Run::Failed((work, watch))) = failed else { panic!("{failed:?}") };
    assert!(!watch.is_held());
    store.clear("k");
    let repeated = tokio::spawn(async move { once.at_least_once(async |_| Ok::<_, ()>(())).await });
    advance(TTL * 3).await;
    assert!(!repeated.is_finished());
    drop(work);
    assert_eq!(repeated.await.unwrap().unwrap(), Run::Done(()));
}

#[tokio::test(start_paused = true)]
async fn candidates_leave_the_lock_to_other_processes_while_the_work_of_a_lost_term_runs() {
    let (store, log) = (Store::new(), Log::new(Level::WARN));
    let _default = log.start();
    let (locks, (begin, mut terms)) = (locks(&store), tokio::sync::mpsc::unbounded_channel());
    let candidates = [(); 2].map(|()| {
        let (lock, begin) = (locks.lock("k").unwrap(), begin.clone());
        let body = async move |guard: &LockGuard| {
            begin.send(start(guard).await).unwrap();
            pending::<()>().await;
        };
        tokio::spawn(async move { lock.elect(body).await })
    });
    let work = terms.recv().await.unwrap();
    store.clear("k");
    advance(TTL * 30).await;
    assert!(terms.is_empty() && !store.holds("k"));
    let warnings = log.take().into_iter().filter(|line| line.contains("blocking work has not returned"));
    assert_eq!(warnings.count(), candidates.len());

    drop(work);
    let _hangs = terms.recv().await.unwrap();
    store.clear("k");
    advance(TTL * 3).await;
    locks.shutdown().await.unwrap();
    for candidate in candidates {
        assert_eq!(candidate.await.unwrap().unwrap_err().kind(), ErrorKind::ShutDown);
    }
}
