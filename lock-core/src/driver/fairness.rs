//! Eventual fairness for strategies whose waiters race for a released lock. The nearest client wins every such race, so
//! a busy one has to step back now and then.
//!
//! 1. A release [reports](Grant::report_waiters) how many other clients wait. Without waiters, nothing happens here.
//! 2. Time is divided into *periods*. After its first turn in each period, a busy client [steps back](StepBack): it
//!    lets as many turns pass as there were waiters.
//! 3. So the near clients leave the race one after another, until only the most distant one is left.
//! 4. A waiter may have stopped. So a client that has stepped back takes a lock that stays free for a *gap*.
//! 5. The timeouts of local tasks can cut a step back short. The client then repeats it after its next turn, and heeds
//!    [fewer of them](Heeded). So these tasks cannot starve a waiter that the store has counted.
//! 6. Each step back that nobody uses earns a longer *rest*, in which the client heeds all timeouts. If waiters are
//!    only [assumed](Grant::assume_waiters), it does not step back at all during a rest.
//!
//! Step 3 works only if all clients begin a period together. They use the store's clock if the fencing token shows it,
//! and otherwise their wall clocks. A wrong clock costs only fairness, because no lease depends on this file.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use tokio::sync::watch;

use crate::backend::wait::{End, Progress, StepBack};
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

/// A client has a backlog if it wants the lock again this soon after its release.
const BACKLOG_WITHIN: Duration = Duration::from_millis(3);

/// How long waiters still count when releases no longer see them. On PostgreSQL, a woken waiter leaves the queue for a
/// round trip.
const WAITERS_REMEMBERED: Duration = Duration::from_millis(200);

/// The longest rest. It is followed by what is left of that period.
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
#[derive(Clone, Debug)]
pub(super) struct Contest {
    waiters: Waiters,
    waiters_seen_at: Moment,
    busy_since: Moment,
    released_at: Moment,
    /// When the first acquisition after the release has arrived.
    wanted_again_at: Option<Moment>,
    period_began_at: Moment,
    /// How long the request for the last grant has taken.
    round_trip: Duration,
    /// The last rest, even if it is over.
    rest: Option<Rest>,
    /// The step back that follows this release, if one is due.
    progress: Option<Arc<Progress>>,
    /// Whether an acquisition should begin or continue that step back.
    should_step_back: bool,
    heeded: Heeded,
}

/// What a grant passes on to its release. A contest may be forgotten during a long turn.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Demand {
    /// Since when this client has wanted the lock without a break.
    since: Moment,
    /// Whether its last step back was cut short.
    owes_step_back: bool,
    heeded: Heeded,
}

/// The timeouts that shorten a step back. The choice stays while the waiters use the step backs, because all busy
/// clients must step back together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Heeded {
    /// That of the caller, and those of the tasks behind it in the local queue.
    All,
    Caller,
    /// In an overload, no caller has time left. So one after another gives up while the step back goes on.
    None,
}

/// A time after an unused step back, in which no local task should fail because of the waiters.
#[derive(Clone, Copy, Debug)]
struct Rest {
    since: Moment,
    length: Duration,
}

/// The time that a step back may take: at most half of what is left of each timeout that it [heeds](Heeded). So those
/// tasks do not give up on a lock that stays free.
#[derive(Debug)]
pub(super) struct Allowance {
    ends_at: watch::Sender<Moment>,
    round_trip: Duration,
}

impl Demand {
    pub(super) const fn since(since: Moment) -> Self {
        Self { since, owes_step_back: false, heeded: Heeded::All }
    }
}

impl Rest {
    fn lasts_at(self, now: Moment) -> bool {
        now < self.since.saturating_add(self.length)
    }
}

impl Allowance {
    fn is_used_up(&self) -> bool {
        self.ends_at.borrow().remaining().is_zero()
    }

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
    /// Records the release of a lock that the client got at `granted_at`.
    pub(super) fn note_release(&self, grant: &Grant, demand: Demand, granted_at: Moment, fencing: Fencing) {
        let reported = grant.waiters.get().copied();
        let is_uncontested = reported.is_none() && !self.has_contests.load(Ordering::Relaxed);
        if is_uncontested || !grant.claim.mode.is_exclusive() {
            return;
        }
        let now = Moment::now();
        let mut state = self.state(now);
        let last = state.contests.remove(&grant.claim.key);
        let last = last.as_ref();
        let wanted_at = demand.since;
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
        // A new waiter ends the rest.
        let rest = last.filter(|last| waiters.count <= last.waiters.count).and_then(|last| last.rest);
        let is_resting = rest.is_some_and(|rest| rest.lasts_at(now));
        let is_owed = demand.owes_step_back && !is_resting;
        let is_busy = busy_since.saturating_add(BUSY_AFTER) <= now;
        let should_step_back = (is_due || is_owed) && is_busy && !(is_resting && waiters.are_assumed);
        let contest = Contest {
            waiters,
            waiters_seen_at,
            busy_since,
            released_at: now,
            wanted_again_at: None,
            period_began_at,
            round_trip: granted_at.saturating_duration_since(grant.sent_at),
            rest,
            progress: should_step_back.then(|| Arc::new(Progress::new(now))),
            should_step_back,
            heeded: if is_resting { Heeded::All } else { demand.heeded },
        };
        state.contests.insert(grant.claim.key.clone(), contest);
        self.has_contests.store(true, Ordering::Relaxed);
    }

