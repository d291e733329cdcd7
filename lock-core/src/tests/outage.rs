use std::error::Error as _;

use super::store::{Step, Store};
use super::{TTL, locks, locks_with, ms, pass, settle, since};
use crate::{Effect, ErrorKind, Lease, Locks, Moment, Options, Owner};

#[tokio::test(start_paused = true)]
async fn acquire_retries_an_outage_for_unavailable_after_and_names_the_last_error() {
    let store = Store::new();
    store.always_all(Step::Refused);
    let start = Moment::now();
    let error = locks(&store).lock("k").unwrap().acquire().await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::None));
    assert!(since(start) >= ms(5_000) && since(start) <= ms(5_100), "{:?}", since(start));
    // The source does not repeat the message, so a printed chain of sources has no duplicate text.
    assert_eq!(error.source().unwrap().to_string(), "connection refused");
    assert!(error.to_string().contains("still failing after 5s: refused by the script"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn acquire_succeeds_if_the_store_comes_back_in_time() {
    let store = Store::new();
    store.script("acquire", [Step::Refused; 6]);
    let guard = locks(&store).lock("k").unwrap().acquire().await.unwrap();
    assert!(guard.is_held());
}

#[tokio::test(start_paused = true)]
async fn an_outage_counts_once_per_key_and_not_per_waiter() {
    let store = Store::new();
    store.always_all(Step::RequestLost(ms(300)));
    let lock = locks_with(&store, Options::new().with_unavailable_after(ms(2_000))).lock("k").unwrap();
    let start = Moment::now();
    let tasks: Vec<_> = (0..5)
        .map(|_| {
            let lock = lock.clone();
            tokio::spawn(async move { (lock.acquire().await.unwrap_err(), Moment::now()) })
        })
        .collect();
    for task in tasks {
        let (error, at) = task.await.unwrap();
        assert_eq!(error.kind(), ErrorKind::Unavailable);
        let after = at.saturating_duration_since(start);
        assert!(after >= ms(2_000) && after <= ms(2_310), "{after:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_outage_during_a_wait_is_unavailable_for_all_waiters() {
    let store = Store::new();
    store.seize("k", ms(3_000));
    let lock = locks_with(&store, Options::new().with_unavailable_after(ms(500))).lock("k").unwrap();
    let tasks: Vec<_> = (0..5)
        .map(|_| {
            let lock = lock.clone();
            tokio::spawn(async move { (lock.acquire().await.unwrap_err(), Moment::now()) })
        })
        .collect();
    pass(ms(2_900)).await;
    store.always_all(Step::Refused);
    for task in tasks {
        let (error, at) = task.await.unwrap();
        assert_eq!(error.kind(), ErrorKind::Unavailable);
        // The outage counts from the failure of the wait, not from its start.
        let after = at.saturating_duration_since(store.calls("acquire")[0].at);
        assert!(after >= ms(3_450) && after <= ms(3_600), "{after:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn acquire_within_retries_until_its_timeout_and_reports_the_failure() {
    let store = Store::new();
    let lock = locks(&store).lock("k").unwrap();
    store.always("acquire", Step::Refused);
    let start = Moment::now();
    let error = lock.acquire_within(ms(8_000)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    assert!(since(start) >= ms(8_000) && since(start) <= ms(8_002), "{:?}", since(start));
    // Now the store does not answer at all.
    store.always("acquire", Step::RequestLost(ms(60_000)));
    let error = lock.acquire_within(ms(1_000)).await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::Unknown));
    assert!(error.to_string().contains("did not answer"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn contention_after_an_outage_is_contention() {
    let store = Store::new();
    store.seize("k", TTL * 100);
    store.script("acquire", [Step::Refused, Step::Refused]);
    let error = locks(&store).lock("k").unwrap().acquire_within(ms(8_000)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::TimedOut);
    // A wait without a timeout lasts longer than `unavailable_after`.
    store.script("acquire", [Step::Refused, Step::Refused]);
    let lock = locks(&store).lock("k").unwrap();
    let waiters: Vec<_> = (0..2)
        .map(|_| {
            let lock = lock.clone();
            tokio::spawn(async move { lock.acquire().await.map(drop) })
        })
        .collect();
    pass(ms(20_000)).await;
    assert!(waiters.iter().all(|waiter| !waiter.is_finished()), "the tasks behind the first wait too");
    store.clear("k");
    for waiter in waiters {
        waiter.await.unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn callers_after_an_outage_reach_the_store_again() {
    let store = Store::new();
    store.always("acquire", Step::RequestLost(ms(400)));
    let locks = locks_with(&store, Options::new().with_unavailable_after(ms(500)));
    let lock = locks.lock("k").unwrap();
    // The callers overlap, so that the queue never forgets the key between them.
    let mut tasks = Vec::new();
    for _ in 0..10 {
        let lock = lock.clone();
        tasks.push(tokio::spawn(async move { lock.acquire().await.map(drop) }));
        pass(ms(200)).await;
    }
    store.always("acquire", Step::Slow(ms(100), ms(100)));
    for _ in 0..10 {
        let lock = lock.clone();
        tasks.push(tokio::spawn(async move { lock.acquire().await.map(drop) }));
        pass(ms(200)).await;
    }
    settle().await;
    assert!(tasks.pop().unwrap().await.unwrap().is_ok());
}

/// A waiter may see many short outages, and must not react more slowly after each of them.
#[tokio::test(start_paused = true)]
async fn an_answer_resets_the_pauses_between_retries() {
    let store = Store::new();
    store.seize("k", ms(600_000));
    let lock = locks(&store).lock("k").unwrap();
    let waiter = tokio::spawn(async move { lock.acquire().await.map(drop) });
    settle().await;
    for _ in 0..10 {
        let asked = store.calls("acquire").len();
        store.script("acquire", [Step::Refused]);
        // The waiting call tries again and finds the store unavailable.
        store.seize("k", ms(600_000));
        store.clear("another");
        pass(ms(70)).await;
        assert_eq!(store.calls("acquire").len(), asked + 2);
    }
    waiter.abort();
}

#[tokio::test(start_paused = true)]
async fn the_first_call_of_a_new_caller_may_finish_during_an_old_outage() {
    let store = Store::new();
    store.always("acquire", Step::RequestLost(ms(400)));
    let locks = locks_with(&store, Options::new().with_unavailable_after(ms(500)));
    // Tasks with explicit owners do not queue, so each sends its own request.
    let acquire = || {
        let lock = locks.lock("k").unwrap().with_owner(&Owner::random());
        tokio::spawn(async move { lock.acquire().await.map(drop) })
    };
    let first = acquire();
    pass(ms(400)).await;
    let second = acquire();
    pass(ms(300)).await;
    assert_eq!(first.await.unwrap().unwrap_err().kind(), ErrorKind::Unavailable);
    store.always("acquire", Step::Slow(ms(100), ms(100)));
    let third = acquire();
    assert!(third.await.unwrap().is_ok());
    drop(second);
}

#[tokio::test(start_paused = true)]
async fn the_effect_of_an_error_covers_every_request_of_the_acquisition() {
    let store = Store::new();
    store.always("abandon", Step::Refused);
    let lock = |key| locks_with(&store, Options::new().with_unavailable_after(ms(300))).lock(key).unwrap();
    // The first request was applied and the last one refused: first in an outage, then with an error that is not
    // retried.
    store.script("acquire", [Step::ReplyLost(ms(5))]);
    store.always("acquire", Step::Refused);
    let error = lock("outage").acquire().await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::Unknown));
    store.script("acquire", [Step::ReplyLost(ms(5)), Step::Rejected]);
    let error = lock("rejected").acquire().await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Rejected, Effect::Unknown));
    // A grant that arrives too late was applied as well.
    store.script("acquire", [Step::Slow(ms(0), TTL * 2), Step::Rejected]);
    let error = locks(&store).lock("late").unwrap().acquire().await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Rejected, Effect::Unknown));
}

#[tokio::test(start_paused = true)]
async fn a_timeout_behind_an_unanswered_task_means_failure() {
    let store = Store::new();
    store.always("acquire", Step::RequestLost(ms(3_000)));
    let lock = locks(&store).lock("k").unwrap();
    let (first, second) = tokio::join!(lock.acquire_within(ms(500)), lock.acquire_within(ms(500)));
    for error in [first.unwrap_err(), second.unwrap_err()] {
        assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
        assert!(error.to_string().contains("did not answer within 500ms"), "{error}");
    }
    // Behind a task that got the answer "busy", a timeout means contention.
    store.always("acquire", Step::Answer);
    store.seize("held", TTL * 100);
    let lock = locks(&store).lock("held").unwrap();
    let (first, second) = tokio::join!(lock.acquire_within(ms(500)), lock.acquire_within(ms(500)));
    for error in [first.unwrap_err(), second.unwrap_err()] {
        assert_eq!(error.kind(), ErrorKind::TimedOut, "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_error_of_an_outage_has_no_repeated_text() {
    let store = Store::new();
    store.always_all(Step::Refused);
    let error = locks(&store).lock("k").unwrap().acquire().await.unwrap_err();
    assert_eq!(error.to_string(), "scripted: acquire `k`: still failing after 5s: refused by the script");
}

/// The store answers the first task, which then passes the lock on. The timeout of the second task ends during its own
/// first request.
#[tokio::test(start_paused = true)]
async fn a_timeout_just_after_a_hand_over_means_contention() {
    let store = Store::new();
    store.always("acquire", Step::Slow(ms(10), ms(0)));
    let locks = locks(&store);
    let lock = locks.lock("k").unwrap();
    let first = tokio::spawn({
        let lock = lock.clone();
        async move {
            let guard = lock.acquire().await.unwrap();
            pass(ms(10)).await;
            guard.release().await.unwrap()
        }
    });
    settle().await;
    let error = lock.acquire_within(ms(25)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::TimedOut, "{error}");
    assert_eq!(first.await.unwrap(), crate::Release::Released);
}

/// The figures of `docs/safety.md`. The outage begins just before a renewal, and each request hangs for its timeout.
#[tokio::test(start_paused = true)]
async fn a_lock_with_the_default_lease_survives_an_outage_of_17_seconds_but_not_of_20() {
    for (outage, survives) in [(ms(17_000), true), (ms(20_000), false)] {
        // The pauses between the attempts are random.
        for _ in 0..100 {
            let store = Store::new();
            let locks = Locks::new(store.clone());
            let guard = locks.lock("k").unwrap().acquire().await.unwrap();
            pass(ms(9_999)).await;
            store.always("renew", Step::RequestLost(ms(1_000)));
            pass(outage).await;
            store.always("renew", Step::Answer);
            pass(ms(30_000)).await;
            assert_eq!(guard.is_held(), survives, "after {outage:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_outage_that_begins_during_the_wait_is_no_contention_for_the_tasks_in_the_queue() {
    let store = Store::new();
    let lock = locks(&store).lock("k").unwrap();
    store.seize("k", TTL);
    store.script("acquire", [Step::Answer]);
    store.always("acquire", Step::Refused);
    let (second, first) = tokio::join!(biased; async { settle().await; lock.acquire().await }, lock.acquire());
    assert_eq!([first, second].map(|guard| guard.unwrap_err().kind()), [ErrorKind::Unavailable; 2]);
}

/// The store answers a task with an owner, which does not queue, while the call of the first task is still on its way.
#[tokio::test(start_paused = true)]
async fn acquire_without_a_timeout_waits_on_if_another_task_finds_the_outage_over() {
    let store = Store::new();
    let lock = locks(&store).lock("k").unwrap().with_lease(Lease::renewed(TTL * 60));
    store.script("acquire", [Step::Refused, Step::Slow(TTL * 6, ms(0))]);
    let (first, second) = tokio::join!(lock.acquire(), async {
        pass(TTL).await;
        lock.clone().with_owner(&Owner::random()).run(async |_| ()).await
    });
    assert!(first.is_ok() && second.is_ok(), "{first:?}");
}

#[tokio::test(start_paused = true)]
async fn the_pauses_between_failed_renewals_grow_and_start_again_after_an_answer() {
    let store = Store::new();
    let guard = locks(&store).lock("k").unwrap().with_lease(Lease::renewed(TTL * 30)).acquire().await.unwrap();
    store.script("renew", [[Step::Refused; 4].as_slice(), &[Step::Answer, Step::Refused]].concat());
    pass(TTL * 25).await;
    let calls = store.calls("renew");
    let pauses: Vec<_> = calls.windows(2).map(|pair| pair[1].at.saturating_duration_since(pair[0].at)).collect();
    assert!(pauses[0] < ms(70) && pauses[3] >= ms(300) && pauses[5] < ms(70), "{pauses:?}");
    assert!(guard.is_held());
}

#[tokio::test(start_paused = true)]
async fn an_outage_that_ends_just_before_unavailable_after_fails_no_call() {
    // The pauses between the attempts are random.
    for _ in 0..20 {
        let store = Store::new();
        let locks = Locks::new(store.clone());
        let [held, patient, limited] = ["a", "b", "c"].map(|key| locks.lock(key).unwrap());
        let guard = held.acquire().await.unwrap();
        store.always_all(Step::Refused);
        let repair = async {
            pass(ms(4_950)).await;
            store.always_all(Step::Answer);
            Ok(())
        };
        drop(tokio::try_join!(guard.release(), patient.acquire(), limited.acquire_within(TTL * 5), repair).unwrap());
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_does_not_fail_for_the_part_of_an_outage_before_it() {
    for (rest, limit) in [(ms(0), Some(ms(50))), (ms(200), Some(ms(300))), (ms(4_900), None)] {
        let store = Store::new();
        store.always_all(Step::Refused);
        let lock = locks(&store).lock("k").unwrap();
        let first = lock.clone();
        let first = tokio::spawn(async move { first.acquire_within(TTL * 99).await.map(drop) });
        pass(TTL * 20).await;
        let repair = async {
            pass(rest).await;
            store.always_all(Step::Answer);
        };
        let call =
            async { if let Some(limit) = limit { lock.acquire_within(limit).await } else { lock.acquire().await } };
        drop(tokio::join!(biased; repair, call).1.unwrap());
        first.await.unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_timeout_behind_a_task_whose_wait_has_failed_names_the_outage() {
    let store = Store::new();
    let lock = locks(&store).lock("k").unwrap();
    store.seize("k", TTL);
    store.script("acquire", [Step::Answer]);
    store.always("acquire", Step::Refused);
    let (_first, second) = tokio::join!(biased; lock.acquire(), lock.acquire_within(TTL * 3));
    assert_eq!(second.unwrap_err().kind(), ErrorKind::Unavailable);
}
