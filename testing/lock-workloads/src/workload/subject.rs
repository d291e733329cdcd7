//! What is measured: strategies, and peers and floors to compare them with.

use std::fmt;
use std::sync::Arc;

use futures_util::future::try_join_all;
use lock_core::{Lock, LockGuard, Locks, Mode, Release, blocking};
use lock_lab::failure::Failure;
use lock_lab::strategy::Strategy;
use lock_lab::strategy::endpoint::Endpoint;
use lock_lab::strategy::kind::Store;
use lock_stores::redis::handover::{Waker, WokenLock};
use lock_stores::yardstick::{self, Floor, PeerRelease};
use tokio::task::spawn_blocking;

use crate::floor::{FloorKey, FloorKind};
use crate::measure::{Amount, Samples, Stopwatch};
use crate::peer::Peer;
use crate::stores::Stores;
use crate::timed_driver::TimedDriver;
use crate::variant::BLOCKING;

/// The subject of a measurement.
#[derive(Clone, Copy, Debug)]
pub(super) enum Subject {
    Strategy(Strategy),
    Peer(Peer),
    Floor(FloorKind),
}

impl Subject {
    pub(super) const fn store(&self) -> Store {
        match self {
            Self::Strategy(strategy) => strategy.kind().store(),
            Self::Peer(peer) => peer.store(),
            Self::Floor(kind) => kind.store(),
        }
    }

    /// The key with this name. Each subject has its own keys, because several may use a store at the same time.
    pub(super) fn key(&self, stores: &Stores, name: impl fmt::Display) -> String {
        stores.key(&format!("{}/{name}", self.name()))
    }

    pub(super) const fn name(&self) -> &'static str {
        match self {
            Self::Strategy(strategy) => strategy.name(),
            Self::Peer(peer) => peer.name(),
            Self::Floor(kind) => kind.name(),
        }
    }

    /// The floors to compare it with. The first one is that of its own store.
    pub(super) const fn floors(&self) -> &'static [FloorKind] {
        match self {
            Self::Strategy(strategy) => FloorKind::of(strategy.kind()),
            Self::Peer(peer) => FloorKind::of_store(peer.store()),
            Self::Floor(FloorKind::TokenScripts) => &[FloorKind::SetNx],
            Self::Floor(_) => &[],
        }
    }

    /// The strategy, unless it is something else.
    pub(super) const fn strategy(&self) -> Option<&Strategy> {
        match self {
            Self::Strategy(strategy) => Some(strategy),
            Self::Peer(_) | Self::Floor(_) => None,
        }
    }

    /// Connects a new client.
    pub(super) async fn connect(&self, at: &Endpoint) -> Result<Connected, Failure> {
        Ok(match self {
            &Self::Strategy(strategy) if strategy.name() == BLOCKING => {
                let at = at.clone();
                Connected::Blocking(spawn_blocking(move || blocking::Locks::connect(strategy.backend(&at))).await??)
            }
            Self::Strategy(strategy) => Connected::Locks(strategy.connect(at).await?),
            Self::Peer(peer) => Connected::Peer(lock_stores::client(peer.store())?.peer(at).await?),
            Self::Floor(kind) => Connected::Floor(kind.connect(at).await?),
        })
    }

    /// The lock with this name, of a new client. The lock of a floor is woken by a message.
    pub(super) async fn lock(&self, at: &Endpoint, name: &str) -> Result<AnyLock, Failure> {
        match self {
            Self::Floor(_) => Ok(AnyLock::Raw(Waker::connect(at).await?.lock(name))),
            Self::Strategy(_) | Self::Peer(_) => self.connect(at).await?.lock(name),
        }
    }

    /// Does a part of its work. An error then has its name.
    pub(super) async fn run<T>(&self, work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
        work.await.map_err(|error| format!("{}: {error}", self.name()).into())
    }
}

/// Why a workload has no peers.
pub(super) const NO_PEERS: &str = "`Workload::has_peers` is false";

/// A connected subject.
pub(super) enum Connected {
    Locks(Locks),
    /// Acquires its locks in this mode.
    InMode(Locks, Mode),
    Blocking(blocking::Locks),
    Peer(Arc<dyn yardstick::Peer>),
    Floor(Arc<dyn Floor>),
    Driver(Arc<TimedDriver>),
}

/// One key of a connected subject.
enum ConnectedKey {
    Lock(AnyLock),
    Floor(FloorKey),
}

/// A lock of a strategy, of a peer or of a floor.
#[derive(Clone)]
pub(super) enum AnyLock {
    Ours(Lock),
    Peer(Arc<dyn yardstick::Peer>, String),
    Raw(WokenLock),
}

