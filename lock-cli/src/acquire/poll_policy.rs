//! When a waiter closes its connections, how often it polls then, and when it stays connected again.
//!
//! Behind a job that hangs, cron adds a waiter for each run, and these waiters would use up the connections of the
//! store. But a waiter that polls loses each race against one that is connected. So it disconnects only while the lock
//! does not change hands, and a few waiters stay connected: the first ones of a queue, and those that have missed a
//! turn, which means that they saw the lock pass to another client.

use std::time::Duration;

use lock_core::Moment;
use lock_core::backend::{Inspection, WakeUp};
use lock_core::cli::LONGEST_OUTAGE;

use crate::holder::is_group;

/// How long a waiter stays connected behind one holder. cron starts a job at most once in this time.
const LONG_IDLE: Duration = Duration::from_secs(60);

/// The same for a scheduled run without `--wait`, which may wait for days, and needs no quick hand-over.
const SHORT_IDLE: Duration = Duration::from_secs(2);

/// How many waiters for one key may stay connected at first, with two connections each.
const MAX_CONNECTED: u64 = 8;

/// How many waiters without `--wait` keep their places in a queue. Several jobs may hang at once, and for days.
const MAX_QUEUED: u64 = 2;

/// The pause between two polls is the time waited so far, divided by this number, within the bounds below. So even many
/// old waiters cause few logins.
const PAUSE_DIVISOR: u32 = 20;
const SHORTEST_PAUSE: Duration = Duration::from_secs(2);
const LONGEST_PAUSE: Duration = Duration::from_secs(10);
const LONGEST_SCHEDULED_PAUSE: Duration = Duration::from_secs(60);

/// A waiter stays connected for this long before its timeout, so that it does not give up on a lock that is free.
const RECONNECT_MARGIN: Duration = Duration::from_secs(5);

/// Decides whether a waiter stays connected or polls, from what it has seen of its lock.
pub(super) struct PollPolicy {
    wake_up: WakeUp,
    /// How long the record of a scheduled run lasts.
    keep: Option<Duration>,
    start: Moment,
    /// The value of `--wait`.
    max_wait: Option<Duration>,
    end: Option<Moment>,
    last_holder: Option<Holder>,
    missed_turns: u64,
    /// Whether the waiter has earned a connection for the rest of its wait.
    stays: bool,
}

struct Holder {
    found: Inspection,
    first_seen: Moment,
}

impl PollPolicy {
    /// For a wait that begins now. Only a scheduled run has `keep`.
    pub(super) fn new(wake_up: WakeUp, keep: Option<Duration>, max_wait: Option<Duration>) -> Self {
        let start = Moment::now();
        let end = max_wait.map(|max_wait| start.saturating_add(max_wait));
        Self { wake_up, keep, start, max_wait, end, last_holder: None, missed_turns: 0, stays: false }
    }

    /// Ends the wait at `end`, unless `--wait` ends it sooner.
    pub(super) fn until(self, end: Option<Moment>) -> Self {
        Self { end: self.end.into_iter().chain(end).min(), ..self }
    }

    /// Whether the waiter stays connected, whatever it finds.
    pub(super) fn stays_connected(&self) -> bool {
        self.stays || self.time_for_polls() < SHORTEST_PAUSE
    }

    /// Notes what a connected waiter has found, and returns whether it should disconnect.
    pub(super) fn should_disconnect(&mut self, found: &Inspection) -> bool {
        if !found.held {
            return false;
        }
        let held_for = self.note_holder(found);
        // Both are false on a store that does not count its waiters.
        let has_few_waiters = found.waiters.is_some_and(|waiters| waiters <= self.max_connected());
        let has_many_waiters = found.waiters.is_some_and(|waiters| waiters > self.max_connected());
        let places = if self.max_wait.is_some() { MAX_CONNECTED } else { MAX_QUEUED };
        self.stays |= self.wake_up == WakeUp::Queue && found.waiters.is_some_and(|waiters| waiters <= places);
        self.stays |= self.missed_turns > 0 && has_few_waiters;
        let is_contested = self.missed_turns > 0 || has_many_waiters;
        let is_scheduled = self.keep.is_some();
        let max_idle = if is_scheduled && self.max_wait.is_none() && !is_contested { SHORT_IDLE } else { LONG_IDLE };
        // A writer behind a group stays connected, because only its place in the queue keeps new readers out.
        !self.stays_connected() && !is_group(found) && held_for >= max_idle
    }

