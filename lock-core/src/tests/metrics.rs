//! Tests of the metrics. Each gauge must return to zero, however a call or a lock ends.

use std::collections::BTreeMap;

use metrics_util::debugging::{DebugValue, DebuggingRecorder, Snapshotter};

use super::store::{Step, Store};
use super::{TTL, locks, locks_with, ms, pass};
use crate::{Lease, Options};

/// The sums of all snapshots, because each snapshot sets the metrics to zero.
struct Totals(Snapshotter, BTreeMap<String, f64>);

impl Totals {
    fn of(recorder: &DebuggingRecorder) -> Self {
        Self(recorder.snapshotter(), BTreeMap::new())
    }

    /// Returns the value of a counter or gauge, or the number of a histogram's values, such as `locks_held`, or
    /// `losses_total expired`.
    fn get(&mut self, name: &str) -> f64 {
        for (key, _, _, value) in self.0.snapshot().into_vec() {
            let (_, key) = key.into_parts();
            let mut name = key.name().trim_start_matches("hasp_").to_owned();
            for label in key.labels().filter(|label| label.key() != "backend") {
                name = format!("{name} {}", label.value());
            }
            *self.1.entry(name).or_default() += match value {
                DebugValue::Counter(count) => count as f64,
                DebugValue::Gauge(value) => value.into_inner(),
                DebugValue::Histogram(values) => values.len() as f64,
            };
        }
        *self.1.get(name).unwrap_or_else(|| panic!("there is no {name} in {:#?}", self.1))
    }

