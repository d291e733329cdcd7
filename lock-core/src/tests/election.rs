//! Elections.

#![allow(clippy::future_not_send, reason = "a trial runs on one thread")]

use std::cell::{Cell, RefCell};
use std::future::pending;

use tokio::time::timeout;
use tracing::Level;

use super::logging::Log;
use super::set::Work;
use super::store::{Step, Store};
use super::{TTL, locks, locks_with, ms, pass, since};
use crate::{ErrorKind, Lease, Lock, LockGuard, Moment, Options};

fn candidate(store: &Store) -> Lock {
    locks(store).lock("leader").unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_candidate_waits_out_an_outage_of_an_hour() {
    for step in [Step::Refused, Step::Full, Step::RequestLost(ms(700)), Step::ReplyLost(ms(700))] {
        let store = Store::new();
        store.always_all(step);
        let (lock, outage, start) = (candidate(&store), TTL * 3_600, Moment::now());
        let repair = async {
            pass(outage).await;
            store.always_all(Step::Answer);
        };
        let (end, ()) = tokio::join!(async { lock.elect(async |_| ()).await.map(|()| since(start)) }, repair);
        let led = end.expect("an outage ends the election");
        assert!(outage <= led && led < outage + TTL + ms(2_000), "{step:?}: {led:?}");
        assert!(store.calls("acquire").len() < 2 * 3_600, "about one request in a second");
    }
}

#[tokio::test(start_paused = true)]
async fn each_outage_of_a_standby_is_logged_once_and_without_its_key() {
    let (store, log) = (Store::new(), Log::new(Level::INFO));
    let _logging = log.start();
    let lock = locks_with(&store, Options::new().with_hashed_keys(true)).lock("secret").unwrap();
    let outages = async {
        for step in [Step::Refused, Step::Full] {
            store.always_all(step);
            // This wakes the standby.
            store.clear("secret");
            store.seize("secret", TTL * 9_999);
            pass(TTL * 600).await;
            store.always_all(Step::Answer);
            pass(TTL * 600).await;
        }
    };
    tokio::select! {
        biased;
        () = outages => {}
        end = lock.elect(async |_| ()) => panic!("{end:?}"),
    }
    let lines = log.take();
    assert_eq!(lines.iter().map(|line| &line[..4]).collect::<Vec<_>>(), ["WARN", "INFO", "WARN", "INFO"], "{lines:?}");
    assert!(!lines.concat().contains("secret"), "{lines:?}");
}

#[tokio::test(start_paused = true)]
async fn a_leader_stops_at_a_loss_and_stands_again_after_a_pause() {
    let (store, terms) = (Store::new(), RefCell::new(Vec::new()));
    let lead = async |guard: &LockGuard| {
        terms.borrow_mut().push((Moment::now(), guard.fencing_token()));
        if terms.borrow().len() < 3 {
            store.clear("leader");
            pending::<()>().await;
        }
        "resigned"
    };
    assert_eq!(candidate(&store).elect(lead).await.unwrap(), "resigned");
    assert!(store.is_empty());
    for pair in terms.borrow().windows(2) {
        let pause = pair[1].0.saturating_duration_since(pair[0].0);
        assert!(ms(750) < pause && pause < ms(1_600) && pair[0].1 < pair[1].1, "{pair:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_is_cut_off_stops_before_the_next_one_leads() {
    let (store, stopped, start) = (Store::new(), Cell::new(None), Moment::now());
    store.always("renew", Step::RequestLost(TTL * 9));
    let (first, second) = (candidate(&store), candidate(&store));
    let leader = first.elect(async |guard| {
        let _work = Work(guard.watch(), &stopped);
        pending::<()>().await;
    });
    tokio::select! {
        biased;
        end = leader => panic!("{end:?}"),
        seen = second.elect(async |_| stopped.get()) => assert!(seen.unwrap().is_some()),
    }
    assert_eq!(since(start), TTL);
}

#[tokio::test(start_paused = true)]
async fn an_error_that_no_retry_repairs_is_returned_and_logged() {
    let (store, log) = (Store::new(), Log::new(Level::ERROR));
    let _logging = log.start();
    let too_short = candidate(&store).with_lease(Lease::renewed(ms(1)));
    assert_eq!(too_short.elect(async |_| ()).await.unwrap_err().kind(), ErrorKind::InvalidInput);
    // Also at the end of an outage.
    store.script("acquire", [Step::Refused; 20]);
    store.always("acquire", Step::Rejected);
    assert_eq!(candidate(&store).elect(async |_| ()).await.unwrap_err().kind(), ErrorKind::Rejected);
    assert_eq!(log.take().iter().filter(|line| line.contains("the election has ended")).count(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_ends_a_leader_a_standby_and_an_outage() {
    let prepare: [fn(&Store); 3] =
        [|_| (), |store| store.seize("leader", TTL * 99), |store| store.always_all(Step::Refused)];
    for prepare in prepare {
        let store = Store::new();
        prepare(&store);
        let locks = locks(&store);
        let lock = locks.lock("leader").unwrap();
        let election = tokio::spawn(async move { lock.elect(async |_| pending::<()>().await).await });
        pass(TTL * 20).await;
        let _close_may_fail = locks.shutdown().await;
        let end = timeout(TTL * 2, election).await.unwrap().unwrap();
        assert_eq!(end.unwrap_err().kind(), ErrorKind::ShutDown);
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_is_dropped_stops_and_then_resigns() {
    let (store, was_held) = (Store::new(), Cell::new(None));
    let lock = candidate(&store);
    let election = lock.elect(async |guard| {
        let _work = Work(guard.watch(), &was_held);
        pending::<()>().await;
    });
    timeout(TTL * 5, election).await.unwrap_err();
    pass(ms(1)).await;
    assert!(was_held.get() == Some(true) && store.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_panics_resigns_and_the_panic_is_propagated() {
    let store = Store::new();
    let lock = candidate(&store);
    let end = tokio::spawn(async move { lock.elect(async |guard| assert!(!guard.is_held())).await }).await;
    assert!(end.unwrap_err().is_panic());
    pass(ms(1)).await;
    assert!(store.is_empty());
}
