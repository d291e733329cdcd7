//! What shared locks and permits cost: when they are free, and when many readers wait for a writer.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::try_join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use lock_core::{LockGuard, LockKey, Locks, Mode};
use lock_lab::failure::Failure;
use lock_lab::named;
use lock_lab::strategy::Strategy;
use lock_lab::strategy::endpoint::Endpoint;
use lock_lab::strategy::kind::Store;
use lock_memory::Memory;
use tokio::task::JoinSet;

use super::run::{Round, Run, shuffled};
use super::subject::{AnyGuard, Connected, Subject};
use super::{handover, pairs};
use crate::measure::{Figures, Stopwatch, ratio};

/// The size of the semaphore.
const PERMITS: usize = 8;

/// The two numbers of readers.
const FEW: u32 = 100;
pub(super) const MANY: u32 = 1_000;

/// The readers are tasks of this many clients. That is enough for all of them to wait at the store.
const CLIENTS: usize = 10;

/// The longest time for the readers to queue, enter and leave.
const LIMIT: Duration = Duration::from_secs(120);

/// One round. A strategy has the figures of the modes that its backend supports, and so perhaps none.
pub(super) async fn round(run: &Run<'_>) -> Result<Round, Failure> {
    let mut round = vec![Figures::new(); run.subjects.len()];
    for at in shuffled(run.subjects.len()) {
        let subject = &run.subjects[at];
        let strategy = subject.strategy().expect("the workload has neither floors nor peers");
        round[at] = subject.run(measure(run, strategy)).await?;
    }
    Ok(round)
}

async fn measure(run: &Run<'_>, strategy: &Strategy) -> Result<Figures, Failure> {
    let endpoint = run.stores.endpoint(strategy.kind().store(), &Memory::new())?;
    let locks = strategy.connect(&endpoint).await?;
    let mut figures = free_pairs(run, strategy, &endpoint, &locks).await?;
    if locks.backend().supports(Mode::Shared) {
        let key = LockKey::new(Subject::Strategy(*strategy).key(run.stores, "readers"))?;
        let clients = try_join_all((0..CLIENTS).map(|_| strategy.connect(&endpoint))).await?;
        // The first readers load scripts and open connections, which would flatter the ratio.
        admit(&locks, &clients, &key, 2 * CLIENTS as u32).await?;
        let few = admit(&locks, &clients, &key, run.size.tasks(FEW)).await?;
        let many = admit(&locks, &clients, &key, run.size.tasks(MANY)).await?;
        figures.extend([("admit_100_ms", few), ("admit_1000_ms", many), ("admit_ratio", ratio(many, few))]);
    }
    Ok(figures)
}

/// Measures a pair of each mode in turns with the exclusive pair of the store's strategy that queues its waiters.
async fn free_pairs(run: &Run<'_>, strategy: &Strategy, at: &Endpoint, locks: &Locks) -> Result<Figures, Failure> {
    let mut modes = vec![("permit_ratio", Mode::permit(PERMITS)?), ("shared_ratio", Mode::Shared)];
    modes.retain(|(_, mode)| locks.backend().supports(*mode));
    if modes.is_empty() {
        return Ok(Figures::new());
    }
    let queueing = match strategy.kind().store() {
        Store::Redis if !strategy.kind().guarantees().fair => named::one("redis-fair")?.connect(at).await?,
        _ => locks.clone(),
    };
    let in_modes = modes.iter().map(|(_, mode)| Connected::InMode(locks.clone(), *mode));
    let clients: Vec<_> = [Connected::Locks(queueing)].into_iter().chain(in_modes).map(Arc::new).collect();
    let subjects = vec![Subject::Strategy(*strategy); clients.len()];
    let turns = pairs::take_turns(&Run { subjects: &subjects, ..*run }, &clients, 1).await?;
    let exclusive = turns[0]["p50_us"];
    let ratios = modes.iter().zip(&turns[1..]).map(|((name, _), pair)| (*name, ratio(pair["p50_us"], exclusive)));
    Ok(ratios.chain([("exclusive_us", exclusive)]).collect())
}

/// The milliseconds from the start of a writer's release until `count` readers, which have waited, all hold the lock.
async fn admit(writer: &Locks, clients: &[Locks], key: &LockKey, count: u32) -> Result<f64, Failure> {
    let work = async {
        let held = AnyGuard::Ours(writer.lock(key)?.acquire().await?);
        let readers = queue_readers(writer, clients, key, count).await?;
        let released = handover::release(held).await?;
        let grants: Vec<_> = readers.join_all().await.into_iter().collect::<Result<_, _>>()?;
        let took = grants.iter().map(|(_, granted)| granted.ms_since(released)).fold(0.0, f64::max);
        // All releases at once could exceed the request timeout.
        let releases = stream::iter(grants).map(|(guard, _)| AnyGuard::Ours(guard).release());
        releases.buffer_unordered(CLIENTS).try_collect::<()>().await?;
        Ok(took)
    };
    let late = |_| format!("{count} readers did not enter and leave within {} s", LIMIT.as_secs());
    tokio::time::timeout(LIMIT, work).await.map_err(late)?
}

/// The tasks of the readers. Each ends with its guard and the time of its grant.
type Readers = JoinSet<lock_core::Result<(LockGuard, Stopwatch)>>;

/// Starts the readers of a lock that `writer` holds, and returns when they all wait.
async fn queue_readers(writer: &Locks, clients: &[Locks], key: &LockKey, count: u32) -> Result<Readers, Failure> {
    let (mut readers, started) = (Readers::new(), Arc::new(AtomicUsize::new(0)));
    for client in clients.iter().cycle().take(count as usize) {
        let (lock, started) = (client.lock(key)?.shared(), Arc::clone(&started));
        readers.spawn(async move {
            started.fetch_add(1, Ordering::Relaxed);
            Ok((lock.acquire().await?, Stopwatch::start()))
        });
    }
    let mut all_wait = false;
    while !all_wait {
        let waiters = writer.backend().inspect(key).await?.waiters;
        all_wait = started.load(Ordering::Relaxed) == readers.len()
            && waiters.is_none_or(|waiters| waiters >= u64::from(count));
        // Also after the last look, because a waiter that has its entry may not yet listen for the release.
        handover::pause().await;
        if let Some(ended) = readers.try_join_next() {
            drop(ended??);
            return Err("a reader got the lock beside a writer".into());
        }
    }
    Ok(readers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn readers_are_spread_over_the_clients_and_wait_until_the_writer_releases() {
        let (memory, key) = (Memory::new(), LockKey::new("a").unwrap());
        let [writer, clients @ ..] = [(); 4].map(|()| Locks::new(memory.clone()));
        let held = writer.lock(&key).unwrap().acquire().await.unwrap();
        let readers = queue_readers(&writer, &clients, &key, 20).await.unwrap();
        assert_eq!(writer.backend().inspect(&key).await.unwrap().waiters, Some(20));
        drop(held);
        let _grants = readers.join_all().await;
        assert_eq!(writer.backend().inspect(&key).await.unwrap().holders, Some(20));
    }

    #[tokio::test]
    async fn a_reader_beside_the_writer_fails_the_workload() {
        let [writer, in_another_store] = [(); 2].map(|()| Locks::new(Memory::new()));
        let failure = admit(&writer, &[in_another_store], &LockKey::new("a").unwrap(), 2).await.unwrap_err();
        assert_eq!(failure.to_string(), "a reader got the lock beside a writer");
    }
}