/// A lock that is held.
pub(super) enum AnyGuard {
    Ours(LockGuard),
    Peer(PeerRelease),
    Raw(WokenLock),
}

impl Connected {
    /// Runs a task for each key, which acquires and releases until it has reached `amount`.
    pub(super) async fn pairs(self: &Arc<Self>, keys: &[String], amount: Amount) -> Result<Samples, Failure> {
        if let Self::Driver(driver) = &**self {
            return driver.pairs(amount).await;
        }
        let watch = Stopwatch::start();
        let task = |name: &String| {
            let (client, name) = (Arc::clone(self), name.clone());
            on_a_worker(async move {
                if let Self::Blocking(locks) = &*client {
                    let lock = locks.lock(&name)?;
                    return spawn_blocking(move || blocking_pairs(&lock, watch, amount)).await?;
                }
                let key = client.key(&name)?;
                let mut samples = Samples::default();
                let mut started = watch.elapsed();
                loop {
                    key.pair().await?;
                    let ended = watch.elapsed();
                    samples.record(ended.saturating_sub(started));
                    if amount.is_reached(&samples, ended) {
                        return Ok(samples);
                    }
                    started = ended;
                }
            })
        };
        let mut all = Samples::default();
        for samples in try_join_all(keys.iter().map(task)).await? {
            all.append(samples);
        }
        if let Self::Peer(peer) = &**self {
            peer.finish().await?;
        }
        Ok(all)
    }

    fn key(&self, name: &str) -> Result<ConnectedKey, Failure> {
        Ok(match self {
            Self::Floor(floor) => ConnectedKey::Floor(FloorKey::new(floor, name)),
            Self::Locks(_) | Self::InMode(..) | Self::Blocking(_) | Self::Peer(_) | Self::Driver(_) => {
                ConnectedKey::Lock(self.lock(name)?)
            }
        })
    }

    /// The lock with this name. The client of a floor has none, and neither has a blocking one.
    fn lock(&self, name: &str) -> Result<AnyLock, Failure> {
        match self {
            Self::Locks(locks) => Ok(AnyLock::Ours(locks.lock(name)?)),
            Self::InMode(locks, mode) => Ok(AnyLock::Ours(locks.lock(name)?.with_mode(*mode))),
            Self::Peer(client) => Ok(AnyLock::Peer(Arc::clone(client), name.to_owned())),
            Self::Blocking(_) => Err("a task cannot wait for a blocking lock".into()),
            Self::Driver(_) => Err("a driver measures itself".into()),
            Self::Floor(_) => Err("raw commands cannot wait for a lock".into()),
        }
    }
}

impl ConnectedKey {
    /// Acquires and releases the lock once.
    async fn pair(&self) -> Result<(), Failure> {
        match self {
            Self::Lock(lock) => lock.acquire().await?.release().await,
            Self::Floor(key) => key.pair().await,
        }
    }
}

impl AnyLock {
    /// Waits for the lock.
    pub(super) async fn acquire(&self) -> Result<AnyGuard, Failure> {
        Ok(match self {
            Self::Ours(lock) => AnyGuard::Ours(lock.acquire().await?),
            Self::Peer(client, name) => AnyGuard::Peer(client.acquire(name).await?),
            Self::Raw(lock) => {
                lock.acquire().await?;
                AnyGuard::Raw(lock.clone())
            }
        })
    }
}

impl AnyGuard {
    pub(super) async fn release(self) -> Result<(), Failure> {
        match self {
            Self::Ours(guard) => released(guard.release().await?),
            Self::Peer(release) => release.await,
            Self::Raw(lock) => lock.release().await,
        }
    }
}

/// Runs `work` on a worker thread, as in a service, and not on the thread that waits for it.
pub(super) async fn on_a_worker<T: Send + 'static>(
    work: impl Future<Output = Result<T, Failure>> + Send + 'static,
) -> Result<T, Failure> {
    tokio::spawn(work).await?
}

/// What a task of [`Connected::pairs`] does, on a thread that runs no tasks.
fn blocking_pairs(lock: &blocking::Lock, watch: Stopwatch, amount: Amount) -> Result<Samples, Failure> {
    let mut samples = Samples::default();
    let mut started = watch.elapsed();
    loop {
        released(lock.acquire()?.release()?)?;
        let ended = watch.elapsed();
        samples.record(ended.saturating_sub(started));
        if amount.is_reached(&samples, ended) {
            return Ok(samples);
        }
        started = ended;
    }
}

fn released(answer: Release) -> Result<(), Failure> {
    match answer {
        Release::Released => Ok(()),
        Release::NotHeld => Err("a lock was lost during the measurement".into()),
    }
}
