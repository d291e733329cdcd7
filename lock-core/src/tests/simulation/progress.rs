//! The rule of progress: after one short fault, each call that may retry succeeds, each candidate leads, and each job
//! has run once.
//!
//! A call may fail only if its own timeout is shorter than the fault.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use fastrand::Rng;
use futures_util::future::{try_join, try_join_all};
use lock_testkit::simulation::{MILLI, Nanos};

use super::hold_log::{HoldLog, WorkKind};
use super::jobs::Jobs;
use crate::tests::{ms, pass};
use crate::{ErrorKind, Lease, Lock, LockGuard, Locks, Mode, Result};

/// What the callers do, and the fault that they meet.
#[derive(Clone, Debug)]
pub(super) struct Hiccup {
    pub(super) plot: Plot,
    pub(super) disturbance: Disturbance,
    pub(super) time: Range<Nanos>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Plot {
    Modes,
    Elect,
    AtMostOnce,
    AtLeastOnce,
    Set,
    Hurry,
    Ends,
}

impl Plot {
    pub(super) const WITH_FAULTS: [Self; 5] =
        [Self::Modes, Self::Elect, Self::AtMostOnce, Self::AtLeastOnce, Self::Set];
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Disturbance {
    Silence,
    NoConnection,
    TornReplies,
    /// Writes are applied at the end, also if their senders have given up.
    PausedWrites,
    /// Only a candidate waits this out.
    Full,
}

impl Disturbance {
    pub(super) const OUTAGES: [Self; 4] = [Self::Silence, Self::NoConnection, Self::TornReplies, Self::PausedWrites];
}

/// What has become of the calls of all actors.
#[derive(Debug, Default)]
pub(super) struct Outcomes {
    failures: Mutex<Vec<String>>,
    runs: Mutex<BTreeMap<u32, u32>>,
}

impl Outcomes {
    pub(super) fn faults(&self) -> Vec<String> {
        let runs = self.runs.lock().unwrap();
        let wrong = runs.iter().filter(|(_, runs)| **runs != 1);
        let wrong = wrong.map(|(job, runs)| format!("job {job} has run {runs} times"));
        wrong.chain(self.failures.lock().unwrap().clone()).collect()
    }

    pub(super) fn fail(&self, failure: String) {
        self.failures.lock().unwrap().push(failure);
    }

    fn add_runs(&self, job: u32, runs: u32) {
        *self.runs.lock().unwrap().entry(job).or_default() += runs;
    }
}

/// A task that plays the plot again and again.
pub(super) struct Caller {
    pub(super) locks: Locks,
    pub(super) log: Arc<HoldLog>,
    pub(super) jobs: Arc<Jobs>,
    pub(super) rng: Rng,
    pub(super) hiccup: Hiccup,
    pub(super) outcomes: Arc<Outcomes>,
    pub(super) until: Nanos,
}

impl Caller {
    pub(super) async fn run(mut self) {
        let mut round = 0;
        while self.log.now() < self.until && !self.log.is_shut_down() {
            pass(ms(self.rng.u64(..200))).await;
            if let Err(error) = self.play(round).await {
                self.outcomes.fail(format!("{:?}: {error}", self.hiccup));
            }
            round += 1;
        }
    }

    async fn play(&mut self, round: u32) -> Result<()> {
        let lock = self.locks.lock("k")?;
        let once = lock.once(round.to_string(), ms(60_000))?;
        match self.hiccup.plot {
            Plot::Modes => self.mix_modes(&lock).await,
            Plot::Hurry => self.hurry(&lock).await,
            Plot::Ends => self.hold_and_end(lock).await,
            Plot::Elect => lock.elect(async |guard| self.work(guard).await).await,
            Plot::AtMostOnce => {
                self.outcomes.add_runs(round, 0);
                once.at_most_once(async || self.outcomes.add_runs(round, 1)).await.map(drop)
            }
            Plot::AtLeastOnce => {
                self.outcomes.add_runs(round, 0);
                let job = async |guard: &LockGuard| {
                    self.work(guard).await;
                    self.outcomes.add_runs(round, 1);
                    Ok::<_, ()>(())
                };
                once.at_least_once(job).await.map(drop)
            }
            Plot::Set => {
                let first = self.locks.lock("a")?.shared().with_lease(Lease::fixed(ms(9_000)));
                self.locks.all([first, lock])?.run(async |held| self.work(&held.guards()[1]).await).await
            }
        }
    }

    /// A call that may give up, a quiet time, and then several tasks at once. A reader keeps the key in use meanwhile.
    async fn mix_modes(&mut self, lock: &Lock) -> Result<()> {
        let (permit, read) = (Mode::permit(50)?, lock.clone().shared());
        let resident = read.acquire().await?;
        pass(ms(self.rng.u64(..3_000))).await;
        // By then, no request hangs any more.
        let is_healthy = self.log.now() > self.hiccup.time.end + 200 * MILLI;
        match read.acquire_within(ms(400)).await {
            Err(error) if is_healthy && error.kind() != ErrorKind::TimedOut => return Err(error),
            guard => drop(guard),
        }
        pass(ms(self.rng.u64(..9_000))).await;
        drop(resident);
        let modes = [(); 4].map(|()| self.rng.choice([permit, permit, Mode::Shared, Mode::Exclusive]).unwrap());
        try_join_all(modes.map(|mode| self.hold(lock.clone().with_mode(mode)))).await.map(drop)
    }

    /// One task keeps taking the lock. Another has timeouts that suffice for that task's turn, but not for a gap. So
    /// a few calls fail, until the client has found that nobody uses its step backs.
    async fn hurry(&self, lock: &Lock) -> Result<()> {
        /// At most one in each period.
        const MOST_FAILURES: u32 = 3;

        let keep_taking = async |pauses: Range<u64>, timeouts: Range<u64>| {
            let mut failures = 0;
            while self.log.now() < self.until {
                pass(ms(fastrand::u64(pauses.clone()))).await;
                let guard = match lock.acquire_within(ms(fastrand::u64(timeouts.clone()))).await {
                    Err(error) if error.kind() == ErrorKind::TimedOut && failures < MOST_FAILURES => {
                        failures += 1;
                        continue;
                    }
                    guard => guard?,
                };
                let _work = self.log.begin(&guard, WorkKind::BareGuard);
                pass(ms(10)).await;
            }
            Ok(())
        };
        try_join(keep_taking(0..2, 40..2_000), keep_taking(0..100, 40..120)).await.map(drop)
    }

    async fn hold(&self, lock: Lock) -> Result<()> {
        let guard = lock.acquire().await?;
        if lock.mode().is_exclusive() {
            self.work(&guard).await;
        }
        guard.release().await.map(drop)
    }

    async fn work(&self, guard: &LockGuard) {
        let _work = self.log.begin(guard, WorkKind::BareGuard);
        pass(ms(50)).await;
    }
}