    #[track_caller]
    fn check(&mut self, expected: &[(&str, f64)]) {
        for (name, value) in expected {
            assert_eq!(self.get(name), *value, "{name}: {:#?}", self.1);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_number_of_held_locks_is_right_after_every_end() {
    let recorder = DebuggingRecorder::new();
    let _local = metrics::set_default_local_recorder(&recorder);
    let mut totals = Totals::of(&recorder);
    let store = Store::new();
    let locks = locks(&store);
    let lock = locks.lock("a").unwrap();

    let guard = lock.acquire().await.unwrap();
    totals.check(&[("locks_held", 1.0), ("waiters", 0.0)]);
    guard.release().await.unwrap();
    totals.check(&[("locks_held", 0.0), ("releases_total released", 1.0)]);

    drop(lock.acquire().await.unwrap());
    totals.check(&[("locks_held", 0.0), ("pending_releases", 1.0)]);
    pass(ms(1)).await;
    totals.check(&[("pending_releases", 0.0), ("releases_total released", 2.0)]);

    let fixed = lock.clone().with_lease(Lease::fixed(TTL)).acquire().await.unwrap();
    fixed.lost().await;
    totals.check(&[("locks_held", 0.0), ("hold_duration_seconds expired", 1.0), ("losses_total expired", 0.0)]);
    drop(fixed);

    let renewed = lock.acquire().await.unwrap();
    pass(TTL / 2).await;
    totals.check(&[("renewals_total renewed", 1.0), ("renewal_margin_ratio", 1.0)]);
    store.script("renew", [Step::Panic]);
    pass(TTL / 2).await;
    totals.check(&[("locks_held", 1.0), ("renewals_total failed", 1.0)]);
    store.always("renew", Step::Refused);
    renewed.lost().await;
    totals.check(&[("locks_held", 0.0), ("hold_duration_seconds lost", 1.0), ("losses_total expired", 1.0)]);
    drop(renewed);
    pass(TTL).await;

    // The store confirms the release. Until the ttl is over, a late copy of the first request could still arrive.
    store.script("acquire", [Step::ReplyLost(ms(10))]);
    lock.acquire().await.unwrap().release().await.unwrap();
    pass(TTL * 3).await;
    totals.check(&[("releases_total unconfirmed", 0.0), ("pending_releases", 0.0)]);

    let seized = lock.acquire().await.unwrap();
    store.seize("a", ms(10));
    seized.release().await.unwrap();
    totals.check(&[("locks_held", 0.0), ("losses_total not_held", 1.0)]);

    let _shut_down = lock.acquire().await.unwrap();
    locks.shutdown().await.unwrap();
    totals.check(&[("locks_held", 0.0), ("hold_duration_seconds shut_down", 1.0), ("pending_releases", 0.0)]);
}

#[tokio::test(start_paused = true)]
async fn the_number_of_waiters_is_right_after_every_end() {
    let recorder = DebuggingRecorder::new();
    let _local = metrics::set_default_local_recorder(&recorder);
    let mut totals = Totals::of(&recorder);
    let store = Store::new();
    let locks = locks_with(&store, Options::new().with_unavailable_after(TTL));
    let lock = locks.lock("a").unwrap();
    store.seize("a", TTL * 100);

    assert!(lock.try_acquire().await.unwrap().is_none());
    lock.acquire_within(TTL).await.unwrap_err();
    totals.check(&[("waiters", 0.0), ("acquire_duration_seconds busy", 2.0)]);

    let waiting = [lock.clone(), lock.clone()].map(|lock| tokio::spawn(async move { lock.acquire().await.map(drop) }));
    pass(TTL).await;
    totals.check(&[("waiters", 2.0), ("acquire_duration_seconds cancelled", 0.0)]);
    for task in waiting {
        task.abort();
    }
    pass(ms(1)).await;
    totals.check(&[("waiters", 0.0), ("acquire_duration_seconds cancelled", 2.0)]);

    store.always("acquire", Step::Refused);
    lock.acquire().await.unwrap_err();
    totals.check(&[("waiters", 0.0), ("acquire_duration_seconds failed", 1.0)]);
    assert!(totals.get("store_errors_total unavailable") > 1.0);

    store.always("acquire", Step::Panic);
    tokio::spawn(async move { lock.acquire().await.map(drop) }).await.unwrap_err();
    totals.check(&[("waiters", 0.0), ("acquire_duration_seconds cancelled", 3.0)]);
}

/// `Lazy` does not know the name of its backend before it has connected.
#[tokio::test(start_paused = true)]
async fn a_gauge_decreases_under_the_name_under_which_it_increased() {
    let recorder = DebuggingRecorder::new();
    let _local = metrics::set_default_local_recorder(&recorder);
    let locks = crate::Locks::new(crate::Lazy::new(|| async { Ok(Store::new()) }));
    let guard = locks.lock("a").unwrap().acquire().await.unwrap();
    let gauges: BTreeMap<_, _> = recorder
        .snapshotter()
        .snapshot()
        .into_vec()
        .into_iter()
        .filter_map(|(key, _, _, value)| {
            let (_, key) = key.into_parts();
            let DebugValue::Gauge(value) = value else { return None };
            let backend = key.labels().find(|label| label.key() == "backend")?.value().to_owned();
            Some(((backend, key.name().to_owned()), value.into_inner()))
        })
        .collect();
    let value = |backend: &str, name: &str| gauges[&(backend.to_owned(), name.to_owned())];
    assert_eq!((value("store", "hasp_waiters"), value("scripted", "hasp_waiters")), (0.0, 0.0));
    assert_eq!((value("store", "hasp_locks_held"), value("scripted", "hasp_locks_held")), (0.0, 1.0));
    drop(guard);
}

#[tokio::test(start_paused = true)]
async fn the_margin_is_the_part_of_the_lease_that_is_left_at_the_answer() {
    let recorder = DebuggingRecorder::new();
    let _local = metrics::set_default_local_recorder(&recorder);
    let store = Store::new();
    store.script("renew", [Step::Slow(ms(0), TTL / 3)]);
    let _guard = locks(&store).lock("k").unwrap().acquire().await.unwrap();
    pass(TTL).await;
    let all = recorder.snapshotter().snapshot().into_vec();
    let found = all.iter().find(|(key, ..)| key.key().name() == "hasp_renewal_margin_ratio");
    let Some((.., DebugValue::Histogram(margins))) = found else { panic!("{all:?}") };
    assert!((0.3..0.34).contains(&margins[0].into_inner()), "{margins:?}");
}
