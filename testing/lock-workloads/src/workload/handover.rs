//! The time from one client's release to the grant of another client that waits.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use lock_lab::failure::Failure;
use lock_memory::Memory;

use super::run::{Round, Run};
use super::subject::{AnyGuard, Subject, on_a_worker};
use crate::floor::FloorKind;
use crate::measure::{Amount, Samples, Stopwatch};
use crate::stores::Stores;

/// One round. All subjects run at the same time, because each is idle for most of it. The first sample of each is not
/// counted.
pub(super) async fn round(run: &Run<'_>) -> Result<Round, Failure> {
    let all = run.subjects.iter().map(|subject| samples(run.stores, subject, Amount::Time(run.time())));
    Ok(try_join_all(all).await?.into_iter().map(Samples::figures).collect())
}

/// The hand-overs of one subject, or the requests of a floor.
pub(super) async fn samples(stores: &Stores, subject: &Subject, amount: Amount) -> Result<Samples, Failure> {
    match subject {
        Subject::Strategy(_) | Subject::Peer(_) | Subject::Floor(FloorKind::TokenScripts) => {
            subject.run(hand_over(stores, subject, amount)).await
        }
        Subject::Floor(kind) => request(stores, *kind, &subject.key(stores, "request"), amount).await,
    }
}

async fn hand_over(stores: &Stores, subject: &Subject, amount: Amount) -> Result<Samples, Failure> {
    let (key, endpoint) = (subject.key(stores, "handover"), stores.endpoint(subject.store(), &Memory::new())?);
    let (a, b) = (subject.lock(&endpoint, &key).await?, subject.lock(&endpoint, &key).await?);
    let (mut samples, mut is_first, start) = (Samples::default(), true, Stopwatch::start());
    while !amount.is_reached(&samples, start.elapsed()) {
        let held = a.acquire().await?;
        let waiter = b.clone();
        let waiting = tokio::spawn(async move {
            let guard = waiter.acquire().await?;
            Ok::<_, Failure>((guard, Stopwatch::start()))
        });
        pause().await;
        let released = release(held).await?;
        let (guard, granted) = waiting.await??;
        guard.release().await?;
        if !std::mem::take(&mut is_first) {
            samples.record(granted.since(released));
        }
    }
    Ok(samples)
}

/// Releases the lock, and returns when the release started.
pub(super) async fn release(held: AnyGuard) -> Result<Stopwatch, Failure> {
    on_a_worker(async move {
        let watch = Stopwatch::start();
        held.release().await?;
        Ok(watch)
    })
    .await
}

/// Measures a single request after the same pause, because idle processes and connections take time to wake up.
async fn request(stores: &Stores, kind: FloorKind, key: &str, amount: Amount) -> Result<Samples, Failure> {
    let floor = kind.connect(&stores.endpoint(kind.store(), &Memory::new())?).await?;
    let (mut samples, mut is_first, start) = (Samples::default(), true, Stopwatch::start());
    while !amount.is_reached(&samples, start.elapsed()) {
        pause().await;
        let (floor, key) = (Arc::clone(&floor), key.to_owned());
        let request = async move {
            let watch = Stopwatch::start();
            floor.request(&key).await?;
            Ok(watch.elapsed())
        };
        let took = on_a_worker(request).await?;
        if !std::mem::take(&mut is_first) {
            samples.record(took);
        }
    }
    Ok(samples)
}

/// The pause is random, because a fixed one could coincide with the retry interval of a strategy.
pub(super) async fn pause() {
    tokio::time::sleep(Duration::from_millis(fastrand::u64(20..=120))).await;
}
