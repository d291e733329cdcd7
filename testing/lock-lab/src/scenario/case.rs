use std::ops::Deref;
use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use lock_core::Lease;
use lock_core::backend::{Expiry, Guarantees};
use lock_stores::adapter::{Feature, Running};
use lock_stores::client::Consensus;
use lock_testkit::RedisServer;
use lock_testkit::fault::Proxy;
use lock_testkit::history::History;

use crate::contender::Contender;
use crate::contender::client::RemoteClient;
use crate::contender::resource::Resource;
use crate::contender::row::Row;
use crate::contender::setup::{Role, STEP_LIMIT, Setup};
use crate::deployment::Deployment;
use crate::driver::{self, Driver};
use crate::failure::{Failure, NotPlayable};
use crate::figure::Figure;
use crate::lab::{Clocked, Lab};
use crate::mutex::lock;
use crate::strategy::Strategy;
use crate::strategy::kind::{Kind, NODES, Store};
use crate::transcript::{Transcript, log_action};

/// Longer than every lease of the scenarios.
const LONG_AFTER: Duration = Duration::from_secs(60);

const SECOND: Duration = Duration::from_secs(1);

/// How long the store may report a free lock as held.
const STILL_HELD: Duration = Duration::from_millis(1_500);

/// How long a client tries to acquire a lock that the store reports as held for longer than that.
const STUCK_AFTER: Duration = Duration::from_millis(500);

/// One run of a scenario with one strategy, with its own key and history. Its servers are already running.
pub(crate) struct Case<'a> {
    pub(crate) lab: &'a Lab,
    strategy: Strategy,
    /// No other case uses this name, and it is not part of another name. Every store writes it unchanged.
    pub(crate) key: String,
    pub(crate) history: History,
    /// Records the play, if the caller wants a recording.
    transcript: Option<Transcript>,
    figures: Mutex<Vec<Figure>>,
    /// The number of the request of a driver's call that is to be disturbed. The first one has the number 1.
    pub(super) turn: usize,
    /// Whether that request was sent.
    pub(super) has_hit: AtomicBool,
}

impl<'a> Case<'a> {
    pub(crate) const fn new(
        lab: &'a Lab,
        strategy: Strategy,
        key: String,
        history: History,
        transcript: Option<Transcript>,
    ) -> Self {
        Self {
            lab,
            strategy,
            key,
            history,
            transcript,
            figures: Mutex::new(Vec::new()),
            turn: 1,
            has_hit: AtomicBool::new(false),
        }
    }

    pub(super) fn in_turn(self, turn: usize) -> Self {
        Self { turn, ..self }
    }
}

