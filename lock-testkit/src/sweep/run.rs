use std::collections::{BTreeMap, VecDeque};
use std::fmt::{self, Display};
use std::io;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use futures_util::future::join_all;
use lock_core::{ErrorKind, Lease, Lock, LockGuard, LockKey, Locks, Moment, Options, Release};
use tokio::sync::Notify;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{sleep, timeout};

use super::case::{Case, Disturbance};
use super::checks::Checks;
use super::network::{Network, Recorded, reserve_ports};
use super::plot::Step;
use super::target::Target;
use super::timeline::{Timeline, lock};
use crate::fault::Scripts;

/// How long a step or the clean-up may take. The entries of waiters end by themselves within half of this time.
const LIMIT: Duration = Duration::from_secs(40);

/// The pause between two attempts of the rival.
const PAUSE: Duration = Duration::from_millis(200);

/// What happened in one run. It prints its case, its violations and its time line.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Outcome {
    /// What was played.
    pub case: Case,
    /// Whether all its disturbances happened. A message that depends on timing is not sent in every run.
    pub is_reached: bool,
    /// What was wrong, in sentences.
    pub violations: Vec<String>,
    timeline: String,
    pub(super) errors: usize,
    pub(super) later: Vec<Recorded>,
}

impl Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n{}", self.case, self.timeline)?;
        self.violations.iter().try_for_each(|violation| writeln!(f, "Violation: {violation}"))
    }
}

/// One case, with its own key and its own clients.
pub(super) struct Run {
    case: Case,
    target: Arc<dyn Target>,
    key: LockKey,
    ttl: Duration,
    clients: BTreeMap<&'static str, Client>,
    rival: Locks,
    pub(super) network: Network,
    pub(super) timeline: Timeline,
    checks: Checks,
    guards: Mutex<VecDeque<Held>>,
    errors: Mutex<usize>,
    /// Whether another client had been granted the lock when the fenced transaction began to commit.
    is_write_stale: OnceLock<bool>,
}

struct Client {
    locks: Locks,
    cancel: Notify,
}

struct Held {
    client: &'static str,
    number: usize,
    guard: LockGuard,
}

impl Run {
    /// Connects the clients.
    pub(super) async fn new(case: Case, target: Arc<dyn Target>, rival: Locks, scripts: &Scripts) -> io::Result<Self> {
        // A lease must be long enough to survive a planned event.
        let ttl = Duration::from_secs(if case.events().next().is_some() { 4 } else { 2 });
        let ttl = ttl.max(rival.backend().guarantees().min_ttl);
        let timeline = Timeline::new();
        let network = Network::start(&*target, &case, scripts, &timeline)?;
        let mut clients = BTreeMap::new();
        for (&name, proxies) in &network.proxies {
            let limit = Moment::now().saturating_add(LIMIT);
            let backend = loop {
                match target.connect(network.addrs(name), ttl / 4).await {
                    // The request limit is short for a machine that starts many runs.
                    Err(error) if error.kind() == ErrorKind::Unavailable && Moment::now() < limit => {}
                    backend => break backend.map_err(io::Error::other)?,
                }
                sleep(PAUSE).await;
            };
            reserve_ports(proxies, &backend);
            let locks = Locks::with_options(backend, Options::new().with_label(name));
            clients.insert(name, Client { locks, cancel: Notify::new() });
        }
        // All keys have one hash tag, so that one event in a Redis Cluster meets all runs.
        let key = LockKey::new(format!("{{sweep}}{:016x}", fastrand::u64(..))).map_err(io::Error::other)?;
        let (checks, (guards, errors, is_write_stale)) = (Checks::new(timeline.clone()), Default::default());
        Ok(Self { case, target, key, ttl, clients, rival, network, timeline, checks, guards, errors, is_write_stale })
    }

