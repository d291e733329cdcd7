//! Single runs and their records.

#![allow(clippy::future_not_send, reason = "a trial runs on one thread")]

use std::cell::Cell;
use std::time::Duration;

use futures_util::future::join_all;
use tracing::Level;

use super::logging::Log;
use super::store::{Step, Store};
use super::{TTL, locks, ms, pass, since};
use crate::{ErrorKind, Lazy, Lease, Lock, Locks, Moment, Once, Owner, Result, Run};

const KEEP: Duration = Duration::from_secs(60);
const RECORD: &str = "job#hasp-once:1";

fn job(store: &Store) -> Lock {
    locks(store).lock("job").unwrap()
}

fn once(job: &Lock) -> Once {
    job.once("1", KEEP).unwrap()
}

/// A job that counts its runs, and fails in the first of them.
#[derive(Default)]
struct Body {
    failures: u32,
    runs: Cell<u32>,
}

impl Body {
    async fn run(&self) -> Result<u32, u32> {
        let number = self.runs.get() + 1;
        self.runs.set(number);
        pass(ms(100)).await;
        if number > self.failures { Ok(number) } else { Err(number) }
    }
}

async fn at_least_once(job: &Lock, body: &Body) -> Result<Run<u32, u32>> {
    once(job).at_least_once(async |_| body.run().await).await
}

/// Three machines start at once. Returns their results in order.
async fn three_machines(failures: u32) -> Vec<Run<u32, u32>> {
    let (store, body) = (Store::new(), Body { failures, ..Body::default() });
    let machines = (0..3).map(async |number| {
        pass(ms(number)).await;
        at_least_once(&job(&store), &body).await.unwrap()
    });
    let mut runs = join_all(machines).await;
    runs.sort_by_key(|run| if let Run::Done(number) | Run::Failed(number) = run { *number } else { u32::MAX });
    runs
}

#[tokio::test(start_paused = true)]
async fn machines_that_wait_skip_a_run_that_has_succeeded() {
    assert_eq!(three_machines(0).await, [Run::Done(1), Run::Skipped, Run::Skipped], "a waiter repeats a success");
}

#[tokio::test(start_paused = true)]
async fn a_machine_that_waits_repeats_a_run_that_has_failed() {
    assert_eq!(three_machines(1).await, [Run::Failed(1), Run::Done(2), Run::Skipped], "a failure is not repeated");
}

