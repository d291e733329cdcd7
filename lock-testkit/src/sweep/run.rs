//! One run of a case: its clients, its rival, and the checks of its end.

mod batch;
mod force;
mod once;
mod progress;
mod set;
mod steps;
mod tasks;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::{self, Display};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use lock_core::backend::Backend;
use lock_core::cli::RECORD_SEPARATOR;
use lock_core::{ErrorKind, Lease, Lock, LockKey, Locks, Mode, Moment, Options, Owner};
use tokio::sync::Notify;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use self::batch::HeldOfBatch;
use self::once::Jobs;
use self::set::HeldSet;
use self::steps::Held;
use super::case::{Case, Disturbance};
use super::checks::Checks;
use super::network::{Fault, Network, Recorded, reserve_ports};
use super::plot::Topic;
use super::target::Target;
use super::timeline::{Timeline, lock};
use crate::fault::Scripts;
use crate::support::fixed_claim;

/// How long a step or the clean-up may take. The entries of waiters end by themselves within half of this time.
const STEP_TIMEOUT: Duration = Duration::from_secs(40);

/// For how long a client retries. No disturbance takes so long.
const RETRY_PERIOD: Duration = Duration::from_secs(30);

/// The pause between two attempts of the rival.
const PAUSE: Duration = Duration::from_millis(200);

/// What happened in one run. It prints its case, its violations and its timeline.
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

/// One case, with its own keys and its own clients.
pub(super) struct Run {
    case: Case,
    target: Arc<dyn Target>,
    ttl: Duration,
    clients: BTreeMap<&'static str, Client>,
    rival: Locks,
    pub(super) network: Network,
    pub(super) timeline: Timeline,
    checks: Checks,
    /// The checks of the set's second key, of the job's record, or of the other keys of a batch.
    others: Vec<Checks>,
    guards: Mutex<VecDeque<Held>>,
    /// The guards whose grants a forced release has ended.
    forced: Mutex<Vec<Held>>,
    sets: Mutex<VecDeque<HeldSet>>,
    batch: Mutex<Vec<HeldOfBatch>>,
    jobs: Jobs,
    errors: Mutex<usize>,
    /// For how long in total the rival was served promptly.
    healthy: Mutex<Duration>,
    /// Whether a later writer had been granted the lock when the fenced transaction began to commit.
    is_write_stale: OnceLock<bool>,
}

struct Client {
    locks: Locks,
    owner: Owner,
    cancel: Notify,
}

impl Run {
    /// Connects the clients. No other run starts while `turn` is locked.
    pub(super) async fn new(
        case: Case,
        target: Arc<dyn Target>,
        rival: Locks,
        scripts: &Scripts,
        turn: &tokio::sync::Mutex<()>,
    ) -> io::Result<Self> {
        // A lease must be long enough to survive a planned event.
        let ttl = Duration::from_secs(if case.events().next().is_some() { 4 } else { 2 });
        let ttl = ttl.max(rival.backend().guarantees().min_ttl);
        let timeline = Timeline::new();
        let network = Network::start(&*target, &case, scripts, &timeline)?;
        let retry_period = if case.plot.outlasts_retry_period() { ttl } else { RETRY_PERIOD };
        let mut clients = BTreeMap::new();
        for (&name, proxies) in &network.proxies {
            let backend = connect(&*target, &network.addrs(name), ttl / 4, turn).await?;
            reserve_ports(proxies, &backend);
            let locks =
                Locks::with_options(backend, Options::new().with_label(name).with_unavailable_after(retry_period));
            clients.insert(name, Client { locks, owner: Owner::random(), cancel: Notify::new() });
        }
        // All keys have one hash tag, so that one event in a Redis Cluster affects all runs.
        let name = format!("{{sweep}}{:016x}", fastrand::u64(..));
        let key_of = |end: &str| LockKey::new(format!("{name}{end}")).map_err(io::Error::other);
        let key = key_of("")?;
        let jobs = Jobs::new(ttl);
        let others = match case.plot.topic() {
            Topic::Lock | Topic::Group => Vec::new(),
            Topic::Set => vec![(key_of("-2")?, "the second lock")],
            Topic::Batch => vec![
                (key_of("-2")?, "the second lock"),
                (key_of("-3")?, "the third lock"),
                (key_of("-4")?, "the fourth lock"),
            ],
            Topic::AtMostOnce | Topic::AtLeastOnce => {
                vec![(jobs.once(&rival, &key).record_key().clone(), "the record")]
            }
        };
        Ok(Self {
            checks: Checks::new(key, "the lock", timeline.clone()),
            others: others.into_iter().map(|(key, name)| Checks::new(key, name, timeline.clone())).collect(),
            case,
            target,
            ttl,
            clients,
            rival,
            network,
            timeline,
            jobs,
            guards: Mutex::default(),
            forced: Mutex::default(),
            sets: Mutex::default(),
            batch: Mutex::default(),
            errors: Mutex::default(),
            healthy: Mutex::default(),
            is_write_stale: OnceLock::new(),
        })
    }

