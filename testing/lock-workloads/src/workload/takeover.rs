//! How soon the next client gets the lock of a process that was killed.

use std::path::PathBuf;
use std::{env, slice};

use futures_util::future::{join_all, try_join_all};
use lock_core::{Lease, Locks};
use lock_lab::contender::holder::Holder;
use lock_lab::failure::Failure;
use lock_lab::strategy::Strategy;
use lock_lab::strategy::endpoint::Endpoint;
use lock_memory::Memory;
use tokio::sync::Mutex;

use super::entry::EntryEnds;
use super::run::{Round, Run};
use super::subject::Subject;
use crate::measure::{Figures, Stopwatch};

/// A strategy, and this process's client of it, which waits for all locks.
struct Waiter<'a> {
    strategy: &'a Strategy,
    endpoint: Endpoint,
    locks: Locks,
}

/// All rounds at the same time, because they only wait. Each has a process that holds a lock of each strategy.
pub(super) async fn rounds(run: &Run<'_>) -> Result<Vec<Round>, Failure> {
    let stores: Vec<_> = run.subjects.iter().map(Subject::store).collect();
    let ends = EntryEnds::observe(run.stores, &stores).await?;
    let mut waiters = Vec::new();
    for strategy in run.subjects.iter().filter_map(Subject::strategy) {
        let mut endpoint = run.stores.endpoint(strategy.kind().store(), &Memory::new())?;
        endpoint.session = Some(run.time());
        let connect = || async { Ok(strategy.connect(&endpoint).await?) };
        let locks = run.repetitions.after_outage(strategy.name(), connect().await, connect).await?;
        waiters.push(Waiter { strategy, endpoint, locks });
    }
    let plays = Plays { run, program: env::current_exe()?, waiters, ends, starting: Mutex::default() };
    try_join_all((0..run.size.rounds).map(|round| plays.play(round))).await
}

/// What the rounds share.
struct Plays<'a> {
    run: &'a Run<'a>,
    program: PathBuf,
    waiters: Vec<Waiter<'a>>,
    ends: EntryEnds,
    /// Held while a process starts. If all started at once, the machine would be too busy to renew the first leases.
    starting: Mutex<()>,
}

impl Plays<'_> {
    async fn play(&self, round: usize) -> Result<Round, Failure> {
        let mut figures = Round::new();
        for (waiter, result) in self.waiters.iter().zip(self.kill_a_holder(round, &self.waiters).await?) {
            let alone = || async { self.kill_a_holder(round, slice::from_ref(waiter)).await?.remove(0) };
            figures.push(self.run.repetitions.after_outage(waiter.strategy.name(), result, alone).await?);
        }
        Ok(figures)
    }

    /// Returns a result for each waiter.
    async fn kill_a_holder(
        &self,
        round: usize,
        waiters: &[Waiter<'_>],
    ) -> Result<Vec<Result<Figures, Failure>>, Failure> {
        /// When the process is killed, as a part of the time between two renewals.
        const POINTS: [f64; 3] = [0.1, 0.5, 0.9];

        let ttl = self.run.time();
        // A round that has failed may have left its locks held.
        let id = fastrand::u64(..);
        let key = |waiter: &Waiter<'_>| {
            Subject::Strategy(*waiter.strategy).key(self.run.stores, format_args!("takeover-{id:x}"))
        };
        let (process, held) = {
            let _turn = self.starting.lock().await;
            let process = Holder::start(&self.program)?;
            let hold = async |waiter: &Waiter<'_>| {
                process.hold(waiter.strategy, &waiter.endpoint, &key(waiter), Lease::renewed(ttl)).await
            };
            let held = join_all(waiters.iter().map(hold)).await;
            (process, held)
        };
        let mut waiting = Vec::new();
        for waiter in waiters {
            let lock = waiter.locks.lock(key(waiter))?;
            waiting.push(tokio::spawn(async move {
                let guard = lock.acquire().await?;
                let granted = Stopwatch::start();
                guard.release().await?;
                Ok::<_, Failure>(granted)
            }));
        }
        tokio::time::sleep((ttl / 3).mul_f64(1.0 + POINTS[round % POINTS.len()])).await;
        process.kill()?;
        let killed = Stopwatch::start();
        let results = waiters.iter().zip(held).zip(waiting).map(|((waiter, held), waiting)| async move {
            held?;
            let end = self.ends.clone().of(waiter.strategy.kind().store(), waiter.locks.backend(), &key(waiter)).await;
            let granted = waiting.await??;
            // Without an entry, the lease had been lost before, because this machine is too slow.
            Ok(end?.map_or_else(Figures::new, |end| {
                let late = granted.ms_since(end).max(0.0);
                Figures::from([("late_ms", late), ("total_ms", granted.ms_since(killed))])
            }))
        });
        Ok(join_all(results).await)
    }
}
