//! A task that uses the lock again and again, each time in a random way.

use std::slice::from_ref;
use std::sync::Arc;
use std::time::Duration;

use lock_testkit::simulation::{MILLI, Nanos, nanos};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::hold_log::{Attempt, HoldLog, Work, WorkKind};
use super::jobs::{Job, Jobs};
use super::progress::Outcomes;
use crate::lease::drift;
use crate::{Lease, Lock, LockGuard, Locks, Release, Result};

/// The lock whose holds are judged.
const KEY: &str = "k";

/// It draws from the thread's generator, which the world has seeded.
pub(super) struct User {
    pub(super) locks: Locks,
    pub(super) log: Arc<HoldLog>,
    pub(super) jobs: Arc<Jobs>,
    pub(super) outcomes: Arc<Outcomes>,
    pub(super) ttl: Duration,
    pub(super) uses_sets: bool,
    /// By the actor's clock.
    pub(super) until: Nanos,
}

impl User {
    pub(super) async fn run(self) {
        while self.log.now() < self.until && !self.log.is_shut_down() {
            // Without a pause the client is busy, and may step back.
            sleep(up_to(if fastrand::bool() { self.ttl / 2 } else { self.ttl / 200 })).await;
            // The future may be dropped at any `await`.
            let patience = if one_in(5) { up_to(self.ttl * 3) } else { Duration::MAX };
            match timeout(patience, self.use_lock()).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => self.log.note(|| format!("fails: {error}")),
                Err(_elapsed) => self.log.note(|| "cancels its call".to_owned()),
            }
        }
    }

    async fn use_lock(&self) -> Result<()> {
        let lock = self.lock(KEY);
        match fastrand::u8(..10) {
            0 | 1 => lock.run(async |guard| self.body(from_ref(guard), None).await).await,
            2 => self.lead(&lock).await,
            3 => self.run_once(&lock).await,
            4 if self.uses_sets => {
                let set = self.locks.all([lock, self.lock(if fastrand::bool() { "first" } else { "last" })])?;
                set.run(async |held| self.body(held.guards(), None).await).await
            }
            5 => match lock.try_acquire().await? {
                Some(guard) => self.hold(guard).await,
                None => Ok(()),
            },
            6 => self.hold(lock.acquire_within(up_to(self.ttl * 3)).await?).await,
            _ => self.hold(lock.acquire().await?).await,
        }
    }

    async fn lead(&self, lock: &Lock) -> Result<()> {
        let term = async |guard: &LockGuard| {
            self.expect_no_job("a term");
            self.body(from_ref(guard), None).await;
        };
        // A candidate never gives up by itself.
        timeout(self.left(), lock.elect(term)).await.unwrap_or(Ok(()))
    }

    async fn run_once(&self, lock: &Lock) -> Result<()> {
        let once = lock.once(fastrand::u8(..3).to_string(), self.ttl * 4)?;
        let body = async |guard: &LockGuard| {
            self.expect_no_job("a run");
            let attempt = self.log.begin_attempt(once.record_key());
            self.body(from_ref(guard), Some(&attempt)).await;
            (!one_in(5)).then(|| attempt.finish_part()).ok_or(())
        };
        once.at_least_once(body).await.map(drop)
    }

    async fn body(&self, guards: &[LockGuard], attempt: Option<&Arc<Attempt>>) {
        self.work(guards, self.log.begin(judged(guards), WorkKind::Body), attempt).await;
    }

    async fn hold(&self, guard: LockGuard) -> Result<()> {
        let work = self.log.begin(&guard, WorkKind::BareGuard);
        let hold = work.hold;
        tokio::select! {
            biased;
            reason = guard.lost() => self.log.note(|| format!("loses the lock: {reason}")),
            () = self.work(from_ref(&guard), work, None) => {}
        }
        let answer = match fastrand::u8(..3) {
            0 => return Ok(()),
            1 => guard.release().await?,
            _ => {
                let (delay, start) = (up_to(self.ttl * 3), self.log.now());
                self.log.note(|| format!("asks for a release after {delay:?}"));
                let answer = guard.release_after(delay).await?;
                if answer == Release::Released {
                    self.log.prolong(hold, start + nanos(delay) - nanos(drift(delay)));
                }
                answer
            }
        };
        self.log.note(|| format!("releases the lock: {answer:?}"));
        Ok(())
    }

    async fn work(&self, guards: &[LockGuard], work: Work, attempt: Option<&Arc<Attempt>>) {
        for _ in 0..fastrand::u8(..6) {
            match fastrand::u8(..6) {
                0 | 1 => {
                    let ttl = self.ttl / 2 + up_to(self.ttl * if fastrand::bool() { 2 } else { 8 });
                    let answer = judged(guards).extend(ttl).await;
                    self.log.note(|| format!("extends to {ttl:?}: {answer:?}"));
                    if fastrand::bool() {
                        sleep(up_to(ttl).min(self.left())).await;
                    }
                }
                2 if guards.iter().all(LockGuard::is_held) => {
                    let (returned, has_returned) = oneshot::channel();
                    self.jobs.start(Job {
                        ends_at: self.log.now() + nanos(up_to(self.ttl * 3).min(self.left())) / MILLI * MILLI,
                        attempt: attempt.cloned(),
                        _work: work.job(),
                        guards: guards.iter().map(LockGuard::for_job).collect(),
                        _returned: returned,
                    });
                    let _returned_or_not = timeout(up_to(self.ttl * 2), has_returned).await;
                }
                _ => sleep(up_to(self.ttl).min(self.left())).await,
            }
        }
    }

    fn expect_no_job(&self, what: &str) {
        if self.jobs.next_end().is_some() {
            self.outcomes.fail(format!("{what} starts beside a job of its own process"));
        }
    }

    fn lock(&self, key: &str) -> Lock {
        let lease = if one_in(4) { Lease::fixed(self.ttl) } else { Lease::renewed(self.ttl) };
        self.locks.lock(key).unwrap().with_lease(lease)
    }

    fn left(&self) -> Duration {
        Duration::from_nanos((self.until - self.log.now()).max(0).unsigned_abs())
    }
}

fn judged(guards: &[LockGuard]) -> &LockGuard {
    guards.iter().find(|guard| guard.key().as_str() == KEY).unwrap()
}

fn one_in(cases: u8) -> bool {
    fastrand::u8(..cases) == 0
}

fn up_to(most: Duration) -> Duration {
    most.mul_f64(fastrand::f64())
}
