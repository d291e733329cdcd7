//! Tests of the time between an end that this process causes and the stop of the body.

use std::future::pending;
use std::time::Duration;

use futures_util::poll;
use tokio::task::JoinHandle;
use tracing::Level;

use super::logging::Log;
use super::store::{Step, Store};
use super::{TTL, locks, locks_with, ms, pass, settle, since};
use crate::backend::Expiry;
use crate::{ErrorKind, Lease, Lock, LossReason, Moment, Options, Watch};

const GRACE: Duration = Duration::from_secs(10);

/// Starts a body that stops only when its task is aborted.
async fn stuck(lock: Lock) -> (JoinHandle<()>, Watch) {
    let guard = lock.acquire().await.unwrap();
    let watch = guard.watch();
    let task = tokio::spawn(async move {
        let mut run = Box::pin(guard.run(async |_| pending::<()>().await));
        assert!(poll!(&mut run).is_pending());
        pending::<()>().await;
    });
    settle().await;
    (task, watch)
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_renews_a_lock_until_its_body_has_stopped_and_releases_the_others_at_once() {
    let store = Store::new();
    let locks = locks(&store);
    let (body, watch) = stuck(locks.lock("k").unwrap()).await;
    let _bare = locks.lock("bare").unwrap().acquire().await.unwrap();
    store.script("renew", [Step::Refused, Step::Answer, Step::RequestLost(ms(100))]);
    let start = Moment::now();
    let (answer, ()) = tokio::join!(locks.shutdown(), async {
        assert_eq!(watch.lost().await, LossReason::ShutDown);
        settle().await;
        assert!(!store.holds("bare"));
        pass(TTL * 5).await;
        assert!(store.holds("k") && !watch.is_held());
        body.abort();
    });
    answer.unwrap();
    assert!(store.is_empty());
    assert_eq!(since(start), TTL * 5);
}

#[tokio::test(start_paused = true)]
async fn after_the_grace_a_shutdown_fails_and_the_lease_runs_out() {
    let store = Store::new();
    let locks = locks_with(&store, Options::new().with_grace(TTL * 3));
    let _body = stuck(locks.lock("k").unwrap()).await;
    let start = Moment::now();
    let error = locks.shutdown().await.unwrap_err();
    assert_eq!((error.kind(), since(start)), (ErrorKind::Unavailable, TTL * 3));
    assert!(error.to_string().contains("`k`: the work under this lock has not stopped within 3s"), "{error}");
    assert!(store.holds("k"));
    pass(TTL).await;
    assert!(!store.holds("k"));
    assert_eq!(store.calls("release"), []);
}

#[tokio::test(start_paused = true)]
async fn a_body_that_ignores_max_hold_delays_the_next_task_by_the_grace_and_one_lease() {
    // A session could keep the entry for ever.
    for (expiry, releases) in [(Expiry::Entry, 0), (Expiry::Session, 1)] {
        let store = Store::new().with_guarantees(|guarantees| guarantees.expiry = expiry);
        let lock = locks_with(&store, Options::new().with_max_hold(TTL)).lock("k").unwrap();
        let (_body, watch) = stuck(lock.clone()).await;
        assert_eq!(watch.lost().await, LossReason::MaxHold);
        let start = Moment::now();
        assert!(lock.try_acquire().await.unwrap().is_none());
        let _next = lock.acquire().await.unwrap();
        assert!((GRACE + TTL / 2..=GRACE + TTL).contains(&since(start)), "{:?}", since(start));
        assert_eq!(store.calls("release").len(), releases);
    }
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_waits_for_no_body_whose_lock_is_gone() {
    let store = Store::new();
    let locks = locks(&store);
    let _fixed = stuck(locks.lock("fixed").unwrap().with_lease(Lease::fixed(TTL / 2))).await;
    let _seized = stuck(locks.lock("seized").unwrap()).await;
    store.seize("seized", GRACE);
    let start = Moment::now();
    locks.shutdown().await.unwrap();
    assert!(since(start) <= TTL / 2, "{:?}", since(start));
    assert_eq!(store.calls("renew").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_from_inside_a_body_ends_that_body_at_once() {
    let store = Store::new();
    let (locks, start) = (locks(&store), Moment::now());
    let error = locks.lock("k").unwrap().run(async |_| locks.shutdown().await).await.unwrap_err();
    settle().await;
    assert_eq!((error.kind(), since(start), store.holds("k")), (ErrorKind::ShutDown, Duration::ZERO, false));
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_waits_for_a_body_of_its_own_task_only_if_that_is_polled() {
    let log = Log::new(Level::WARN);
    let _default = log.start();
    let store = Store::new();
    let (locks, start) = (locks(&store), Moment::now());
    let work = async |key| locks.lock(key).unwrap().run(async |_| pending::<()>().await).await;
    let (mut joined, mut parked) = (Box::pin(work("joined")), Box::pin(work("parked")));
    tokio::time::timeout(ms(1), async { tokio::join!(&mut joined, &mut parked) }).await.unwrap_err();

    tokio::join!(locks.shutdown(), joined).0.unwrap();
    assert!(since(start) < TTL / 2 && !store.holds("joined") && store.holds("parked"));
    let lines = log.take();
    assert!(lines.len() == 1 && lines[0].contains("key=parked"), "{lines:?}");
    drop(parked);
    settle().await;
    assert!(store.is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_extension_that_is_refused_during_the_grace_is_not_sent_again() {
    let store = Store::new();
    let locks = locks(&store);
    let guard = locks.lock("k").unwrap().acquire().await.unwrap();
    let _job = guard.for_job();
    store.script("renew", [Step::Refused]);
    let mut extension = Box::pin(guard.extend(TTL * 600));
    assert!(poll!(&mut extension).is_pending());
    locks.shutdown().await.unwrap_err();
    assert!(store.remaining("k").unwrap() <= TTL);
}
