//! Computes how long a session is certain to live, from the requests that its server has answered. No I/O.
//!
//! A follower answers reads long after the leader has ended the session. A leader that was replaced still answers a
//! `sync`, which needs no majority ("`ZooKeeper` Internals", "Consistency Guarantees"). So only the answer to a write
//! proves anything: the leader has checked the session, and a later leader restarts its timeout. But the leader learns
//! that the session is alive only from the follower's pings, one each half tick. Two rules follow:
//!
//! - Suppose that a write sent at `s` was answered, and that the session was not silent before. Then the session lives
//!   until `s + timeout / 2`. It can end before `s + timeout`, because the last ping is older than the request.
//! - Suppose that another request was answered, which was sent at `r`, at least `timeout / 4` before `s`. The follower
//!   has reported that request to the leader by `s`. So the session lives until `r + timeout`. This rule also holds if
//!   the session was silent.
//!
//! Both rules assume a tick of at most half the timeout. Servers grant no shorter timeout by default.

use std::collections::VecDeque;
use std::time::Duration;

use lock_core::Moment;
use lock_core::backend::drift;

/// Answers that are less than `timeout / RESOLUTION` apart count as one, to limit their number.
const RESOLUTION: u32 = 64;

/// How many answers are kept: enough to cover twice the session timeout.
const MAX_ANSWERS: usize = 2 * RESOLUTION as usize;

/// How long a follower may need to report a request to the leader: half of the longest tick for this session timeout.
pub(crate) fn report_delay(timeout: Duration) -> Duration {
    timeout / 4
}

/// The send times of the requests that the session's server has answered, in order.
#[derive(Debug)]
pub(crate) struct Proofs {
    timeout: Duration,
    /// When the creation of the session was requested. The leader creates the session itself, so no follower has to
    /// report it.
    requested_at: Moment,
    /// When the last answered write was sent.
    written: Moment,
    answered: VecDeque<Moment>,
}

impl Proofs {
    /// The proofs of a session whose creation was requested at `requested_at`.
    pub(crate) const fn new(timeout: Duration, requested_at: Moment) -> Self {
        Self { timeout, requested_at, written: requested_at, answered: VecDeque::new() }
    }

    /// Notes that a request sent at `sent_at` was answered. Answers may be noted in any order.
    pub(crate) fn record(&mut self, sent_at: Moment) {
        let min_gap = self.timeout / RESOLUTION;
        let at = self.answered.partition_point(|answered| *answered <= sent_at);
        let before = at.checked_sub(1).map_or(self.requested_at, |before| self.answered[before]);
        if sent_at.saturating_duration_since(before) < min_gap {
            return;
        }
        // The earlier of the two proves less, so it is always safe to keep.
        if let Some(after) = self.answered.get_mut(at)
            && after.saturating_duration_since(sent_at) < min_gap
        {
            *after = sent_at;
            return;
        }
        self.answered.insert(at, sent_at);
        if self.answered.len() > MAX_ANSWERS {
            self.answered.pop_front();
        }
    }

    /// Notes that a write sent at this moment was answered.
    pub(crate) fn record_write(&mut self, sent_at: Moment) {
        self.written = self.written.max(sent_at);
    }

    /// When the last answered write was sent. None if that is longer ago than a quarter of the longest ttl.
    pub(crate) fn recent_write(&self) -> Option<Moment> {
        let is_recent = !self.written.saturating_add(self.timeout / 8).remaining().is_zero();
        is_recent.then_some(self.written)
    }

    /// The ttl, counted from `sent_at`, that a write sent at that moment has proven. Zero if it proves nothing.
    pub(crate) fn ttl(&self, sent_at: Moment) -> Duration {
        let is_reported = |at: &&Moment| at.saturating_add(report_delay(self.timeout)) <= sent_at;
        let before = self.answered.iter().rev().find(is_reported).copied().unwrap_or(self.requested_at);
        // `Locks` allows for clock drift only over the ttl, which is at most half the timeout. This bound spans the
        // whole timeout, so it needs its own allowance.
        let end = before.saturating_add(self.timeout.saturating_sub(drift(self.timeout)));
        end.saturating_duration_since(sent_at).min(self.timeout / 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(8);

    fn after(start: Moment, millis: u64) -> Moment {
        start.saturating_add(Duration::from_millis(millis))
    }

    /// What is proven at `sent_at`. All times are in milliseconds since the session was created.
    fn ttl(answered: &[u64], sent_at: u64) -> u128 {
        let start = Moment::now();
        let mut proofs = Proofs::new(TIMEOUT, start);
        for at in answered {
            proofs.record(after(start, *at));
        }
        proofs.ttl(after(start, sent_at)).as_millis()
    }

    #[test]
    fn half_the_timeout_is_proven_while_requests_are_answered() {
        assert_eq!(ttl(&[], 0), 4_000);
        assert_eq!(ttl(&[1_000, 2_000, 3_000, 4_000, 5_000], 5_000), 4_000);
        assert_eq!(ttl(&[2_000], 4_000), 4_000);
    }

    #[test]
    fn after_a_silence_the_last_answer_before_it_decides() {
        // 8,000 less a drift of 82.
        assert_eq!(ttl(&[], 7_200), 718);
        assert_eq!(ttl(&[10_000], 17_200), 718);
        // The follower has not reported the answer just before to the leader yet.
        assert_eq!(ttl(&[10_000, 17_000], 17_200), 718);
        assert_eq!(ttl(&[10_000, 15_200], 17_200), 4_000);
        assert_eq!(ttl(&[10_000], 60_000), 0);
    }

    #[test]
    fn few_answers_are_kept_and_the_needed_ones_among_them() {
        let start = Moment::now();
        let mut proofs = Proofs::new(TIMEOUT, start);
        for at in 0..100_000 {
            proofs.record(after(start, at));
        }
        assert!(proofs.answered.len() <= MAX_ANSWERS);
        assert_eq!(proofs.ttl(after(start, 100_000)), TIMEOUT / 2);
        assert!(proofs.ttl(after(start, 107_000)) < Duration::from_secs(1));
    }

    #[test]
    fn answers_may_come_in_any_order() {
        assert_eq!(ttl(&[5_000, 4_000, 3_000], 7_000), 4_000);
        assert_eq!(ttl(&[10_001, 10_000], 12_000), 4_000);
        assert_eq!(ttl(&[11_000, 10_000], 12_000), 4_000);
    }
}
