//! Tasks that acquire and release without contention.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use lock_lab::failure::Failure;
use lock_lab::strategy::Strategy;
use lock_memory::Memory;

use super::run::{Effort, Round, Run, shuffled};
use super::server::ServerCost;
use super::size::Size;
use super::subject::{Connected, Subject};
use crate::floor::FloorKind;
use crate::measure::Amount::Time;
use crate::measure::{Samples, ratio};
use crate::stores::Proxied;

/// The parts of a round. The subjects take turns after each part, so that other load of the machine slows all of them.
const SLICES: u32 = 4;

/// The shortest slice, for each task. Every task makes at least one pair in a slice, so with many tasks a shorter slice
/// would only take longer than planned.
const FOR_EACH_TASK: Duration = Duration::from_micros(100);

/// How many tasks the warm-up has at most.
const WARM_UP: usize = 256;

/// One round with this number of tasks, each with its own key.
///
/// Each round connects new clients, because the latency depends on whether the runtime happens to run a task and its
/// connection on the same worker.
pub(super) async fn round(run: &Run<'_>, tasks: u32) -> Result<Round, Failure> {
    let mut clients = Vec::new();
    for subject in run.subjects {
        let endpoint = run.stores.endpoint(subject.store(), &Memory::new())?;
        clients.push(Arc::new(match subject.strategy().and_then(Strategy::driver) {
            Some(driver) => Connected::Driver(run.stores.driver(driver).await?),
            None => subject.run(subject.connect(&endpoint)).await?,
        }));
    }
    let mut round = take_turns(run, &clients, tasks).await?;
    add_ratios(run.subjects, &mut round);
    Ok(round)
}

/// Compares each subject with the peer on its store, and its cost for Redis with that of the raw commands.
fn add_ratios(subjects: &[Subject], round: &mut Round) {
    let raw = subjects.iter().position(|other| matches!(other, Subject::Floor(FloorKind::SetNx)));
    for (at, subject) in subjects.iter().enumerate() {
        let peer =
            subjects.iter().position(|other| matches!(other, Subject::Peer(peer) if peer.store() == subject.store()));
        for (name, figure, other) in [("peer_ratio", "ops_per_s", peer), ("server_cpu_ratio", "server_cpu_us", raw)] {
            if let Some((&own, &other)) = round[at].get(figure).zip(other.and_then(|other| round[other].get(figure))) {
                round[at].insert(name, ratio(own, other));
            }
        }
    }
}

/// One round of one task. The messages to the first `count` of five servers take 50 ms longer.
pub(super) async fn round_with_far_nodes(run: &Run<'_>, count: u32) -> Result<Round, Failure> {
    take_turns_with_delay(run, count as usize, Duration::from_millis(50)).await
}

/// One round of one task. The messages to the first `count` servers of each store take `delay` longer.
async fn take_turns_with_delay(run: &Run<'_>, count: usize, delay: Duration) -> Result<Round, Failure> {
    let (mut clients, mut proxied) = (Vec::new(), Vec::new());
    for subject in run.subjects {
        let through = run.stores.proxied(subject.store(), &Memory::new())?;
        clients.push(Arc::new(subject.connect(&through.endpoint).await?));
        through.delay(count, delay);
        proxied.push(through);
    }
    take_turns(run, &clients, 1).await
}

/// One round of these clients, one for each subject.
pub(super) async fn take_turns(run: &Run<'_>, clients: &[Arc<Connected>], tasks: u32) -> Result<Round, Failure> {
    let mut work = vec![(Samples::default(), Effort::default(), ServerCost::default()); clients.len()];
    let slices = (run.time().div_duration_f64(FOR_EACH_TASK * tasks) as u32).clamp(1, SLICES);
    let slice = run.time() / slices;
    let keys: Vec<Vec<_>> = run
        .subjects
        .iter()
        .map(|subject| (0..tasks).map(|task| subject.key(run.stores, format_args!("pair-{task}"))).collect())
        .collect();
    for at in shuffled(clients.len()) {
        let warm_up = &keys[at][..keys[at].len().min(WARM_UP)];
        run.subjects[at].run(clients[at].pairs(warm_up, Time(slice / 2))).await?;
    }
    for _ in 0..slices {
        for at in shuffled(clients.len()) {
            let subject = run.subjects[at];
            let pairs = subject.run(clients[at].pairs(&keys[at], Time(slice)));
            let pairs = Effort::of(run.stores, subject.store(), pairs);
            let (samples, mut effort) = work[at].2.add(run.stores.private_redis(subject.store()), pairs).await?;
            if let Connected::Driver(_) = *clients[at] {
                // Without the time in the pipe.
                effort.wall = samples.sum();
            }
            work[at].0.append(samples);
            work[at].1.add(effort);
        }
    }
    let figures = work.into_iter().map(|(samples, effort, server)| {
        let mut figures = samples.figures();
        effort.write(&mut figures);
        server.write(&mut figures);
        figures
    });
    Ok(figures.collect())
}

/// One round of one task, with `ms` milliseconds added to each round trip.
pub(super) async fn round_on_a_slow_network(run: &Run<'_>, ms: u32) -> Result<Round, Failure> {
    let added = Duration::from_millis(ms.into());
    if ms >= 10 {
        return wait_side_by_side(run, added).await;
    }
    // Side by side, the subjects would wait longer for the cores and the disk than for such a network.
    let size = Size { work: run.size.work / 5, ..run.size };
    take_turns_with_delay(&Run { size, ..*run }, Proxied::ALL, added).await
}

/// Runs all subjects at the same time, because they wait for most of it. Also counts their round trips, which needs a
/// delay that is long beside the error of a timer.
async fn wait_side_by_side(run: &Run<'_>, added: Duration) -> Result<Round, Failure> {
    /// The round trips are counted from the shortest pair without the delay. The first ones also load scripts and
    /// open connections, so on a busy machine a few are not enough.
    const FAST_PAIRS: usize = 10;

    try_join_all(run.subjects.iter().map(|subject| async move {
        let through = run.stores.proxied(subject.store(), &Memory::new())?;
        let client = Arc::new(subject.connect(&through.endpoint).await?);
        let key = [subject.key(run.stores, "slow")];
        let mut fast = client.pairs(&key, Time(run.time() / 4)).await?;
        while fast.len() < FAST_PAIRS {
            fast.append(client.pairs(&key, Time(Duration::ZERO)).await?);
        }
        through.delay(Proxied::ALL, added);
        let slow = client.pairs(&key, Time(run.time())).await?;
        let trips = slow.shortest().saturating_sub(fast.shortest()).div_duration_f64(added);
        let mut figures = slow.figures();
        figures.insert("round_trips", trips.round());
        Ok(figures)
    }))
    .await
}