    /// Notes what a poll has found, and returns whether the waiter should keep that connection and try to acquire.
    pub(super) fn should_reconnect(&mut self, found: &Inspection) -> bool {
        if !found.held {
            return true;
        }
        let held_for = self.note_holder(found);
        match found.waiters {
            Some(waiters) => self.missed_turns > 0 && waiters < self.max_connected(),
            None => self.missed_turns > 0 && held_for < LONG_IDLE && self.wake_up != WakeUp::Poll,
        }
    }

    /// The time until the next poll. It is random, because cron starts all waiters in the same second.
    pub(super) fn pause(&self) -> Duration {
        // Another machine's record must not be written and expire between two polls.
        let longest = self.keep.map_or(LONGEST_PAUSE, |keep| LONGEST_SCHEDULED_PAUSE.min(keep / 4));
        let waited = Moment::now().saturating_duration_since(self.start);
        let pause = (waited / PAUSE_DIVISOR).max(SHORTEST_PAUSE).min(longest);
        pause.mul_f64(1.0 - fastrand::f64() / 2.0).min(self.time_for_polls())
    }

    /// For how long polls may fail. With `--wait`, an error that may pass is retried until the timeout. But a scheduled
    /// run gives up before another machine's record could expire unseen.
    pub(super) fn longest_outage(&self, may_pass: bool) -> Duration {
        let longest = if self.max_wait.is_some() && may_pass { Duration::MAX } else { LONGEST_OUTAGE };
        self.keep.map_or(longest, |keep| longest.min(keep / 3))
    }

    /// Among how many waiters this one may stay connected. The number grows with its missed turns, because the others
    /// may never become fewer. It grows slowly, because all waiters of a pile miss the same turns.
    fn max_connected(&self) -> u64 {
        MAX_CONNECTED + self.missed_turns.saturating_sub(1).isqrt()
    }

    fn time_for_polls(&self) -> Duration {
        match self.keep {
            // Such a short record could be written and expire while a poll waits for a slow login.
            Some(keep) if keep < LONG_IDLE => Duration::ZERO,
            _ => self.end.map_or(Duration::MAX, |end| end.remaining().saturating_sub(RECONNECT_MARGIN)),
        }
    }

