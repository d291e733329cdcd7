//! One process: the real `Locks` with its runtimes, its own clock, its users and their jobs.

use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use futures_util::FutureExt;
use lock_testkit::simulation::{Clock, MILLI, Nanos, Report, nanos};
use tokio::time::sleep;

use super::Flaw;
use super::backend::{Message, Outbox, SimulatedBackend};
use super::hold_log::HoldLog;
use super::jobs::Jobs;
use super::plan::Plan;
use super::progress::{Caller, Outcomes};
use super::runtimes::Runtimes;
use super::user::User;
use crate::{Locks, Options};

/// All its events happen at whole milliseconds of its own clock, like tokio's timers.
pub(super) struct Actor {
    runtimes: Runtimes,
    outbox: Arc<Outbox>,
    pub(super) log: Arc<HoldLog>,
    jobs: Arc<Jobs>,
    /// Kept until the end, so that the keeper keeps running.
    locks: Locks,
    clock: Clock,
    /// The reading of the clock that counts suspend.
    reading: Nanos,
    /// Two runtimes take turns of this length, unless one stalls.
    turn: Nanos,
    /// The reading at which the other runtime is driven.
    switch_at: Nanos,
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
        let own = &plan.actors[number];
        let mut runtimes = Runtimes::new(own.has_two_runtimes);
        let (outbox, jobs) = (Arc::<Outbox>::default(), Arc::<Jobs>::default());
        let mut options = Options::new().with_unavailable_after(plan.unavailable_after).with_grace(plan.ttl);
        options.max_hold = own.max_hold;
        options.keeper_on = own.has_keeper_on.then(|| runtimes.last());
        let locks = Locks::with_options(SimulatedBackend::new(&outbox, plan, flaw), options);
        let log = Arc::new(runtimes.block_on(async { HoldLog::new(traced) }));
        let clock = Clock::new(own.ppm);
        let until = clock.reading(plan.faults_end);
        for user in 0..own.users {
            let (locks, log, outcomes) = (locks.clone(), Arc::clone(&log), Arc::clone(outcomes));
            let jobs = Arc::clone(&jobs);
            if let Some(hiccup) = plan.hiccup.clone() {
                let rng = rng.fork();
                runtimes.spawn_user(user, Caller { locks, log, jobs, rng, hiccup, outcomes, until }.run());
            } else {
                // A shutdown wakes the waiters of several keys in an order that the seed does not determine.
                let uses_sets = own.shuts_down_after.is_none();
                runtimes.spawn_user(user, User { locks, log, jobs, outcomes, ttl: plan.ttl, uses_sets, until }.run());
            }
        }
        if let Some(time) = own.shuts_down_after {
            runtimes.spawn_user(0, shut_down(locks.clone(), Arc::clone(&log), time));
        }
        let turn = nanos(plan.ttl) / 20 / MILLI * MILLI;
        Self { runtimes, outbox, log, jobs, locks, clock, reading: 0, turn, switch_at: turn }
    }

    /// The world's time that the actor has reached.
    pub(super) fn now(&self) -> Nanos {
        self.clock.when(self.reading)
    }

    /// Runs the actor at most until it sends a message or the world's time is `until`. Returns the messages.
    pub(super) fn run(&mut self, until: Nanos) -> Vec<Message> {
        if self.switch_at <= self.reading {
            let has_work =
                self.runtimes.has_users() || self.jobs.next_end().is_some() || !self.locks.handle.driver.is_idle();
            // Longer turns save time. They must go on, because a replaced keeper can still cause a release.
            self.switch_for(if has_work { self.turn } else { self.turn * 20 });
        }
        let until = self.reading_at(until).min(self.switch_at).min(self.jobs.next_end().unwrap_or(Nanos::MAX));
        self.runtimes.block_on(async {
            self.jobs.end_due(self.reading);
            tokio::select! {
                biased;
                () = self.outbox.sent.notified() => {}
                () = self.jobs.started.notified() => {}
                () = sleep(duration((until - self.reading).max(MILLI))) => {}
            }
        });
        self.reading = nanos(self.runtimes.elapsed());
        self.outbox.take()
    }

    /// Stalls the runtime that has just run, if there is another one that is not stalled.
    pub(super) fn stall(&mut self, during: Nanos) {
        if self.switch_at <= self.reading + self.turn {
            self.switch_for(during / MILLI * MILLI);
        }
    }

    fn switch_for(&mut self, time: Nanos) {
        self.runtimes.switch();
        self.switch_at = if self.runtimes.has_two() { self.reading + time } else { Nanos::MAX };
    }

    /// Ends one of two runtimes. If the keeper ends with it, only a call starts the next one, so one follows later.
    pub(super) fn end_runtime(&mut self, next_call_after: Duration) {
        self.runtimes.end_one();
        let locks = self.locks.clone();
        self.runtimes.spawn_user(0, async move {
            sleep(next_call_after).await;
            locks.handle.driver.keeper_starter().ensure_keeper();
        });
    }

    /// Stops the process for `during` of the world's time. Timers that are due meanwhile fire late.
    pub(super) fn stop(&mut self, during: Nanos) {
        let until = self.reading_at(self.now() + during);
        self.runtimes.skip(duration(until - self.reading));
        self.reading = until;
    }

    /// Suspends the machine for `during` of the world's time.
    pub(super) fn suspend(&mut self, during: Nanos) {
        let until = self.reading_at(self.now() + during);
        self.runtimes.suspended += duration(until - self.reading);
        self.reading = until;
    }

    /// Moves the clock forward.
    pub(super) fn jump(&mut self, by: Nanos) {
        let by = by / MILLI * MILLI;
        self.clock.step(self.now(), by);
        self.runtimes.suspended += duration(by);
        self.reading += by;
    }

    /// Returns the notes since the last call, in the world's time.
    pub(super) fn notes(&self) -> Vec<(Nanos, String)> {
        let notes = std::mem::take(&mut self.log.entries().notes);
        notes.into_iter().map(|(at, note)| (self.clock.when(at), note)).collect()
    }

    /// Ends the actor. Returns its holds in the world's time, and adds faults for anything that is left behind.
    pub(super) fn end(mut self, report: &mut Report) -> Vec<(Nanos, Nanos)> {
        for user in self.runtimes.take_users() {
            match user.now_or_never() {
                None => report.faults.push("a user still waits or holds at the end".to_owned()),
                Some(Err(panic)) => report.faults.push(format!("a user panicked: {panic}")),
                Some(Ok(_)) => {}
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
}

async fn shut_down(locks: Locks, log: Arc<HoldLog>, after: Duration) {
    sleep(after).await;
    log.entries().shut_down_at = Some(log.now());
    log.note(|| "shuts down".to_owned());
    let answer = locks.shutdown().await;
    log.note(|| format!("has shut down: {answer:?}"));
    log.entries().shutdown_result = Some((log.now(), answer));
}

fn duration(time: Nanos) -> Duration {
    Duration::from_nanos(time.unsigned_abs())
}
