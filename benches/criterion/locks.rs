//! `cargo bench`: three workloads of `./x bench` under criterion, and `lock-core` alone. A private server starts only
//! if the filter selects a benchmark that needs it.

use std::time::{Duration, Instant};

use criterion::{Criterion, SamplingMode, Throughput};
use lock_core::{Lease, Locks};
use lock_lab::existing::ExistingServers;
use lock_lab::failure::Failure;
use lock_lab::named;
use lock_memory::Memory;
use lock_workloads::stores::Stores;
use lock_workloads::workload::counted::{Counted, Operation};
use tokio::runtime::Runtime;

/// The tasks of the group `throughput`.
const TASKS: u32 = 256;

fn main() -> Result<(), Failure> {
    let mut criterion = Criterion::default()
        .sample_size(20)
        .warm_up_time(Duration::from_secs(1))
        .measurement_time(Duration::from_secs(3))
        .configure_from_args();
    let runtime = Runtime::new()?;
    // The client of PostgreSQL needs a runtime when it is dropped.
    let _context = runtime.enter();
    workloads(&mut criterion, &runtime)?;
    driver(&mut criterion, &runtime)?;
    criterion.final_summary();
    Ok(())
}

/// A group for each workload, with the floors, the strategies and their peers.
fn workloads(criterion: &mut Criterion, runtime: &Runtime) -> Result<(), Failure> {
    let stores = Stores::new(ExistingServers::default(), true);
    let mut strategies = named::all(&[])?;
    strategies.retain(|strategy| lock_stores::client(strategy.kind().store()).is_ok());
    for (name, operation) in
        [("pair", Operation::Pairs(1)), ("throughput", Operation::Pairs(TASKS)), ("handover", Operation::Handover)]
    {
        let mut group = criterion.benchmark_group(name);
        group.sampling_mode(SamplingMode::Flat);
        if let Operation::Pairs(tasks) = operation {
            group.throughput(Throughput::Elements(tasks.into()));
        }
        for mut subject in Counted::all(operation, &strategies, &stores) {
            group.bench_function(subject.name(), |bencher| {
                bencher.iter_custom(|count| {
                    runtime.block_on(subject.time(count)).unwrap_or_else(|error| panic!("{name}: {error}"))
                });
            });
        }
    }
    Ok(())
}

/// The calls of `lock-core`, on a store without I/O.
fn driver(criterion: &mut Criterion, runtime: &Runtime) -> Result<(), Failure> {
    const TTL: Duration = Duration::from_secs(60);

    let locks = Locks::new(Memory::new());
    let (free, held) = (locks.lock("free")?, locks.lock("held")?.with_lease(Lease::renewed(TTL)));
    let guard = runtime.block_on(held.acquire())?;
    let mut group = criterion.benchmark_group("driver");
    group.bench_function("acquire-release", |bencher| {
        bencher.iter_custom(|count| time(runtime, count, async || free.acquire().await?.release().await));
    });
    group.bench_function("acquire-drop", |bencher| {
        bencher.iter_custom(|count| time(runtime, count, async || free.acquire().await));
    });
    group.bench_function("try-busy", |bencher| {
        bencher.iter_custom(|count| time(runtime, count, async || held.try_acquire().await));
    });
    group.bench_function("extend", |bencher| {
        bencher.iter_custom(|count| time(runtime, count, async || guard.extend(TTL).await));
    });
    Ok(())
}

/// The time of `count` calls.
fn time<T>(runtime: &Runtime, count: u64, call: impl AsyncFn() -> lock_core::Result<T>) -> Duration {
    runtime.block_on(async {
        let start = Instant::now();
        for _ in 0..count {
            call().await.expect("the memory does not fail");
        }
        start.elapsed()
    })
}