    /// Notes the holder in `found`, and returns the time since this waiter first saw it.
    fn note_holder(&mut self, found: &Inspection) -> Duration {
        let has_changed_hands = self.last_holder.take_if(|last| !found.has_grant_of(&last.found)).is_some();
        if has_changed_hands {
            self.missed_turns += 1;
        }
        let holder = self.last_holder.get_or_insert_with(|| Holder { found: found.clone(), first_seen: Moment::now() });
        Moment::now().saturating_duration_since(holder.first_seen)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const DAY: Duration = Duration::from_secs(86_400);

    fn held(holder: u64, waiters: Option<u64>) -> Inspection {
        let mut found = Inspection::default();
        (found.held, found.holder, found.waiters) = (true, Some(holder.to_string()), waiters);
        found
    }

    /// After how many seconds the waiter disconnects, if it does within ten minutes.
    async fn disconnects_after(policy: &mut PollPolicy, found: impl Fn(u64) -> Inspection + Send) -> Option<u64> {
        for second in 0..600 {
            if policy.should_disconnect(&found(second)) {
                return Some(second);
            }
            advance(Duration::from_secs(1)).await;
        }
        None
    }

    #[tokio::test(start_paused = true)]
    async fn behind_one_holder_only_the_first_waiters_of_a_queue_stay_connected() {
        for (wake_up, keep, max_wait, waiters, expected) in [
            (WakeUp::Queue, Some(DAY), None, Some(2), None),
            (WakeUp::Queue, Some(DAY), None, Some(3), Some(2)),
            (WakeUp::Queue, Some(DAY), None, Some(9), Some(60)),
            (WakeUp::Queue, None, None, Some(3), Some(60)),
            (WakeUp::Queue, None, Some(DAY), Some(8), None),
            (WakeUp::Queue, None, Some(DAY), Some(9), Some(60)),
            (WakeUp::Poll, Some(DAY), None, None, Some(2)),
            (WakeUp::Push, Some(DAY), Some(DAY), Some(1), Some(60)),
            (WakeUp::Push, None, None, Some(1), Some(60)),
        ] {
            let after = disconnects_after(&mut PollPolicy::new(wake_up, keep, max_wait), |_| held(1, waiters)).await;
            assert_eq!(after, expected, "{wake_up:?}, {keep:?}, {max_wait:?}, {waiters:?}");
        }
        let mut first = PollPolicy::new(WakeUp::Queue, None, None);
        assert_eq!(disconnects_after(&mut first, |second| held(1, Some(second))).await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_waiter_stays_in_a_queue_that_moves_and_behind_readers() {
        let scheduled = || PollPolicy::new(WakeUp::Queue, Some(DAY), None);
        assert_eq!(disconnects_after(&mut scheduled(), |second| held(second / 50, Some(20))).await, None);
        let mut readers = held(1, Some(3));
        readers.holders = Some(3);
        assert_eq!(disconnects_after(&mut scheduled(), |_| readers.clone()).await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn after_a_missed_turn_a_few_waiters_return_and_stay() {
        let mut policy = PollPolicy::new(WakeUp::Queue, Some(DAY), None);
        disconnects_after(&mut policy, |_| held(1, Some(3))).await.unwrap();
        let polls = [held(1, Some(0)), Inspection::default(), held(2, Some(8)), held(2, Some(7))];
        assert_eq!(polls.map(|found| policy.should_reconnect(&found)), [false, true, false, true]);
        assert_eq!(disconnects_after(&mut policy, |_| held(2, Some(8))).await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_waiter_joins_a_crowd_that_never_shrinks_and_a_large_one_later() {
        for (crowd, missed_turns) in [(8, 2), (9, 5), (16, 82), (30, 530)] {
            let mut policy = PollPolicy::new(WakeUp::Push, None, None);
            assert_eq!((0..1_000).find(|turn| policy.should_reconnect(&held(*turn, Some(crowd)))), Some(missed_turns));
            assert_eq!(disconnects_after(&mut policy, |_| held(missed_turns, Some(crowd + 1))).await, None);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn where_waiters_are_not_counted_they_return_for_a_minute() {
        let mut policy = PollPolicy::new(WakeUp::Push, Some(DAY), None);
        disconnects_after(&mut policy, |_| held(1, None)).await.unwrap();
        assert!(!policy.should_reconnect(&held(1, None)) && policy.should_reconnect(&held(2, None)));
        assert_eq!(disconnects_after(&mut policy, |_| held(2, None)).await, Some(60));
        assert!(!policy.should_reconnect(&held(2, None)));
    }

    #[test]
    fn failed_polls_end_the_wait_before_a_record_could_come_and_go() {
        let longest = |keep, max_wait, may_pass| PollPolicy::new(WakeUp::Push, keep, max_wait).longest_outage(may_pass);
        assert_eq!([longest(Some(DAY), None, true), longest(None, Some(DAY), false)], [LONGEST_OUTAGE; 2]);
        assert!(longest(None, Some(DAY), true) >= DAY);
        // A pause comes before the first failure, and another after the last one.
        assert!(longest(Some(LONG_IDLE), Some(DAY), true) + LONG_IDLE / 4 * 2 < LONG_IDLE);
    }

    #[tokio::test(start_paused = true)]
    async fn polls_get_rarer_but_miss_neither_a_record_nor_the_end_of_the_wait() {
        let secs = Duration::from_secs;
        for (keep, waited, left, longest) in [
            (None, secs(100), DAY, 5),
            (None, DAY, DAY, 10),
            (Some(DAY), secs(3), DAY, 2),
            (Some(DAY), DAY, DAY, 60),
            (Some(secs(80)), DAY, DAY, 20),
            (Some(DAY), DAY, secs(12), 7),
            (Some(DAY), DAY, secs(5), 0),
            (Some(secs(59)), DAY, DAY, 0),
        ] {
            let policy = PollPolicy::new(WakeUp::Queue, keep, Some(waited + left));
            advance(waited).await;
            assert!((secs(longest) / 2..=secs(longest)).contains(&policy.pause()), "{keep:?}, {waited:?}, {left:?}");
            assert_eq!(policy.stays_connected(), longest == 0);
        }
    }
}
