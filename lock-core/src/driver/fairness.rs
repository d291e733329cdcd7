//! Eventual fairness for strategies whose waiters race for a released lock. The nearest client wins every such race, so
//! a busy one has to step back now and then.
//!
//! 1. A release [reports](Grant::report_waiters) how many other clients wait. Without waiters, nothing happens here.
//! 2. Time is divided into *periods*. After its first turn in each period, a busy client [steps back](StepBack): it
//!    lets as many turns pass as there were waiters.
//! 3. So the near clients leave the race one after another, until only the most distant one is left.
//! 4. A waiter may have stopped. So a client that has stepped back takes a lock that stays free for a *gap*.
//! 5. If waiters are only [assumed](Grant::assume_waiters), each step back that nobody uses earns a longer *rest*.
//!
//! Step 3 works only if all clients begin a period together. They use the store's clock if the fencing token shows it,
//! and otherwise their wall clocks. A wrong clock costs only fairness, because no lease depends on this file.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use tokio::sync::watch;

use crate::backend::wait::StepBack;
use crate::backend::{Backend, Fencing, Grant, Stop, Waiters, WakeUp};
use crate::{LockKey, Moment};

/// Long enough that a distant client's turn and a gap take a tenth of it. All versions of Hasp must use the same value.
const PERIOD: Duration = Duration::from_millis(1_800);

/// How much the clients' clocks may differ. For this long after a period begins, a client steps back after each turn.
const SKEW: Duration = Duration::from_millis(50);

/// How much longer each request of a distant waiter may take: 25 ms in each direction.
const EXTRA_LATENCY: Duration = Duration::from_millis(50);

/// The part of a gap that allows for processing in the store and in the waiter.
const SLACK: Duration = Duration::from_millis(30);

/// A client is busy when it has held or wanted a lock for this long without a break, while others waited.
const BUSY_AFTER: Duration = Duration::from_millis(200);

/// How long waiters still count when releases no longer see them. On PostgreSQL, a woken waiter leaves the queue for a
/// round trip.
const WAITERS_REMEMBERED: Duration = Duration::from_millis(200);

/// The longest time without a step back, before the rest of that period.
const LONGEST_REST: Duration = PERIOD.saturating_mul(4);

/// What one `Locks` knows about the locks that it has recently released to waiters.
#[derive(Debug, Default)]
pub(super) struct Fairness {
    /// Lets locks without waiters skip the mutex and the clock.
    has_contests: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    contests: HashMap<LockKey, Contest>,
    /// When old contests are removed next.
    clean_at: Option<Moment>,
}

/// What our last release has found out about a lock that other clients want too.
#[derive(Clone, Copy, Debug)]
pub(super) struct Contest {
    waiters: Waiters,
    waiters_seen_at: Moment,
    busy_since: Moment,
    released_at: Moment,
    period_began_at: Moment,
    /// How long the request for the last grant has taken.
    round_trip: Duration,
    /// The last rest, even if it is over.
    rest: Option<Rest>,
    should_step_back: bool,
}

/// A time in which the client does not step back.
#[derive(Clone, Copy, Debug)]
struct Rest {
    since: Moment,
    length: Duration,
}

/// The time that a step back may take. No task should give up on a lock that stays free, so it is at most half of the
/// time that is left to the caller, and to each task behind it in the local queue.
#[derive(Debug)]
pub(super) struct Allowance {
    ends_at: watch::Sender<Moment>,
    round_trip: Duration,
}

impl Allowance {
    pub(super) fn leave_time_before(&self, gives_up_at: Moment) {
        /// The requests that must fit into the other half.
        const REQUESTS: u32 = 4;

        let half = gives_up_at.remaining() / 2;
        let is_short = half < self.round_trip.saturating_mul(REQUESTS).saturating_add(SLACK);
        let end = Moment::now().saturating_add(if is_short { Duration::ZERO } else { half });
        self.ends_at.send_if_modified(|ends_at| std::mem::replace(ends_at, end.min(*ends_at)) > end);
    }
}