    /// Plays the plot beside the rival.
    pub(super) async fn play(self: Arc<Self>) {
        let cancels = self.network.faults.iter().filter(|fault| fault.disturbance == Disturbance::Cancel);
        let cancels = join_all(cancels.map(|fault| async {
            fault.armed.seen().await;
            self.clients[fault.client].cancel.notify_waiters();
            // An undo that does not wait for the request overtakes it now.
            self.network.settle().await;
            fault.armed.release();
        }));
        let done = Notify::new();
        let rival = async {
            while timeout(PAUSE, done.notified()).await.is_err() {
                self.rival_tries().await;
            }
        };
        let steps = async {
            tokio::select! {
                () = self.steps() => done.notify_one(),
                _ = async { tokio::join!(cancels, std::future::pending::<()>()) } => {}
            }
        };
        tokio::join!(steps, rival);
        self.network.heal();
    }

    /// Checks the end of the run while its clients still live, because their sessions may keep what they have left.
    pub(super) async fn finish(self: Arc<Self>) -> io::Result<Outcome> {
        let mut left = "the rival is not served".to_owned();
        let cleared = timeout(LIMIT, async {
            while !self.rival_tries().await {
                sleep(PAUSE).await;
            }
            loop {
                match self.rival.backend().inspect(&self.key).await {
                    Ok(found) if !found.held && found.waiters.unwrap_or(0) == 0 => return,
                    found => left = format!("the store has {found:?}"),
                }
                sleep(PAUSE).await;
            }
        });
        if cleared.await.is_err() {
            self.checks.violated(format_args!("{LIMIT:?} after the end, {left}"));
        }
        let run = Arc::clone(&self);
        spawn_blocking(move || run.check_store()).await??;
        for (name, client) in &self.clients {
            if let Err(error) = client.locks.shutdown_within(self.ttl).await {
                self.timeline.note(name, error);
            }
        }
        Ok(Outcome {
            case: self.case.clone(),
            is_reached: self.network.happened().count() == self.case.faults.len(),
            violations: self.checks.violations(),
            timeline: self.timeline.text(),
            errors: *lock(&self.errors),
            later: self.network.messages_after(&self.case),
        })
    }

    fn check_store(&self) -> io::Result<()> {
        for left in self.target.leftovers(self.key.as_str())? {
            self.checks.violated(format_args!("{left} stays in the store for ever"));
        }
        if let Some((transactions, &is_stale)) = self.target.transactions().zip(self.is_write_stale.get()) {
            match (is_stale, transactions.is_written(self.key.as_str())?) {
                (true, true) => self.checks.violated("a fenced transaction committed after the next grant"),
                (false, false) => self.failed("", "the holder's transaction is not committed"),
                _ => {}
            }
        }
        Ok(())
    }

    async fn steps(self: &Arc<Self>) {
        let mut waiters = JoinSet::new();
        for (number, &step) in (1..).zip(self.case.plot.steps) {
            self.timeline.note("", format_args!("STEP {number}: {step:?}"));
            self.network.begin(number, step);
            if timeout(LIMIT, self.step(step, &mut waiters)).await.is_err() {
                self.checks.violated(format_args!("step {number} did not end within {LIMIT:?}"));
                break;
            }
            self.network.settle().await;
            self.checks.entry(&**self.rival.backend(), &self.key).await;
            if self.network.deliver(number).await {
                self.checks.entry(&**self.rival.backend(), &self.key).await;
            }
        }
        waiters.shutdown().await;
        while let Some(held) = self.oldest() {
            self.release(held).await;
        }
    }

