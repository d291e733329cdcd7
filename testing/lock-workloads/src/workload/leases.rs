//! What many leases cost the process that holds them.

use std::time::Duration;

use futures_util::future::try_join_all;
use lock_core::{Error, Lease, LockGuard, Locks};
use lock_lab::failure::Failure;
use lock_lab::strategy::Strategy;
use lock_memory::Memory;
use tokio::runtime::Builder;
use tokio::sync::oneshot;

use super::run::{Effort, Round, Run};
use super::subject::Subject;
use crate::measure::{Figures, Samples, Stopwatch, processor_time, ratio};
use crate::stores::Stores;

/// One round with this number of leases. The subjects run one after another, because each would delay the others.
///
/// Each has a thread of its own, which runs all of its tasks. So the thread's processor time and allocations are those
/// of the subject, and whatever keeps the thread busy delays all other tasks.
pub(super) async fn round(run: &Run<'_>, leases: u32) -> Result<Round, Failure> {
    let mut round = Round::new();
    for subject in run.subjects {
        let Subject::Strategy(strategy) = *subject else { unreachable!("`Leases` has neither peers nor floors") };
        let (stores, interval) = (run.stores.clone(), run.time());
        let names = (0..leases).map(|number| subject.key(run.stores, format_args!("lease-{number}"))).collect();
        let holding = Holding { strategy, stores, names, interval };
        round.push(subject.run(async { tokio::task::spawn_blocking(move || holding.measure()).await? }).await?);
    }
    Ok(round)
}

/// One strategy that holds leases.
struct Holding {
    strategy: Strategy,
    stores: Stores,
    names: Vec<String>,
    /// The time between two renewals of a lease.
    interval: Duration,
}

impl Holding {
    fn measure(self) -> Result<Figures, Failure> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let endpoint = self.stores.endpoint(self.strategy.kind().store(), &Memory::new())?;
        let locks = runtime.block_on(self.strategy.connect(&endpoint))?;
        let mut guards = Ok(Vec::new());
        let watch = Stopwatch::start();
        let allocated = allocation_counter::measure(|| guards = runtime.block_on(self.acquire(&locks)));
        let acquiring = watch.elapsed();
        let mut figures = runtime.block_on(self.hold(&locks, &guards?))?;
        let leases = self.names.len() as f64;
        figures.insert("acquire_ms", acquiring.as_secs_f64() * 1e3);
        figures.insert("bytes", allocated.bytes_current as f64 / leases);
        figures.insert("allocations", allocated.count_total as f64 / leases);
        Ok(figures)
    }

    async fn acquire(&self, locks: &Locks) -> Result<Vec<LockGuard>, Failure> {
        /// How many leases are acquired at the same time.
        const PARALLEL: usize = 100;

        // A lease is renewed after a third of its ttl.
        let lease = Lease::renewed(self.interval * 3);
        // Not by one future for each lease, because its allocation would be counted, too.
        let acquire_some = async |names: &[String]| {
            let mut guards = Vec::with_capacity(names.len());
            for name in names {
                guards.push(locks.lock(name)?.with_lease(lease).acquire().await?);
            }
            Ok::<_, Error>(guards)
        };
        let some = self.names.len().div_ceil(PARALLEL);
        let acquired = try_join_all(self.names.chunks(some).map(acquire_some)).await?;
        let mut guards = Vec::with_capacity(self.names.len());
        guards.extend(acquired.into_iter().flatten());
        Ok(guards)
    }

    /// Holds the leases while each of them is renewed twice, and then shuts down.
    async fn hold(&self, locks: &Locks, guards: &[LockGuard]) -> Result<Figures, Failure> {
        let renewals = async {
            let before = processor_time()?;
            tokio::time::sleep(self.interval).await;
            Ok(processor_time()? - before)
        };
        let (busy, effort) = Effort::of(&self.stores, self.strategy.kind().store(), renewals).await?;

        // The task that sleeps needs processor time, too, so it starts only now.
        let (running, stop) = oneshot::channel();
        let late = tokio::spawn(lateness(running));
        tokio::time::sleep(self.interval).await;
        let lost = lost(guards).await;
        let shutdown = Stopwatch::start();
        locks.shutdown().await?;
        let shutdown = shutdown.elapsed();
        drop(stop);
        let late = late.await?;

        let mut figures = Figures::from([
            ("ops", guards.len() as f64),
            ("cpu_percent", ratio(busy.as_secs_f64(), self.interval.as_secs_f64()) * 100.0),
            ("late_ms", late.longest().as_secs_f64() * 1e3),
            ("late_p99_ms", late.figures()["p99_us"] / 1e3),
            ("shutdown_ms", shutdown.as_secs_f64() * 1e3),
            ("lost", lost as f64),
        ]);
        effort.write(&mut figures);
        Ok(figures)
    }
}

/// Counts the leases that are lost. Other tasks run meanwhile, so that this does not count as their delay.
async fn lost(guards: &[LockGuard]) -> usize {
    let mut lost = 0;
    for some in guards.chunks(1_000) {
        lost += some.iter().filter(|guard| !guard.is_held()).count();
        tokio::task::yield_now().await;
    }
    lost
}

/// How late a task wakes up that sleeps for 5 ms again and again, until the receiver is dropped.
async fn lateness(running: oneshot::Sender<()>) -> Samples {
    const SLEEP: Duration = Duration::from_millis(5);

    let mut samples = Samples::default();
    while !running.is_closed() {
        let asleep = Stopwatch::start();
        tokio::time::sleep(SLEEP).await;
        samples.record(asleep.elapsed().saturating_sub(SLEEP));
    }
    samples
}