    /// Plays the plot beside the rival.
    pub(super) async fn play(self: Arc<Self>) {
        let faults = join_all(self.network.faults.iter().map(|fault| self.accompany(fault)));
        let steps = async {
            tokio::select! {
                () = self.steps() => {}
                _ = async { tokio::join!(faults, std::future::pending::<()>()) } => {}
            }
        };
        self.beside_rival(steps, || self.rival_acts()).await;
        self.network.heal();
    }

    /// Lets the rival act again and again during `work`. Nothing disturbs it, so it shows how fast the machine is.
    async fn beside_rival<F: Future + Send>(
        &self,
        work: impl Future<Output = ()> + Send,
        act: impl Fn() -> F + Send + Sync,
    ) {
        let done = Notify::new();
        let rival = async {
            let mut start = Moment::now();
            while timeout(PAUSE, done.notified()).await.is_err() {
                act().await;
                let round = Moment::now().saturating_duration_since(start);
                start = start.saturating_add(round);
                // Half of the clients' request timeout.
                if round < PAUSE + self.ttl / 8 {
                    *lock(&self.healthy) += round;
                }
            }
        };
        tokio::join!(work.map(|()| done.notify_one()), rival);
    }

    /// Plays the part of a disturbance that its proxy cannot.
    async fn accompany(&self, fault: &Fault) {
        fault.armed.seen().await;
        match fault.disturbance {
            Disturbance::Cancel => {
                self.clients[fault.client].cancel.notify_waiters();
                // An undo that does not wait for the request overtakes it now.
                self.network.settle().await;
            }
            // One and a half request timeouts, which a renewed lease can survive.
            Disturbance::Pause | Disturbance::Outage => sleep(self.ttl * 3 / 8).await,
            _ => return,
        }
        self.network.end(fault);
    }

    /// Checks the end of the run while its clients still live, because their sessions may keep what they have left.
    pub(super) async fn finish(self: Arc<Self>) -> io::Result<Outcome> {
        if self.case.plot.has_record() {
            self.finish_jobs().await;
        }
        // A record that is written now, or by a request that was held until now, lasts for all of its time.
        let max_wait = if self.case.plot.has_record() { STEP_TIMEOUT + self.jobs.keep } else { STEP_TIMEOUT };
        join_all(self.keys().map(|checks| self.check_cleared(checks, max_wait))).await;
        let run = Arc::clone(&self);
        spawn_blocking(move || run.check_store()).await??;
        // This comes last, because a new grant could repair what the plot has left.
        if self.keys().all(|checks| checks.violations().is_empty()) {
            // The target may have removed the source of the tokens, so these grants are not part of the history.
            let unchecked = Checks::new(self.checks.key.clone(), self.checks.name, self.timeline.clone());
            self.beside_rival(self.check_recovery(), || self.rival_tries(&unchecked, Mode::Exclusive)).await;
            let run = Arc::clone(&self);
            spawn_blocking(move || run.check_leftovers([&run.checks])).await??;
        }
        for (name, client) in &self.clients {
            if let Err(error) = client.locks.shutdown_within(self.ttl).await {
                self.timeline.note(name, error);
            }
        }
        Ok(Outcome {
            case: self.case.clone(),
            is_reached: self.network.has_reached(&self.case),
            violations: self.keys().flat_map(Checks::violations).collect(),
            timeline: self.timeline.text(),
            errors: *lock(&self.errors),
            later: self.network.messages_after(&self.case),
        })
    }

    /// Checks that the rival gets this key, and that no holder or waiter is left then.
    async fn check_cleared(&self, checks: &Checks, max_wait: Duration) {
        let mut left = format!("the rival does not get {}", checks.name);
        let cleared = timeout(max_wait, async {
            while !self.rival_tries(checks, Mode::Exclusive).await {
                sleep(PAUSE).await;
            }
            loop {
                match self.rival.backend().inspect(&checks.key).await {
                    Ok(found) if !found.held && found.waiters.unwrap_or(0) == 0 => return,
                    found => left = format!("the store has {found:?} for {}", checks.name),
                }
                sleep(PAUSE).await;
            }
        });
        if cleared.await.is_err() {
            checks.violated(format_args!("{max_wait:?} after the end, {left}"));
        }
    }

