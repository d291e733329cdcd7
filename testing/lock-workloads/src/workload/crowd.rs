//! Many tasks compete for one key. Measures how fast and how fairly it is granted, and checks that the lock works: it
//! guards a counter.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::try_join_all;
use lock_core::{Effect, Lock, Locks};
use lock_lab::failure::Failure;
use lock_lab::strategy::Strategy;
use lock_memory::Memory;
use lock_testkit::history::{Actor, Anomaly, GuardedCounter, History};
use tokio::sync::watch;

use super::run::{Effort, Round, Run, shuffled};
use super::subject::{NO_PEERS, Subject, on_a_worker};
use crate::floor::{FloorKey, FloorKind};
use crate::measure::{Figures, Samples, Stopwatch, ratio};
use crate::stores::Proxied;
use crate::variant::CLUSTER;

/// The tasks that compete, and how long each holds the lock.
#[derive(Clone, Copy, Debug)]
pub(super) struct Crowd {
    pub(super) tasks: u32,
    /// The tasks share this number of clients.
    pub(super) clients: u32,
    pub(super) hold: Duration,
}

/// The longest time for one strategy in one round. A slow one then has fewer grants.
const LIMIT: Duration = Duration::from_secs(10);

/// One round. A floor does the same alone: one task that never waits.
pub(super) async fn round(run: &Run<'_>, crowd: Crowd) -> Result<Round, Failure> {
    let mut round = vec![Figures::new(); run.subjects.len()];
    for at in shuffled(run.subjects.len()) {
        round[at] = match &run.subjects[at] {
            Subject::Strategy(strategy) => compete(run, strategy, crowd).await?,
            Subject::Floor(kind) => alone(run, *kind, crowd.hold).await?,
            Subject::Peer(_) => unreachable!("{NO_PEERS}"),
        };
    }
    Ok(round)
}

/// Lets one distant client compete with near ones, and adds its longest wait to the round. That takes seconds, which
/// the clients mostly spend waiting. So all strategies run at the same time, but only with a few clients each.
pub(super) async fn add_distant_waits(run: &Run<'_>, near: u32, round: &mut Round) -> Result<(), Failure> {
    const FEW: u32 = 8;

    let strategies =
        run.subjects.iter().zip(round).filter_map(|(subject, figures)| Some((subject.strategy()?, figures)));
    let waits = strategies.filter(|_| near <= FEW).map(|(strategy, figures)| async move {
        figures.insert("distant_wait_ms", distant_wait(run, strategy, near).await?.as_secs_f64() * 1e3);
        Ok(())
    });
    try_join_all(waits).await.map(drop)
}

async fn distant_wait(run: &Run<'_>, strategy: &Strategy, near: u32) -> Result<Duration, Failure> {
    const DISTANCE: Duration = Duration::from_millis(50);
    const HOLD: Duration = Duration::from_millis(30);
    const LENGTH: Duration = Duration::from_secs(4);

    let memory = Memory::new();
    let (direct, through) = (run.stores.endpoint_of(strategy, &memory)?, run.stores.proxied_of(strategy, &memory)?);
    let endpoints = (0..near).map(|_| &direct).chain([&through.endpoint]);
    let clients = try_join_all(endpoints.map(|endpoint| strategy.connect(endpoint))).await?;
    through.delay(Proxied::ALL, DISTANCE);
    let key = run.stores.key(&format!("distant/{}", strategy.name()));
    let competition = Arc::new(Competition::new(usize::MAX, HOLD));
    let length = if run.size.is_tiny { HOLD } else { LENGTH };
    let waits = competition.play(&clients, near + 1, &key, length).await?;
    // A waiter must leave its queue while its proxy exists.
    try_join_all(clients.iter().map(Locks::shutdown)).await?;
    Ok(waits.last().map_or_default(Waits::longest))
}

async fn alone(run: &Run<'_>, kind: FloorKind, hold: Duration) -> Result<Figures, Failure> {
    let floor = kind.connect(&run.stores.endpoint(kind.store(), &Memory::new())?).await?;
    let (key, grants) = (FloorKey::new(&floor, &run.stores.key("alone")), run.size.work);
    let work = on_a_worker(async move {
        for _ in 0..grants {
            key.pair().await?;
            pause(hold).await;
        }
        Ok(())
    });
    let ((), effort) = Effort::of(run.stores, kind.store(), work).await?;
    let mut figures = Figures::from([("ops", f64::from(grants))]);
    effort.write(&mut figures);
    figures.insert("per_grant_us", ratio(1e6, figures["ops_per_s"]));
    Ok(figures)
}

