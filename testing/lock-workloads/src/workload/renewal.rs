//! What it costs to hold many leases.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use lock_core::backend::{Renew, Renewal, async_trait};
use lock_core::{Error, ErrorKind, Lease, LockGuard, Locks, Options};
use lock_lab::failure::Failure;
use lock_memory::Memory;
use lock_stores::flawed::{Flaw, SharedBackend, with_flaw};
use tokio::time::{Instant, sleep_until};

use super::run::{Round, Run};
use super::subject::{NO_PEERS, Subject};
use crate::measure::{Figures, processor_time, ratio};
use crate::stores::{Proxied, Stores};

/// How many rounds follow each other without new clients.
pub(super) const ROUNDS: usize = 2;

/// [`ROUNDS`] rounds with this number of leases.
///
/// Each subject has a thread of its own, which runs all of its tasks. So the processor time of the thread is that of
/// the subject, and all of them run at the same time. A round lasts for whole periods of the renewals.
pub(super) async fn rounds(run: &Run<'_>, leases: u32) -> Result<Vec<Round>, Failure> {
    /// With more leases than this in a round, the stores would be too busy.
    const AT_ONCE: u32 = 1_000;

    let interval = run.time() * leases.div_ceil(AT_ONCE);
    let start = Instant::now() + interval;
    let threads = run.subjects.iter().map(|subject| {
        let play = move || async move {
            let holding = Holding { subject: *subject, stores: run.stores.clone(), leases, interval, start };
            tokio::task::spawn_blocking(move || {
                tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(holding.measure())
            })
            .await?
        };
        async move { run.repetitions.after_outage(subject.name(), play().await, play).await }
    });
    // Waits for all threads, also if one has failed.
    let subjects: Vec<Vec<Figures>> = join_all(threads).await.into_iter().collect::<Result<_, Failure>>()?;
    Ok((0..ROUNDS).map(|round| subjects.iter().map(|rounds| rounds[round].clone()).collect()).collect())
}

/// One subject that holds leases.
struct Holding {
    subject: Subject,
    stores: Stores,
    leases: u32,
    interval: Duration,
    /// The earliest start of the first round.
    start: Instant,
}

impl Holding {
    async fn measure(self) -> Result<Vec<Figures>, Failure> {
        /// How many leases are acquired at the same time.
        const PARALLEL: usize = 10;

        let through = self.stores.proxied(self.subject.store(), &Memory::new())?;
        let names: Vec<_> =
            (0..self.leases).map(|number| self.subject.key(&self.stores, format_args!("lease-{number}"))).collect();
        // A lease is renewed after a third of its ttl.
        let ttl = self.interval * 3;
        let renewals = Renewals::default();
        match self.subject {
            Subject::Strategy(strategy) => {
                let counted = with_flaw(strategy.backend(&through.endpoint).await?, renewals.clone());
                let locks = Locks::with_options(counted, Options::new());
                let acquire = |name| hold_any(&locks, name, Lease::renewed(ttl));
                let guards: Vec<_> = stream::iter(names).map(acquire).buffer_unordered(PARALLEL).try_collect().await?;
                let lost = || guards.iter().filter(|guard| !guard.is_held()).count();
                let figures = self.count(&through, &renewals, async || Ok(()), lost).await?;
                drop(guards);
                match locks.shutdown().await {
                    Err(error) if error.kind() != ErrorKind::Unavailable => Err(error.into()),
                    // After an outage the leases expire. A repetition would hide those that were lost.
                    _ => Ok(figures),
                }
            }
            Subject::Floor(kind) => {
                let floor = kind.connect(&through.endpoint).await?;
                floor.hold(&names).await?;
                let renew = async || floor.renew(&names).await.map(|()| renewals.add(names.len()));
                self.count(&through, &renewals, renew, || 0).await
            }
            Subject::Peer(_) => unreachable!("{NO_PEERS}"),
        }
    }

    /// Measures each round. `renew` runs once in each period; locks renew their leases by themselves. `lost` counts the
    /// leases that were lost.
    async fn count(
        &self,
        through: &Proxied,
        renewals: &Renewals,
        renew: impl AsyncFn() -> Result<(), Failure>,
        lost: impl Fn() -> usize,
    ) -> Result<Vec<Figures>, Failure> {
        /// After this many periods without a renewal, a lease has ended.
        const MOST_PERIODS: usize = 3;

        let mut rounds = Vec::new();
        // Leases that were acquired together are renewed together. So the periods begin between two such moments.
        let mut end = Instant::now() + self.interval / 2;
        if end < self.start {
            end += self.interval;
        }
        sleep_until(end).await;
        while rounds.len() < ROUNDS {
            let before = (processor_time()?, through.requests(), renewals.count());
            for _ in 0..MOST_PERIODS {
                renew().await?;
                end += self.interval;
                sleep_until(end).await;
                if 2 * (renewals.count() - before.2) >= self.leases as usize {
                    break;
                }
            }
            let (time, requests) = (processor_time()? - before.0, through.requests() - before.1);
            let seen = (renewals.count() - before.2) as f64;
            let mut figures = Figures::from([("renewals", seen), ("lost", lost() as f64)]);
            if seen > 0.0 {
                figures.insert("cpu_us", ratio(time.as_secs_f64() * 1e6, seen));
                if !through.proxies.is_empty() {
                    figures.insert("requests", ratio(requests as f64, seen));
                }
            }
            rounds.push(figures);
        }
        Ok(rounds)
    }
}

/// Acquires the lock `name`, or another in its place, because one late reply leaves a key of `SetnxExpire` that never
/// expires.
async fn hold_any(locks: &Locks, mut name: String, lease: Lease) -> lock_core::Result<LockGuard> {
    const STUCK_AFTER: Duration = Duration::from_secs(2);
    const GIVE_UP_AFTER: Duration = Duration::from_secs(60);

    let give_up_at = Instant::now() + GIVE_UP_AFTER;
    let may_be_stuck = |error: &Error| matches!(error.kind(), ErrorKind::TimedOut | ErrorKind::Unavailable);
    loop {
        match locks.lock(&name)?.with_lease(lease).acquire_within(STUCK_AFTER).await {
            Err(error) if may_be_stuck(&error) && Instant::now() < give_up_at => name.push_str("-spare"),
            result => return result,
        }
    }
}

/// Counts the renewals that a store has confirmed. Clones share the count.
#[derive(Clone, Default)]
struct Renewals(Arc<AtomicUsize>);

impl Renewals {
    fn add(&self, count: usize) {
        self.0.fetch_add(count, Ordering::Relaxed);
    }

    fn count(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

/// It wraps a backend as a mutant does, but changes nothing.
#[async_trait]
impl Flaw for Renewals {
    async fn renew(&self, inner: &SharedBackend, batch: &[Renew<'_>]) -> Vec<lock_core::Result<Renewal>> {
        let answers = inner.renew(batch).await;
        self.add(answers.iter().flatten().count());
        answers
    }
}