    fn check_leftovers<'a>(&self, keys: impl IntoIterator<Item = &'a Checks>) -> io::Result<()> {
        // The second key begins with the first, so a target may report its leftovers for both.
        let mut leftovers = BTreeSet::new();
        for checks in keys {
            leftovers.extend(self.target.leftovers(checks.key.as_str())?);
        }
        for left in leftovers {
            self.checks.violated(format_args!("{left} stays in the store for ever"));
        }
        Ok(())
    }

    fn check_store(&self) -> io::Result<()> {
        self.check_leftovers(self.keys())?;
        if let Some((transactions, &is_stale)) = self.target.transactions().zip(self.is_write_stale.get()) {
            match (is_stale, transactions.is_written(self.checks.key.as_str())?) {
                (true, true) => self.checks.violated("a fenced transaction committed after the next grant"),
                (false, false) => self.failed("", "the holder's transaction is not committed"),
                _ => {}
            }
        }
        Ok(())
    }

    /// What the rival does again and again during the plot. It never takes a record as a lock, because the clients
    /// would skip their job then.
    async fn rival_acts(&self) {
        match self.case.plot.topic() {
            Topic::Lock | Topic::AtLeastOnce => drop(self.rival_tries(&self.checks, Mode::Exclusive).await),
            Topic::Group => {
                self.rival_tries(&self.checks, Mode::Exclusive).await;
                self.rival_intrudes(&[self.case.plot.mode]).await;
                // The store shows only the latest end in a group. An earlier hold that ends too soon lowers the count.
                self.checks.entry(&**self.rival.backend()).await;
            }
            Topic::Set | Topic::Batch => {
                drop(join_all(self.keys().map(|checks| self.rival_tries(checks, Mode::Exclusive))).await);
            }
            Topic::AtMostOnce => self.rival_calls_at_most_once().await,
        }
    }

    /// The rival tries each of these modes that the holders do not admit. It does not join them, because its grant and
    /// its release would repair the end of their group.
    async fn rival_intrudes(&self, modes: &[Mode]) {
        for &mode in modes {
            if !self.checks.admits(mode) {
                self.rival_tries(&self.checks, mode).await;
            }
        }
    }

    /// Returns whether the rival got the lock. It releases the lock at once.
    async fn rival_tries(&self, checks: &Checks, mode: Mode) -> bool {
        let attempt = async {
            // Only a backend takes the key of a record as a lock.
            if checks.key.as_str().contains(RECORD_SEPARATOR) {
                let backend = self.rival.backend();
                let claim = fixed_claim(checks.key.as_str(), self.ttl);
                let Some(grant) = backend.try_acquire(&claim).await? else { return Ok(false) };
                return backend.release(&grant).await.map(|_| true);
            }
            let wanted = lock_of(&self.rival, &checks.key, Lease::renewed(self.ttl)).with_mode(mode);
            let Some(guard) = wanted.try_acquire().await? else { return Ok(false) };
            checks.ends(checks.granted("rival", mode, &guard), Moment::now());
            guard.release().await.map(|_| true)
        };
        attempt.await.inspect_err(|error| self.timeline.note("rival", error)).unwrap_or(false)
    }

    /// Runs a call of a client until it ends or is cancelled.
    async fn cancellable<T>(&self, client: &str, call: impl Future<Output = T> + Send) -> Option<T> {
        tokio::select! {
            answer = call => Some(answer),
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

    /// The checks of each key.
    fn keys(&self) -> impl Iterator<Item = &Checks> {
        std::iter::once(&self.checks).chain(&self.others)
    }

    fn second(&self) -> &Checks {
        self.others.first().expect("a plot with a set or a job has a second key")
    }
}

/// Connects one client. Its request timeout is short, so an overloaded machine may miss it. The client then keeps the
/// `turn` while it retries, so that the load falls: no run starts, and no other client retries.
async fn connect(
    target: &dyn Target,
    at: &[SocketAddr],
    request_timeout: Duration,
    turn: &tokio::sync::Mutex<()>,
) -> io::Result<Arc<dyn Backend>> {
    match target.connect(at.to_vec(), request_timeout).await {
        Err(error) if error.kind() == ErrorKind::Unavailable => {}
        backend => return backend.map_err(io::Error::other),
    }
    let _turn = turn.lock().await;
    let deadline = Moment::now().saturating_add(STEP_TIMEOUT);
    loop {
        match target.connect(at.to_vec(), request_timeout).await {
            Err(error) if error.kind() == ErrorKind::Unavailable && Moment::now() < deadline => sleep(PAUSE).await,
            backend => return backend.map_err(io::Error::other),
        }
    }
}

fn lock_of(locks: &Locks, key: &LockKey, lease: Lease) -> Lock {
    locks.lock(key.as_str()).expect("the key is valid").with_lease(lease)
}