#[tokio::test(start_paused = true)]
async fn five_machines_with_different_clocks_run_each_id_once() {
    let store = Store::new().with_yields(2);
    for id in ["1", "2", "#2"] {
        let machines = [0, 0, 1, 5_000, 59_000].map(async |late| {
            pass(ms(late)).await;
            job(&store).once(id, KEEP).unwrap().at_most_once(async || late).await.unwrap()
        });
        let runs = join_all(machines).await;
        assert_eq!(runs.into_iter().filter(|run| *run != Run::Skipped).collect::<Vec<_>>(), [Run::Done(0)]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_record_comes_before_the_body_and_outlives_a_shutdown_for_keep() {
    let store = Store::new();
    let locks = locks(&store);
    let once = once(&locks.lock("job").unwrap());
    assert_eq!(once.record_key().as_str(), RECORD);
    assert_eq!(once.at_most_once(async || store.remaining(RECORD)).await.unwrap(), Run::Done(Some(KEEP)));
    locks.shutdown().await.unwrap();
    assert_eq!(once.at_most_once(async || ()).await.unwrap_err().kind(), ErrorKind::ShutDown);
    assert_eq!(store.remaining(RECORD), Some(KEEP));
}

#[tokio::test(start_paused = true)]
async fn a_record_is_no_ordinary_lock_and_no_other_record() {
    let store = Store::new();
    let locks = locks(&store);
    let _ordinary = locks.lock("issue#42").unwrap().acquire().await.unwrap();
    for (key, id) in [("issue", "42"), ("a#b", "c"), ("a", "b#c"), ("a", "b")] {
        let once = locks.lock(key).unwrap().once(id, KEEP).unwrap();
        assert!(once.record().await.unwrap(), "{key} {id}");
        assert_eq!(locks.lock(once.record_key()).unwrap_err().kind(), ErrorKind::InvalidInput);
    }
}

#[tokio::test(start_paused = true)]
async fn an_owner_does_not_re_enter_its_record() {
    let store = Store::new().with_yields(2);
    let once = once(&job(&store).with_owner(&Owner::random()));
    let (first, second) = tokio::join!(once.record(), once.record());
    assert!(first.unwrap() != second.unwrap());
}

#[test]
fn an_id_or_a_time_that_cannot_work_is_refused() {
    let job = job(&Store::new());
    let longest = "x".repeat(501 - "job".len());
    assert!(job.once(&longest, ms(10)).is_ok() && job.once("1", Lease::MAX_TTL).is_ok());
    for (id, keep, says) in [
        ("", KEEP, "is empty"),
        (" ", KEEP, "is empty"),
        ("1\n", KEEP, "control character at byte 1"),
        ("a#hasp-once:b", KEEP, "reserved"),
        (&format!("{longest}x"), KEEP, "502 bytes, but the maximum is 501"),
        ("1", ms(9), "from 10ms to 365 days"),
        ("1", Duration::MAX, "from 10ms to 365 days"),
    ] {
        let error = job.once(id, keep).unwrap_err();
        assert!(error.kind() == ErrorKind::InvalidInput && error.to_string().contains(says), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_that_cannot_keep_the_record_is_refused_before_any_lock_also_behind_lazy() {
    let sessions = Store::new().with_guarantees(|store| store.outlives_client = false);
    let coarse = Store::new().with_guarantees(|store| store.min_ttl = KEEP * 2);
    for (store, refused) in
        [(sessions, Some(ErrorKind::Unsupported)), (coarse, Some(ErrorKind::InvalidInput)), (Store::new(), None)]
    {
        let once = |id| {
            let store = store.clone();
            let locks = Locks::new(Lazy::new(move || std::future::ready(Ok(store.clone()))));
            locks.lock("job").unwrap().once(id, KEEP).unwrap()
        };
        let most = once("1").at_most_once(async || ()).await.map_err(|error| error.kind());
        let least = once("2").at_least_once(async |_| Ok(())).await.map_err(|error| error.kind());
        assert_eq!([most, least], [refused.map_or(Ok(Run::Done(())), Err); 2]);
        assert_eq!(store.operations() == ["inspect"; 2], refused.is_some());
    }
}

/// Each request of the first machine in turn is refused, lost, or loses its reply: once, or until the machine gives up.
fn disturbances() -> impl Iterator<Item = (&'static str, Vec<Step>)> {
    let requests = [("inspect", 3), ("acquire", 1), ("try_acquire", 1), ("last_renewal", 1), ("release", 1)];
    let steps = [Step::Refused, Step::Rejected, Step::RequestLost(ms(50)), Step::ReplyLost(ms(50))];
    let positions = requests.into_iter().flat_map(|(operation, count)| (0..count).map(move |at| (operation, at)));
    positions.flat_map(move |(operation, at)| {
        let scripts = steps.into_iter().flat_map(|step| [vec![step], vec![step; 12]]);
        scripts.map(move |script| (operation, [vec![Step::Answer; at], script].concat()))
    })
}

#[tokio::test(start_paused = true)]
async fn at_most_once_never_runs_twice_and_misses_no_run_without_an_error() {
    for (operation, script) in disturbances() {
        let store = Store::new();
        store.script(operation, script.clone());
        let mut results = Vec::new();
        for _ in 0..4 {
            results.push(once(&job(&store)).at_most_once(async || ()).await.ok());
            pass(TTL * 3).await;
        }
        let runs = results.iter().filter(|run| **run == Some(Run::Done(()))).count();
        assert!(runs == 1 || runs == 0 && results[0].is_none(), "{operation} {script:?}: {results:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn at_least_once_skips_only_after_a_success() {
    for (operation, script) in disturbances() {
        let (store, body) = (Store::new(), Body { failures: 1, ..Body::default() });
        store.script(operation, script.clone());
        let mut calls = 0;
        while at_least_once(&job(&store), &body).await.ok() != Some(Run::Skipped) {
            calls += 1;
            assert!(calls < 20, "{operation} {script:?}: it is never recorded");
            pass(TTL * 2).await;
        }
        assert!(body.runs.get() > body.failures, "{operation} {script:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_short_outage_costs_no_run() {
    for step in [Step::Refused, Step::RequestLost(ms(50)), Step::ReplyLost(ms(50))] {
        let store = Store::new();
        for operation in ["inspect", "try_acquire", "last_renewal"] {
            store.script(operation, [step; 2]);
        }
        assert_eq!(once(&job(&store)).at_most_once(async || ()).await.unwrap(), Run::Done(()));
        pass(KEEP - TTL).await;
        assert!(store.holds(RECORD), "{step:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_strategy_that_cannot_find_its_own_record_reports_a_lost_reply() {
    let store = Store::new().with_guarantees(|store| store.idempotent_acquire = false);
    store.script("try_acquire", [Step::Refused, Step::ReplyLost(ms(50))]);
    assert_eq!(once(&job(&store)).record().await.unwrap_err().effect(), crate::Effect::Unknown);
}

#[tokio::test(start_paused = true)]
async fn a_success_is_recorded_after_any_outage_that_its_lease_survives() {
    let outages = ["inspect", "try_acquire", "last_renewal"].map(|operation| (operation, Step::RequestLost(TTL)));
    for (operation, step) in outages.into_iter().chain([("try_acquire", Step::Full)]) {
        let store = Store::new();
        let once = once(&job(&store).with_lease(Lease::default()));
        let run = once.at_least_once(async |_| {
            store.script(operation, [step; 12]);
            Ok::<_, ()>(())
        });
        assert_eq!(run.await.unwrap(), Run::Done(()));
        assert!(store.remaining(RECORD) > Some(KEEP / 2), "{operation} {step:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_outage_that_is_longer_than_the_ttl_of_the_job_costs_no_record() {
    for (operation, script) in [
        ("try_acquire", vec![Step::Slow(Duration::ZERO, TTL * 3)]),
        ("last_renewal", vec![Step::Slow(TTL * 3, Duration::ZERO)]),
        ("last_renewal", vec![Step::RequestLost(TTL); 3]),
    ] {
        let (most, least) = (Store::new(), Store::new());
        most.script(operation, script.clone());
        least.script(operation, script.clone());
        let first = once(&job(&most)).at_most_once(async || ()).await;
        assert_eq!(at_least_once(&job(&least), &Body::default()).await.unwrap(), Run::Done(1));
        pass(KEEP / 2).await;
        assert!(least.holds(RECORD), "{operation} {script:?}");
        assert!(first.unwrap() == Run::Done(()) && most.holds(RECORD), "{operation} {script:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_record_that_is_never_confirmed_ends_with_keep_however_patient_its_caller_is() {
    let store = Store::new();
    store.always("last_renewal", Step::Rejected);
    assert_eq!(once(&job(&store)).record_within(Duration::MAX).await.unwrap_err().kind(), ErrorKind::Rejected);
    assert_eq!(store.remaining(RECORD), Some(KEEP));
}

#[tokio::test(start_paused = true)]
async fn a_machine_that_stalls_for_longer_than_keep_does_not_run() {
    for (operation, step) in [
        ("inspect", Step::Slow(Duration::ZERO, KEEP * 2)),
        ("try_acquire", Step::Slow(KEEP * 2, Duration::ZERO)),
        ("last_renewal", Step::RequestLost(KEEP * 2)),
    ] {
        let store = Store::new();
        store.script(operation, [step]);
        let (stalled, other) = (once(&job(&store)), once(&job(&store)));
        let (stalled, other) = tokio::join!(stalled.at_most_once(async || ()), async {
            pass(KEEP / 2).await;
            other.at_most_once(async || ()).await
        });
        assert!(stalled.is_err() && other.unwrap() == Run::Done(()), "{operation}: {stalled:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn work_that_has_lost_its_lock_is_not_recorded() {
    let store = Store::new();
    let fixed = once(&job(&store).with_lease(Lease::fixed(ms(50))));
    let cancelled = fixed.at_least_once(async |_| Body::default().run().await).await;
    assert_eq!(cancelled.unwrap_err().kind(), ErrorKind::Lost);
    // This work ends by itself, but too late.
    let late = fixed.at_least_once(async |_| {
        futures_util::FutureExt::now_or_never(tokio::time::advance(ms(60)));
        Ok::<_, ()>(())
    });
    assert_eq!(late.await.unwrap_err().kind(), ErrorKind::Lost);
    assert!(store.calls("try_acquire").is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_success_that_cannot_be_recorded_keeps_its_value_and_is_logged() {
    let (store, log) = (Store::new(), Log::new(Level::WARN));
    let _logging = log.start();
    store.always("renew", Step::Refused);
    // The lease ends while the refused request is repeated.
    for step in [Step::Rejected, Step::Refused] {
        store.always("try_acquire", step);
        assert_eq!(at_least_once(&job(&store), &Body::default()).await.unwrap(), Run::Done(1));
        assert!(log.take().concat().contains("a run is done, but not recorded"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_loss_that_the_store_reports_during_the_recording_is_returned() {
    let store = Store::new();
    store.always("try_acquire", Step::Refused);
    let once = once(&job(&store));
    let run = once.at_least_once(async |_| {
        store.clear("job");
        Ok::<_, ()>(())
    });
    assert_eq!(run.await.unwrap_err().kind(), ErrorKind::Lost);
}

#[tokio::test(start_paused = true)]
async fn a_late_machine_does_not_wait_for_the_next_run() {
    let (store, body) = (Store::new(), Body::default());
    assert_eq!(at_least_once(&job(&store), &body).await.unwrap(), Run::Done(1));
    store.seize("job", KEEP * 2);
    let start = Moment::now();
    assert_eq!((at_least_once(&job(&store), &body).await.unwrap(), since(start)), (Run::Skipped, Duration::ZERO));
}