async fn compete(run: &Run<'_>, strategy: &Strategy, crowd: Crowd) -> Result<Figures, Failure> {
    let store = strategy.kind().store();
    let (key, endpoint) = (run.stores.key("crowd"), run.stores.endpoint_of(strategy, &Memory::new())?);
    let clients = try_join_all((0..crowd.clients).map(|_| strategy.connect(&endpoint))).await?;
    let competition = Arc::new(Competition::new(run.size.work as usize, crowd.hold));
    let work = competition.play(&clients, crowd.tasks, &key, LIMIT);
    let (waits, mut effort) = Effort::of(run.stores, store, work).await?;
    effort.wall = competition.wall.borrow().ok_or("a competition has no end")?;
    // The requests to the cluster are not counted.
    effort.requests = effort.requests.filter(|_| strategy.name() != CLUSTER);
    Ok(competition.figures(waits, effort))
}

/// What the tasks of one competition share.
struct Competition {
    hold: Duration,
    history: History,
    counter: GuardedCounter,
    grants: AtomicUsize,
    wanted: usize,
    start: Stopwatch,
    /// Set when there have been enough grants. That ends the loops of all tasks.
    wall: watch::Sender<Option<Duration>>,
}

/// How long a task waited for each grant, and at the end in vain.
struct Waits {
    granted: Samples,
    last: Duration,
}

impl Waits {
    fn longest(&self) -> Duration {
        self.granted.longest().max(self.last)
    }
}

impl Competition {
    fn new(wanted: usize, hold: Duration) -> Self {
        let (history, counter) = (History::new(), GuardedCounter::new("counter"));
        let (grants, start, wall) = (AtomicUsize::new(0), Stopwatch::start(), watch::Sender::new(None));
        Self { hold, history, counter, grants, wanted, start, wall }
    }

    /// Runs this many tasks of the clients, at most for `limit`. Returns the waits of each.
    async fn play(
        self: &Arc<Self>,
        clients: &[Locks],
        count: u32,
        key: &str,
        limit: Duration,
    ) -> Result<Vec<Waits>, Failure> {
        let mut tasks = Vec::new();
        for (number, client) in (0..count).zip(clients.iter().cycle()) {
            let (lock, competition) = (client.lock(key)?, Arc::clone(self));
            let actor = self.history.actor(format!("task {number}"));
            tasks.push(on_a_worker(async move { competition.take_part(&lock, &actor).await }));
        }
        tokio::select! {
            waits = try_join_all(tasks) => waits,
            () = self.end_after(limit) => unreachable!("it waits for ever"),
        }
    }

    /// Acquires, increments the counter, holds and releases in a loop.
    async fn take_part(&self, lock: &Lock, actor: &Actor) -> Result<Waits, Failure> {
        let mut granted = Samples::default();
        let mut end = self.wall.subscribe();
        loop {
            let (asked, attempt) = (Stopwatch::start(), actor.acquiring(lock.key().as_str()));
            let guard = tokio::select! {
                biased;
                _ = end.wait_for(Option::is_some) => {
                    attempt.failed(Effect::Unknown);
                    return Ok(Waits { granted, last: asked.elapsed() });
                }
                guard = lock.acquire() => guard?,
            };
            granted.record(asked.elapsed());
            let hold = attempt.granted(guard.fencing_token(), guard.deadline());
            self.counter.increment_as(actor).await;
            pause(self.hold).await;
            hold.releasing();
            hold.released(guard.release().await?);
            if self.grants.fetch_add(1, Ordering::AcqRel) + 1 == self.wanted {
                self.wall.send_replace(Some(self.start.elapsed()));
            }
        }
    }

    /// Ends the competition after this time, if it has not ended before. Never returns.
    async fn end_after(&self, limit: Duration) {
        tokio::time::sleep(limit).await;
        self.wall.send_if_modified(|wall| wall.replace(wall.unwrap_or_else(|| self.start.elapsed())).is_none());
        std::future::pending::<()>().await;
    }

    fn figures(&self, waits: Vec<Waits>, effort: Effort) -> Figures {
        let grants: Vec<_> = waits.iter().map(|waits| waits.granted.len() as f64).collect();
        let (sum, squares) = (grants.iter().sum::<f64>(), grants.iter().map(|grants| grants * grants).sum::<f64>());
        let longest = waits.iter().map(Waits::longest).max().unwrap_or_default();
        let mut all = Samples::default();
        for waits in waits {
            all.append(waits.granted);
        }
        let mut figures = all.figures();
        effort.write(&mut figures);
        let events = self.history.events();
        let anomalies: usize = Anomaly::ALL.into_iter().map(|anomaly| anomaly.find(&events).len()).sum();
        figures.extend([
            ("per_grant_us", ratio(1e6, figures["ops_per_s"])),
            ("fairness", ratio(sum * sum, squares * grants.len() as f64)),
            ("served", grants.iter().filter(|grants| **grants > 0.0).count() as f64),
            ("most", grants.iter().copied().fold(0.0, f64::max)),
            ("longest_wait_ms", longest.as_secs_f64() * 1e3),
            ("lost_updates", self.counter.lost_updates() as f64),
            ("anomalies", anomalies as f64),
        ]);
        figures
    }
}

/// Sleeps, unless the time is zero: even then a sleep would let other tasks run.
async fn pause(time: Duration) {
    if !time.is_zero() {
        tokio::time::sleep(time).await;
    }
}