    async fn step(self: &Arc<Self>, step: Step, waiters: &mut JoinSet<()>) -> Option<()> {
        let renewed = Lease::renewed(self.ttl);
        match step {
            Step::Acquire(client) => Arc::clone(self).acquire(client, renewed).await,
            Step::AcquireFixed(client) => Arc::clone(self).acquire(client, Lease::fixed(self.ttl)).await,
            Step::Wait(client) => drop(waiters.spawn(Arc::clone(self).acquire(client, renewed))),
            Step::Try(client) => {
                let wanted = self.lock_of(&self.clients[client].locks, renewed);
                self.keep(client, self.call(client, wanted.try_acquire()).await??);
            }
            Step::GiveUp(client) => self.clients[client].cancel.notify_waiters(),
            Step::Serve => {
                while !lock(&self.guards).iter().any(|held| held.guard.is_held()) {
                    waiters.join_next().await?.expect("an acquisition does not panic");
                }
            }
            Step::Extend => {
                let held = self.oldest()?;
                self.call(held.client, held.guard.extend(self.ttl * 2)).await;
                lock(&self.guards).push_front(held);
            }
            Step::Expire => sleep(self.checks.holder()?.deadline.remaining()).await,
            Step::Write => self.write().await?,
            Step::Occupy | Step::Vacate => {
                let run = Arc::clone(self);
                let done = spawn_blocking(move || run.target.occupy_minority(run.key.as_str(), step == Step::Occupy));
                if let Err(error) = done.await.expect("the target does not panic") {
                    self.checks.violated(format_args!("{step:?} failed: {error}"));
                }
            }
            Step::Release => self.release(self.oldest()?).await,
            Step::ReleaseAfter => {
                let (Held { client, number, guard }, delay) = (self.oldest()?, self.ttl * 3 / 2);
                // The store's clock may be 1 % faster than ours.
                let end = Moment::now().saturating_add(delay - delay / 100);
                self.checks.ends(number, end.min(guard.deadline()));
                if self.call(client, guard.release_after(delay)).await? == Release::Released {
                    self.checks.ends(number, end);
                }
            }
        }
        Some(())
    }

    async fn acquire(self: Arc<Self>, client: &'static str, lease: Lease) {
        if let Some(guard) = self.call(client, self.lock_of(&self.clients[client].locks, lease).acquire()).await {
            self.keep(client, guard);
        }
    }

    async fn release(&self, Held { client, number, guard }: Held) {
        self.checks.ends(number, Moment::now());
        if let Some(answer) = self.call(client, guard.release()).await {
            self.timeline.note(client, format_args!("{answer:?}"));
        }
    }

    async fn write(&self) -> Option<()> {
        let (transactions, held) = (self.target.transactions()?, self.oldest()?);
        let pause = Box::pin(async {
            sleep(held.guard.remaining().min(self.ttl) + PAUSE * 2).await;
            self.is_write_stale.get_or_init(|| !self.checks.is_latest(held.number));
        });
        let write = transactions.write(self.network.addrs(held.client), &held.guard, pause);
        if let Some(answer) = self.call(held.client, timeout(self.ttl * 2, write)).await {
            self.timeline.note(held.client, format_args!("the transaction ends with {answer:?}"));
        }
        lock(&self.guards).push_front(held);
        Some(())
    }

    /// Returns whether the rival got the lock. It releases the lock at once.
    async fn rival_tries(&self) -> bool {
        let attempt = async {
            let wanted = self.lock_of(&self.rival, Lease::renewed(self.ttl));
            let Some(guard) = wanted.try_acquire().await? else { return Ok(false) };
            self.checks.ends(self.checks.granted("rival", &guard), Moment::now());
            guard.release().await.map(|_| true)
        };
        attempt.await.inspect_err(|error| self.timeline.note("rival", error)).unwrap_or(false)
    }

    /// Runs a call of a client until it ends or is cancelled. An error is no violation.
    async fn call<T, E: Display>(&self, client: &str, call: impl Future<Output = Result<T, E>> + Send) -> Option<T> {
        tokio::select! {
            answer = call => answer.inspect_err(|error| self.failed(client, error)).ok(),
            () = self.clients[client].cancel.notified() => {
                self.timeline.note(client, "is cancelled");
                None
            }
        }
    }

    fn failed(&self, client: &str, error: impl Display) {
        self.timeline.note(client, error);
        *lock(&self.errors) += 1;
    }

    fn lock_of(&self, locks: &Locks, lease: Lease) -> Lock {
        locks.lock(self.key.as_str()).expect("the key is valid").with_lease(lease)
    }

    fn keep(&self, client: &'static str, guard: LockGuard) {
        let number = self.checks.granted(client, &guard);
        lock(&self.guards).push_back(Held { client, number, guard });
    }

    fn oldest(&self) -> Option<Held> {
        lock(&self.guards).pop_front()
    }
}