impl Case<'_> {
    /// Records a figure.
    pub(crate) fn measured(&self, figure: Figure) {
        lock(&self.figures).push(figure);
    }

    /// The recorded figures.
    pub(crate) fn figures(&self) -> Vec<Figure> {
        lock(&self.figures).clone()
    }

    pub(crate) fn kind(&self) -> Kind {
        self.strategy.kind()
    }

    pub(super) const fn driver(&self) -> Option<&'static Driver> {
        self.strategy.driver()
    }

    pub(super) const fn is_driver(&self) -> bool {
        self.driver().is_some()
    }

    /// How many replicas each Redis server needs, because a driver waits for them.
    pub(super) fn awaited_replicas(&self) -> usize {
        self.driver().map_or(0, |driver| driver.found.awaited_replicas)
    }

    /// Fails if the locks of a driver end neither with their lease nor with their connection. That a lock is still held
    /// then proves nothing.
    pub(super) fn needs_leases(&self) -> Result<(), NotPlayable> {
        if self.driver().is_some_and(|driver| driver.found.outlasts_its_lease && !driver.found.ends_with_connection) {
            Err(NotPlayable::NO_EXPIRY)
        } else {
            Ok(())
        }
    }

    /// Fails if a driver leaves a lock with the short lease to expire, instead of releasing it.
    pub(super) fn needs_short_releases(&self) -> Result<(), NotPlayable> {
        if self.driver().is_some_and(|driver| driver.found.skips_short_release) {
            Err(NotPlayable::NO_RELEASE)
        } else {
            Ok(())
        }
    }

    pub(super) fn disturbed_request(&self) -> Option<usize> {
        self.has_hit.load(Ordering::Relaxed).then_some(self.turn)
    }

    pub(crate) fn store(&self) -> Store {
        self.kind().store()
    }

    pub(crate) fn guarantees(&self) -> Guarantees {
        self.kind().guarantees()
    }

    /// The lab's private servers for the strategy.
    pub(crate) fn servers(&self) -> Result<&dyn Running, Failure> {
        self.lab.servers(self.store())
    }

    /// A contender with long timeouts, at the lab's running servers.
    pub(crate) async fn contender(&self, name: &str) -> Result<Contender, Failure> {
        self.contender_with(name, Setup::lenient()).await
    }

    /// A contender that is to be paused or killed. Its store ends its session after two seconds, or when its lease
    /// ends.
    pub(crate) async fn with_short_session(&self, name: &str) -> Result<Contender, Failure> {
        self.contender_with(name, Setup::short_session()).await
    }

    /// A contender that is to get the lock after a short lease. A driver has that lease, too, because it may judge the
    /// age of an entry by its own lease.
    pub(super) async fn successor(&self, name: &str) -> Result<Contender, Failure> {
        self.contender_with(name, Setup::short_driver_lease().succeeding()).await
    }

    /// A contender that is to get the lock after a short lease, and to keep it for the rest of the scenario.
    pub(super) async fn lasting_successor(&self, name: &str) -> Result<Contender, Failure> {
        self.contender_with(name, Setup::lenient().succeeding()).await
    }

    pub(crate) async fn contender_with(&self, name: &str, setup: Setup) -> Result<Contender, Failure> {
        self.contender_at(name, &self.lab.deployment(self.store())?, setup).await
    }

    /// A contender at the scenario's own servers.
    pub(crate) async fn contender_at(
        &self,
        name: &str,
        deployment: &Deployment,
        setup: Setup,
    ) -> Result<Contender, Failure> {
        // A fault of the scenario's own servers would say nothing about the existing ones.
        if self.lab.existing().contains(self.store()) && !deployment.is_existing() {
            return Err(NotPlayable::NO_CONTROL.into());
        }
        let role = Role { name, strategy: self.strategy, key: &self.key };
        Contender::start(self.lab, deployment, setup, role, &self.history, self.transcript.as_ref()).await
    }

    /// Leaves everything before this call out of the recording, because it only prepared the scenario.
    pub(crate) fn begin_recording(&self) {
        if let Some(transcript) = &self.transcript {
            transcript.begin();
        }
    }

    /// Records what passes between a client and the resource that the lock protects.
    pub(crate) fn record_resource(&self, client: &str, proxy: &Proxy) {
        if let Some(transcript) = &self.transcript {
            transcript.record_resource(client, proxy);
        }
    }

    /// Another client, in its own process. If the locks are kept in the process, it is in the process of `contender`.
    pub(crate) async fn separate_client(&self, contender: &Contender, name: &str) -> Result<SeparateClient, Failure> {
        if self.store() == Store::Process {
            return Ok(SeparateClient { client: contender.client(name).await?, process: None });
        }
        let process = self.successor(name).await?;
        Ok(SeparateClient { client: (*process).clone(), process: Some(process) })
    }

    /// Starts private Redis servers for this case, as many as the strategy needs, each with this configuration.
    pub(crate) fn own_servers(
        &self,
        config: &[(&str, &str)],
    ) -> Result<(Vec<Clocked<RedisServer>>, Deployment), Failure> {
        let count = if self.store() == Store::Nodes { NODES } else { 1 };
        let servers = (0..count).map(|_| self.lab.own_redis(config)).collect::<Result<Vec<_>, _>>()?;
        let deployment = Deployment::redis(self.store(), servers.iter().map(|own| &own.server));
        Ok((servers, deployment))
    }

    /// The keys of this case on a Redis server.
    pub(crate) fn keys_on(&self, server: &RedisServer) -> Result<Vec<String>, Failure> {
        Ok(server.command(&["KEYS", &format!("*{}*", self.key)])?)
    }

    /// A fixed lease that ends soon. It is the shortest one within which a busy machine can still act.
    pub(crate) fn short(&self) -> Lease {
        Lease::fixed(self.short_ttl())
    }

    pub(crate) fn short_ttl(&self) -> Duration {
        if self.is_driver() {
            return driver::SHORT_LEASE;
        }
        // Other stores count in seconds, use their own timer to end expired entries, or have nodes that take up to half
        // a second.
        let is_quick = matches!(self.store(), Store::Process | Store::Folder | Store::Redis | Store::Postgres)
            && self.guarantees().ttl_step < SECOND
            && self.guarantees().expiry == Expiry::Entry;
        if is_quick { Duration::from_millis(400) } else { SECOND }
    }

    /// A fixed lease that outlives the scenario. ZooKeeper grants at most half its session, and this is less.
    pub(crate) fn long(&self) -> Lease {
        Lease::fixed(Duration::from_secs(14))
    }

    /// A short lease that is renewed for as long as its holder runs.
    pub(crate) fn renewed(&self) -> Lease {
        Lease::renewed(self.short_ttl())
    }

    /// How long a lock may stay locked after its lease before it counts as stuck. A store may count in whole seconds,
    /// and etcd and ZooKeeper use their own timer to end expired entries.
    pub(crate) fn bound(&self) -> Duration {
        if self.is_driver() {
            return driver::PATIENCE;
        }
        // With the usual tick of 2 s, an existing ZooKeeper ends a session only after 4 to 6 s.
        let is_slow = self.store() == Store::ZooKeeper && self.lab.existing().contains(Store::ZooKeeper);
        self.short_ttl() * 3 + Duration::from_secs(if is_slow { 10 } else { 4 })
    }

    /// A new client must get the lock within [`bound`](Case::bound); otherwise the history records `Stuck`.
    pub(crate) async fn probe(&self) -> Result<(), Failure> {
        self.contender("prober").await?.probe(self.short(), self.bound()).await
    }

    /// Long after every lease has ended, a new client must get the lock; otherwise the history records `Stuck`. No
    /// other contender may run: where the lab can set the store's clock, it moves all clocks forward instead of
    /// waiting.
    pub(crate) async fn probe_long_after(&self) -> Result<(), Failure> {
        self.probe_long_after_at(&self.lab.deployment(self.store())?).await
    }

    /// The same at the scenario's own servers.
    pub(crate) async fn probe_long_after_at(&self, deployment: &Deployment) -> Result<(), Failure> {
        if !self.clock_can_be_set() {
            let prober = self.contender_at("prober", deployment, Setup::short_driver_lease()).await?;
            return prober.probe(self.short(), self.bound()).await;
        }
        log_action("all clocks move forward by a minute");
        self.lab.clocks().step(LONG_AFTER)?;
        self.probe_at_once_at(deployment).await
    }

    /// A new client must get the lock before any lease ends; otherwise the history records `Stuck`.
    pub(crate) async fn probe_at_once(&self) -> Result<(), Failure> {
        self.probe_at_once_at(&self.lab.deployment(self.store())?).await
    }

    /// The same at the scenario's own servers.
    pub(crate) async fn probe_at_once_at(&self, deployment: &Deployment) -> Result<(), Failure> {
        let prober = self.contender_at("prober", deployment, Setup::lenient()).await?;
        if self.is_driver() {
            return prober.probe(self.short(), STILL_HELD + STUCK_AFTER).await;
        }
        // If the store reports the lock as free, a client that is only slow on a busy machine must not count as stuck.
        let bound = match tokio::time::timeout(STILL_HELD, prober.wait_until_free()).await {
            Ok(free) => free.map(|()| STEP_LIMIT)?,
            Err(_elapsed) => STUCK_AFTER,
        };
        prober.probe(self.short(), bound).await
    }

    /// Whether the lab can set the store's clock. It does not for a driver, whose own clock might not follow.
    pub(crate) fn clock_can_be_set(&self) -> bool {
        (Kind::NO_SERVER(self.kind()) || self.store().has(Feature::WallClock))
            && !self.lab.existing().contains(self.store())
            && !self.is_driver()
    }

    /// The name of another lock. No request for it counts as a request for the lock of this case.
    pub(crate) fn unrelated_key(&self) -> String {
        self.lab.existing().key(&format!("another-{:x}", fastrand::u64(..)))
    }

    /// The file that a delayed write to SQLite waits for. Such a write uses no network, so no proxy can delay it.
    pub(crate) fn gate(&self) -> PathBuf {
        self.lab.folder().join(format!("{}.gate", self.key))
    }

    /// What an administrator can do to etcd or ZooKeeper.
    pub(crate) fn consensus(&self) -> Result<&'static dyn Consensus, Failure> {
        lock_stores::client(self.store())?.consensus()
    }

    /// A counter in a table of SQLite.
    pub(crate) fn table(&self, fenced: bool) -> Resource {
        let name = self.key.replace(|letter: char| !letter.is_ascii_alphanumeric(), "-");
        let file = self.lab.folder().join(format!("{name}{}.sqlite", if fenced { "-fenced" } else { "" }));
        Resource::Sqlite { file: file.display().to_string(), fenced }
    }

    /// A counter in a hash of Redis.
    pub(crate) fn hash(&self, fenced: bool) -> Result<Resource, NotPlayable> {
        let key = format!("guarded:{}{}", self.key, if fenced { "+f" } else { "" });
        Ok(Resource::Redis { url: self.lab.resources()?.url(), key, fenced })
    }

    /// A counter in the database that has the locks. If `fenced` is set, its transactions check the lock.
    pub(crate) fn row(&self, fenced: bool) -> Result<Resource, Failure> {
        let server = self.lab.postgres()?;
        let name = format!("guarded:{}{}", self.key, if fenced { "+t" } else { "" });
        let row = Row { url: server.url(), name, fenced };
        server.query(&row.creation())?;
        Ok(Resource::Row(row))
    }

    /// Waits until this much time has passed by the lab's clock.
    pub(crate) async fn pass(&self, time: Duration) -> Result<(), Failure> {
        let end = self.lab.clocks().lab_now()? + time;
        self.until("the time had passed", || Ok(self.lab.clocks().lab_now()? >= end)).await
    }

    /// Waits until a condition holds. `what` names it in the past tense, for the error.
    ///
    /// # Errors
    ///
    /// If the condition does not hold within [`STEP_LIMIT`]. Then the scenario says nothing about the lock.
    pub(crate) async fn until(
        &self,
        what: &str,
        mut condition: impl FnMut() -> Result<bool, Failure>,
    ) -> Result<(), Failure> {
        let waiting = async {
            while !condition()? {
                tokio::time::sleep(Duration::from_millis(3)).await;
            }
            Ok(())
        };
        tokio::time::timeout(STEP_LIMIT, waiting)
            .await
            .map_err(|_| format!("gave up after {STEP_LIMIT:?}, before {what}"))?
    }
}

/// A client, and its own process if it has one.
pub(crate) struct SeparateClient {
    client: RemoteClient,
    process: Option<Contender>,
}

impl SeparateClient {
    /// The proxies in front of its servers. There are none if the locks are kept in the process.
    pub(crate) fn proxies(&self) -> &[Proxy] {
        self.process.as_ref().map_or(&[], Contender::proxies)
    }
}

impl Deref for SeparateClient {
    type Target = RemoteClient;

    fn deref(&self) -> &RemoteClient {
        &self.client
    }
}