    /// Returns the contest that an acquisition enters. After each release, only one acquisition steps back. But if
    /// it may outlast its caller, the next one continues it.
    pub(super) fn enter(&self, key: &LockKey, now: Moment) -> Option<Contest> {
        if !self.has_contests.load(Ordering::Relaxed) {
            return None;
        }
        let mut state = self.state(now);
        let contest = state.contests.get_mut(key).filter(|contest| contest.is_recent(now))?;
        contest.wanted_again_at.get_or_insert(now);
        if contest.heeded == Heeded::None && !contest.has_backlog() {
            contest.heeded = Heeded::Caller;
        }
        let is_unfinished = contest.progress.as_ref().is_some_and(|progress| progress.ended().is_none());
        let should_step_back =
            std::mem::take(&mut contest.should_step_back) || (contest.heeded == Heeded::None && is_unfinished);
        Some(Contest { should_step_back, ..contest.clone() })
    }

    /// Records the grant of an acquisition that has entered `contest` at `arrived_at`.
    pub(super) fn note_grant(&self, key: &LockKey, contest: &Contest, arrived_at: Moment, stop: &Stop) -> Demand {
        let progress = contest.progress.as_ref().filter(|_| contest.should_step_back);
        let unwanted_at = match progress.and_then(|progress| progress.ended()) {
            Some(End::Unwanted { at }) => Some(at),
            Some(End::Served | End::OutOfTime) | None => None,
        };
        let has_seen_rival = match progress {
            // Such a caller counts as waiting even while the lock is free.
            Some(progress) if contest.may_outlast_task() => progress.turns() > 0,
            _ => stop.is_waiting(),
        };
        if let Some(Contest { rest, .. }) = self.state(Moment::now()).contests.get_mut(key) {
            let length = rest.map_or(PERIOD / 2, |last| LONGEST_REST.min(last.length * 2));
            *rest = if has_seen_rival { None } else { unwanted_at.map(|since| Rest { since, length }).or(*rest) };
        }
        // Only a pause of a whole gap is a break.
        let is_without_break = stop.is_waiting() || arrived_at < contest.released_at.saturating_add(contest.gap());
        let since = unwanted_at.unwrap_or(if is_without_break { contest.released_at } else { arrived_at });
        let owes_step_back = is_without_break && contest.owes_step_back();
        let heeded = match contest.heeded {
            _ if unwanted_at.is_some() && !has_seen_rival => Heeded::All,
            Heeded::All if owes_step_back => Heeded::Caller,
            Heeded::Caller if owes_step_back => Heeded::None,
            unchanged => unchanged,
        };
        Demand { since, owes_step_back, heeded }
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
    /// Returns how an acquisition steps back, if it does. Also returns its allowance, if the tasks behind it may
    /// shorten that.
    pub(super) fn step_back(
        &self,
        backend: &Arc<dyn Backend>,
        key: &LockKey,
        may_re_enter: bool,
        gives_up_at: Option<Moment>,
    ) -> Option<(StepBack, Option<Allowance>)> {
        let progress = self.progress.clone().filter(|_| self.should_step_back)?;
        let has_messages = backend.guarantees().wake_up == WakeUp::Push;
        // Without messages the client polls, which costs many requests, and no release counts it as a waiter.
        let ends_at = if has_messages { Moment::NEVER } else { Moment::now().saturating_add(PERIOD / 2) };
        let allowance = Allowance { ends_at: watch::Sender::new(ends_at), round_trip: self.round_trip };
        if let Some(end) = gives_up_at.filter(|_| self.heeded != Heeded::None) {
            allowance.leave_time_before(end);
        }
        if allowance.is_used_up() {
            return None;
        }
        let step_back = StepBack {
            backend: Arc::clone(backend),
            key: key.clone(),
            may_re_enter,
            has_messages,
            turns: self.waiters.count,
            gap: self.gap(),
            released_at: self.released_at,
            ends_at: allowance.ends_at.clone(),
            progress,
        };
        Some((step_back, (self.heeded == Heeded::All).then_some(allowance)))
    }

    /// Whether a task may give up during the step back, although the lock is free.
    pub(super) fn may_outlast_task(&self) -> bool {
        self.heeded != Heeded::All
    }

    fn has_backlog(&self) -> bool {
        self.wanted_again_at <= Some(self.released_at.saturating_add(BACKLOG_WITHIN))
    }

    fn owes_step_back(&self) -> bool {
        // No call may fail for waiters that perhaps do not exist.
        if self.waiters.are_assumed {
            return false;
        }
        self.progress.as_ref().is_some_and(|progress| match progress.ended() {
            Some(End::Served | End::Unwanted { .. }) => false,
            // A repeat gets more time only if the tasks behind the caller may have shortened this one.
            Some(End::OutOfTime) => self.heeded == Heeded::All,
            // The caller had no time for it. Such calls starve a waiter only if they follow each other without a pause.
            None => self.has_backlog(),
        })
    }

    fn gap(&self) -> Duration {
        EXTRA_LATENCY * self.waiters.requests.into() + SLACK
    }

    fn is_recent(&self, now: Moment) -> bool {
        // A rest that saves step backs must outlast turns that are longer than a period.
        let saves_step_backs = self.rest.is_some() && self.waiters.are_assumed;
        now < self.released_at.saturating_add(if saves_step_backs { LONGEST_REST } else { PERIOD })
    }
}

fn beginning_of_period(grant: &Grant, fencing: Fencing, now: Moment) -> Moment {
    let clock = match grant.fencing_token.filter(|_| fencing == Fencing::ServerClock) {
        Some(token) => Duration::from_micros(token.value()) + now.saturating_duration_since(grant.sent_at),
        None => UNIX_EPOCH.elapsed().unwrap_or_default(),
    };
    now.saturating_sub(Duration::from_micros((clock.as_micros() % PERIOD.as_micros()) as u64))
}
