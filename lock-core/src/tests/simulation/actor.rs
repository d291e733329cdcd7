//! One process: the real `Locks` on a runtime with its own clock, and users that acquire and hold the lock.

use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use futures_util::FutureExt;
use lock_testkit::simulation::{Clock, MILLI, Nanos, Report, nanos};
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;
use tokio::time::{Instant, advance, sleep, sleep_until, timeout};

use super::Flaw;
use super::backend::{Message, Outbox, SimulatedBackend};
use super::hold_log::HoldLog;
use super::plan::Plan;
use super::progress::{Caller, Outcomes};
use crate::clock::suspend;
use crate::{Lease, LockGuard, Locks, Options};

/// All its events happen at whole milliseconds of its own clock, like tokio's timers.
pub(super) struct Actor {
    runtime: Runtime,
    outbox: Arc<Outbox>,
    log: Arc<HoldLog>,
    users: Vec<JoinHandle<()>>,
    /// Kept until the end, so that the keeper keeps running.
    locks: Locks,
    clock: Clock,
    start: Instant,
    /// How far the clock that counts suspend is ahead of the timers.
    suspended: Duration,
    /// The reading of the clock that counts suspend.
    reading: Nanos,
}

impl Actor {
    pub(super) fn new(
        plan: &Plan,
        number: usize,
        rng: &mut Rng,
        outcomes: &Arc<Outcomes>,
        flaw: Option<Flaw>,
        traced: bool,
    ) -> Self {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime =
            runtime.enable_time().start_paused(true).build().expect("a runtime without I/O needs no system resources");
        let _entered = runtime.enter();
        suspend::pretend(Duration::ZERO);
        let outbox = Arc::<Outbox>::default();
        let options = Options::new().with_unavailable_after(plan.unavailable_after);
        let locks = Locks::with_options(SimulatedBackend::new(&outbox, plan.request_timeout, flaw), options);
        let log = Arc::new(HoldLog::new(traced));
        let clock = Clock::new(plan.actors[number].ppm);
        let users = (0..plan.actors[number].users).map(|_| {
            let (locks, log) = (locks.clone(), Arc::clone(&log));
            if let Some(hiccup) = plan.hiccup.clone() {
                let (outcomes, until) = (Arc::clone(outcomes), plan.faults_end);
                return runtime.spawn(Caller { locks, log, rng: rng.fork(), hiccup, outcomes, until }.run());
            }
            let user = User { locks, log, rng: rng.fork(), ttl: plan.ttl, until: clock.reading(plan.faults_end) };
            runtime.spawn(user.run())
        });
        let (users, start) = (users.collect(), Instant::now());
        drop(_entered);
        Self { runtime, outbox, log, users, locks, clock, start, suspended: Duration::ZERO, reading: 0 }
    }

    /// The world's time that the actor has reached.
    pub(super) fn now(&self) -> Nanos {
        self.clock.when(self.reading)
    }

    /// Runs the actor until it sends a message or the world's time is `until`. Returns the messages.
    pub(super) fn run(&mut self, until: Nanos) -> Vec<Message> {
        let until = self.timer(self.reading_at(until).max(self.reading + MILLI));
        suspend::pretend(self.suspended);
        let now = self.runtime.block_on(async {
            tokio::select! {
                biased;
                () = self.outbox.sent.notified() => {}
                () = sleep_until(until) => {}
            }
            Instant::now()
        });
        self.note_time(now);
        self.outbox.take()
    }

    /// Stops the process for `during` of the world's time. Timers that are due meanwhile fire late.
    pub(super) fn stop(&mut self, during: Nanos) {
        let until = self.reading_at(self.now() + during);
        let jump = Duration::from_nanos((until - self.reading).unsigned_abs());
        let now = self.runtime.block_on(async {
            // Only the clock moves, so the process sees replies that arrived meanwhile before its timers.
            let _moved = advance(jump).now_or_never();
            Instant::now()
        });
        self.note_time(now);
    }

    /// Suspends the machine for `during` of the world's time.
    pub(super) fn suspend(&mut self, during: Nanos) {
        let until = self.reading_at(self.now() + during);
        self.suspended += Duration::from_nanos((until - self.reading).unsigned_abs());
        self.reading = until;
    }

