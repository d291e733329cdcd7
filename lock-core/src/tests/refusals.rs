//! Refusals of a waiter whose requests have worked.

use tracing::Level;

use super::logging::Log;
use super::store::{Step, Store};
use super::{TTL, locks, pass, since};
use crate::{ErrorKind, Moment, Remedy};

/// Another client holds the lock for a second. Before that ends, the store begins to refuse.
async fn refuse_after_first_answer(store: &Store, refusal: Step, seconds: u32) {
    store.seize("a", TTL);
    pass(TTL / 2).await;
    store.always("acquire", refusal);
    pass(TTL * seconds).await;
    store.always("acquire", Step::Answer);
}

#[tokio::test(start_paused = true)]
async fn a_waiter_retries_as_in_an_outage_and_warns_once() {
    for (seconds, expected) in [(3, Ok(())), (8, Err(ErrorKind::Rejected))] {
        let (store, log) = (Store::new(), Log::new(Level::WARN));
        let _logging = log.start();
        let lock = locks(&store).lock("a").unwrap();
        let refusal = refuse_after_first_answer(&store, Step::Rejected, seconds);
        let ((), first, second) = tokio::join!(refusal, lock.run(async |_| ()), lock.run(async |_| ()));
        assert_eq!([first, second].map(|ran| ran.map_err(|error| error.kind())), [expected; 2]);
        let lines = log.take();
        assert!(lines.len() == 1 && lines[0].contains("now refuses"), "{lines:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_standby_waits_out_a_long_one() {
    let store = Store::new();
    let lock = locks(&store).lock("a").unwrap();
    let refusal = refuse_after_first_answer(&store, Step::Rejected, 600);
    let ((), first, second) = tokio::join!(refusal, lock.elect(async |_| ()), lock.elect(async |_| ()));
    first.and(second).unwrap();
}

#[tokio::test(start_paused = true)]
async fn one_that_needs_a_restart_ends_a_standby_at_once() {
    for remedy in [Remedy::Restart, Remedy::Migration] {
        let (store, start) = (Store::new(), Moment::now());
        let lock = locks(&store).lock("a").unwrap();
        let standby = async { (lock.elect(async |_| ()).await.map_err(|error| error.kind()), since(start)) };
        let refusal = refuse_after_first_answer(&store, Step::RejectedUntilRestart(remedy), 600);
        assert_eq!(tokio::join!(refusal, standby).1, (Err(ErrorKind::Rejected), TTL), "{remedy:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_login_ends_a_standby_only_after_minutes() {
    for remedy in [Remedy::Login, Remedy::Certificate, Remedy::Authority] {
        for (seconds, expected) in [(170, Ok(())), (200, Err(ErrorKind::Rejected))] {
            let store = Store::new();
            let lock = locks(&store).lock("a").unwrap();
            let refusal = refuse_after_first_answer(&store, Step::RejectedUntilRestart(remedy), seconds);
            let ((), ended) = tokio::join!(refusal, lock.elect(async |_| ()));
            assert_eq!(ended.map_err(|error| error.kind()), expected, "{remedy:?}");
        }
    }
}
