//! The confirmation of locks after the backend has raised its doubt signal.

use std::time::Duration;

use super::store::{Step, Store};
use super::{locks, ms, pass};
use crate::backend::DoubtSignal;
use crate::{Lease, LockGuard, LossReason};

const LONG: Duration = Duration::from_secs(600);

async fn hold(lease: Lease) -> (Store, DoubtSignal, LockGuard) {
    let (store, signal) = (Store::new(), DoubtSignal::new());
    store.set_doubt_signal(&signal);
    let guard = locks(&store).lock("k").unwrap().with_lease(lease).acquire().await.unwrap();
    pass(ms(10_000)).await;
    (store, signal, guard)
}

#[tokio::test(start_paused = true)]
async fn a_doubt_reveals_a_loss_at_once() {
    for lease in [Lease::renewed(LONG), Lease::fixed(LONG)] {
        let (store, signal, guard) = hold(lease).await;
        store.clear("k");
        signal.raise();
        pass(ms(1)).await;
        assert!(!guard.is_held());
        assert_eq!(guard.lost().await, LossReason::NotHeld);
    }
}

#[tokio::test(start_paused = true)]
async fn the_confirmation_of_a_fixed_lease_keeps_its_deadline_and_extends_nothing() {
    let (store, signal, guard) = hold(Lease::fixed(LONG)).await;
    let deadline = guard.deadline();
    for _ in 0..10 {
        let left = store.remaining("k").unwrap();
        signal.raise();
        pass(ms(7_001)).await;
        assert_eq!(guard.deadline(), deadline);
        assert!((deadline.remaining()..=left - ms(7_001)).contains(&store.remaining("k").unwrap()));
    }
    // The first answer to each doubt is from the same instant, so a second request follows.
    assert_eq!(store.calls("renew").len(), 20);
}

#[tokio::test(start_paused = true)]
async fn a_lease_in_doubt_is_retried_twice_a_second_even_if_it_is_shortened() {
    for lease in [Lease::renewed(LONG), Lease::fixed(LONG)] {
        let (store, signal, guard) = hold(lease).await;
        store.always("renew", Step::Refused);
        signal.raise();
        pass(ms(1)).await;
        guard.extend(LONG / 2).await.unwrap();
        pass(ms(60_000)).await;
        let calls = store.calls("renew");
        let pauses = calls.windows(2).map(|pair| pair[1].at.saturating_duration_since(pair[0].at));
        assert!(pauses.max().unwrap() <= ms(501) && (120..=210).contains(&calls.len()), "{}", calls.len());
        assert!(guard.is_held(), "an outage alone loses no lock");
    }
}

#[tokio::test(start_paused = true)]
async fn an_answer_to_a_request_from_before_the_doubt_confirms_nothing() {
    let (store, signal, guard) = hold(Lease::renewed(LONG)).await;
    store.script("renew", [Step::Slow(ms(0), ms(500))]);
    store.script("acquire", [Step::Slow(ms(0), ms(500))]);
    signal.raise();
    let lock = locks(&store).lock("late").unwrap().with_lease(Lease::fixed(LONG));
    let (late, ()) = tokio::join!(lock.acquire(), async {
        pass(ms(100)).await;
        store.clear("k");
        store.clear("late");
        signal.raise();
    });
    pass(ms(100)).await;
    assert!(!guard.is_held() && !late.unwrap().is_held());
}

#[tokio::test(start_paused = true)]
async fn a_signal_is_raised_by_each_one_that_it_follows() {
    let (store, signal, _guard) = hold(Lease::renewed(LONG)).await;
    for source in [DoubtSignal::new(), DoubtSignal::new()] {
        signal.follow(&source);
        source.follow(&signal);
        let before = store.calls("renew").len();
        source.raise();
        pass(ms(1_000)).await;
        assert!(store.calls("renew").len() > before);
    }
}