    /// Moves the clock forward.
    pub(super) fn jump(&mut self, by: Nanos) {
        let by = by / MILLI * MILLI;
        self.clock.step(self.now(), by);
        self.suspended += Duration::from_nanos(by.unsigned_abs());
        self.reading += by;
    }

    /// Returns the notes since the last call, in the world's time.
    pub(super) fn notes(&self) -> Vec<(Nanos, String)> {
        let notes = std::mem::take(&mut self.log.entries().notes);
        notes.into_iter().map(|(at, note)| (self.clock.when(at), note)).collect()
    }

    /// Ends the actor. Returns its holds in the world's time, and adds faults for anything that is left behind.
    pub(super) fn end(self, report: &mut Report) -> Vec<(Nanos, Nanos)> {
        for user in self.users {
            match user.now_or_never() {
                None => report.faults.push("a user still waits or holds at the end".to_owned()),
                Some(Err(panic)) => report.faults.push(format!("a user panicked: {panic}")),
                Some(Ok(())) => {}
            }
        }
        if !self.locks.handle.driver.is_idle() {
            report.faults.push("a lock, an acquisition or a pending release is left at the end".to_owned());
        }
        let entries = self.log.entries();
        let world = |&(from, to): &(Nanos, Option<Nanos>)| (self.clock.when(from), self.clock.when(to.unwrap_or(from)));
        entries.holds.iter().map(world).collect()
    }

    /// The first whole millisecond of the clock that is not before the world's time `at`.
    fn reading_at(&self, at: Nanos) -> Nanos {
        -(-self.clock.reading(at)).div_euclid(MILLI) * MILLI
    }

    /// When timers that are due at `reading` fire.
    fn timer(&self, reading: Nanos) -> Instant {
        self.start + Duration::from_nanos(reading.unsigned_abs()) - self.suspended
    }

    fn note_time(&mut self, now: Instant) {
        self.reading = nanos(now - self.start + self.suspended);
    }
}

/// A task that acquires the lock again and again.
struct User {
    locks: Locks,
    log: Arc<HoldLog>,
    rng: Rng,
    ttl: Duration,
    /// By the actor's clock.
    until: Nanos,
}

impl User {
    async fn run(mut self) {
        while self.log.now() < self.until {
            sleep(self.up_to(self.ttl / 2)).await;
            if let Some(guard) = self.acquire().await {
                self.hold(guard).await;
            }
        }
    }

    async fn acquire(&mut self) -> Option<LockGuard> {
        let lease = if self.rng.u8(..4) == 0 { Lease::fixed(self.ttl) } else { Lease::renewed(self.ttl) };
        let lock = self.locks.lock("k").expect("`k` is a valid key").with_lease(lease);
        let limit = self.up_to(self.ttl * 3);
        let answer = match self.rng.u8(..8) {
            0 => lock.try_acquire().await.transpose(),
            1 => Some(lock.acquire_within(limit).await),
            // The future is dropped midway.
            2 => timeout(limit, lock.acquire()).await.ok(),
            _ => Some(lock.acquire().await),
        };
        match answer? {
            Ok(guard) => Some(guard),
            Err(error) => {
                self.log.note(|| format!("fails: {error}"));
                None
            }
        }
    }

    /// Holds the lock until the work is done, the lock is lost, or the run ends.
    async fn hold(&mut self, guard: LockGuard) {
        let hold = self.log.begin(&guard);
        if self.rng.u8(..4) == 0 {
            sleep(self.up_to(self.ttl).min(self.left())).await;
            let ttl = self.ttl / 2 + self.up_to(self.ttl * 2);
            let answer = guard.extend(ttl).await;
            self.log.note(|| format!("extends to {ttl:?}: {answer:?}"));
        }
        let work = self.up_to(self.ttl * 3).min(self.left());
        tokio::select! {
            biased;
            reason = guard.lost() => self.log.note(|| format!("loses the lock: {reason}")),
            () = sleep(work) => {}
        }
        self.log.end(hold, &guard);
        if self.rng.bool() {
            drop(guard);
        } else {
            let answer = guard.release().await;
            self.log.note(|| format!("releases the lock: {answer:?}"));
        }
    }

    fn left(&self) -> Duration {
        Duration::from_nanos((self.until - self.log.now()).max(0).unsigned_abs())
    }

    fn up_to(&mut self, most: Duration) -> Duration {
        most.mul_f64(self.rng.f64())
    }
}