impl Fairness {
    /// Records a release. The client has wanted the lock since `wanted_at`, and got it at `granted_at`.
    pub(super) fn note_release(&self, grant: &Grant, wanted_at: Moment, granted_at: Moment, fencing: Fencing) {
        let reported = grant.waiters.get().copied();
        let is_uncontested = reported.is_none() && !self.has_contests.load(Ordering::Relaxed);
        if is_uncontested || !grant.claim.mode.is_exclusive() {
            return;
        }
        let now = Moment::now();
        let mut state = self.state(now);
        let last = state.contests.remove(&grant.claim.key);
        let (waiters, waiters_seen_at) = match (reported, last) {
            (Some(waiters), _) => (waiters, now),
            (None, Some(last)) if now < last.waiters_seen_at.saturating_add(WAITERS_REMEMBERED) => {
                (last.waiters, last.waiters_seen_at)
            }
            (None, _) => return,
        };
        let busy_since = last.filter(|last| wanted_at <= last.released_at).map_or(wanted_at, |last| last.busy_since);
        // Each reading gives a slightly different beginning. Keep the first, so that one period does not count as two.
        let reading = beginning_of_period(grant, fencing, now);
        let known = last.map(|last| last.period_began_at).filter(|at| reading < at.saturating_add(PERIOD * 3 / 4));
        let period_began_at = known.unwrap_or(reading);
        let is_due = wanted_at < period_began_at || now < period_began_at.saturating_add(SKEW);
        let rest = last.and_then(|last| last.rest);
        let is_resting = rest.is_some_and(|rest| now < rest.since.saturating_add(rest.length));
        let contest = Contest {
            waiters,
            waiters_seen_at,
            busy_since,
            released_at: now,
            period_began_at,
            round_trip: granted_at.saturating_duration_since(grant.sent_at),
            rest,
            should_step_back: is_due && !is_resting && busy_since.saturating_add(BUSY_AFTER) <= now,
        };
        state.contests.insert(grant.claim.key.clone(), contest);
        self.has_contests.store(true, Ordering::Relaxed);
    }

    /// Returns the contest that an acquisition enters. After each release, only one acquisition steps back.
    pub(super) fn enter(&self, key: &LockKey, now: Moment) -> Option<Contest> {
        if !self.has_contests.load(Ordering::Relaxed) {
            return None;
        }
        let mut state = self.state(now);
        let contest = state.contests.get_mut(key).filter(|contest| contest.is_recent(now))?;
        Some(Contest { should_step_back: std::mem::take(&mut contest.should_step_back), ..*contest })
    }

    /// Records the grant of an acquisition that has entered `contest` at `arrived_at`. Returns since when this client
    /// has wanted the lock without a break. Only a pause of a whole gap is a break.
    pub(super) fn note_grant(&self, key: &LockKey, contest: &Contest, arrived_at: Moment, stop: &Stop) -> Moment {
        let unwanted_at = stop.notes().unwanted_at;
        if contest.waiters.are_assumed
            && let Some(Contest { rest, .. }) = self.state(Moment::now()).contests.get_mut(key)
        {
            let length = rest.map_or(PERIOD / 2, |last| LONGEST_REST.min(last.length * 2));
            *rest = if stop.is_waiting() { None } else { unwanted_at.map(|since| Rest { since, length }).or(*rest) };
        }
        let is_without_break = stop.is_waiting() || arrived_at < contest.released_at.saturating_add(contest.gap());
        unwanted_at.unwrap_or(if is_without_break { contest.released_at } else { arrived_at })
    }

    fn state(&self, now: Moment) -> MutexGuard<'_, State> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if state.clean_at <= Some(now) {
            state.clean_at = Some(now.saturating_add(PERIOD));
            state.contests.retain(|_, contest| contest.is_recent(now));
            state.contests.shrink_to_fit();
            self.has_contests.store(!state.contests.is_empty(), Ordering::Relaxed);
        }
        state
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.state.lock().unwrap().contests.len()
    }
}

impl Contest {
    /// Returns how an acquisition steps back, if it does.
    pub(super) fn step_back(
        &self,
        backend: &Arc<dyn Backend>,
        key: &LockKey,
        may_re_enter: bool,
    ) -> Option<(StepBack, Allowance)> {
        if !self.should_step_back {
            return None;
        }
        let has_messages = backend.guarantees().wake_up == WakeUp::Push;
        // Without messages the client polls, which costs many requests, and no release counts it as a waiter.
        let ends_at = if has_messages { Moment::NEVER } else { Moment::now().saturating_add(PERIOD / 2) };
        let allowance = Allowance { ends_at: watch::Sender::new(ends_at), round_trip: self.round_trip };
        let step_back = StepBack {
            backend: Arc::clone(backend),
            key: key.clone(),
            may_re_enter,
            has_messages,
            turns: self.waiters.count,
            gap: self.gap(),
            released_at: self.released_at,
            ends_at: allowance.ends_at.clone(),
        };
        Some((step_back, allowance))
    }

    fn gap(&self) -> Duration {
        EXTRA_LATENCY * self.waiters.requests.into() + SLACK
    }

    fn is_recent(&self, now: Moment) -> bool {
        // A rest must outlast turns that are longer than a period.
        now < self.released_at.saturating_add(if self.rest.is_some() { LONGEST_REST } else { PERIOD })
    }
}

fn beginning_of_period(grant: &Grant, fencing: Fencing, now: Moment) -> Moment {
    let clock = match grant.fencing_token.filter(|_| fencing == Fencing::ServerClock) {
        Some(token) => Duration::from_micros(token.value()) + now.saturating_duration_since(grant.sent_at),
        None => UNIX_EPOCH.elapsed().unwrap_or_default(),
    };
    now.saturating_sub(Duration::from_micros((clock.as_micros() % PERIOD.as_micros()) as u64))
}
