//! How fast each node answers, and how long a round must therefore wait for a majority.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use lock_core::backend::RequestLimit;

use crate::RedlockOptions;

/// What the last calls have shown about one node.
pub(crate) struct Pace {
    /// A call outlasts its round, so it sees replies that are late for the round, but not yet for the connection.
    limit: RequestLimit,
    is_failing: AtomicBool,
}

impl Pace {
    pub(crate) fn new() -> Self {
        Self { limit: RequestLimit::new(RedlockOptions::LONGEST_LIMIT, true), is_failing: AtomicBool::new(false) }
    }

    /// Records how long a call has taken, or `None` if it has failed.
    pub(crate) fn note_call(&self, delay: Option<Duration>) {
        self.is_failing.store(delay.is_none(), Ordering::Relaxed);
        self.limit.note_delay(delay.unwrap_or_default());
    }

    /// The limit that the node needs, given the `grown` one of its connection. It is zero for a quick node, and `None`
    /// for one that is down.
    pub(crate) fn needed_limit(&self, grown: Option<Duration>) -> Option<Duration> {
        self.limit.grown().max(grown).or_else(|| (!self.is_failing.load(Ordering::Relaxed)).then_some(Duration::ZERO))
    }
}

/// The limit within which `majority` nodes answer, unless that many are quick. So a slow minority delays no round.
pub(crate) fn grown_limit(needed: impl Iterator<Item = Duration>, majority: usize) -> Option<Duration> {
    let (mut quick, mut slow) = (0, Vec::new());
    for limit in needed {
        if limit.is_zero() {
            quick += 1;
        } else {
            slow.push(limit);
        }
    }
    slow.sort_unstable();
    slow.get(majority.checked_sub(quick + 1)?).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_waits_longer_only_for_the_nodes_that_a_majority_needs() {
        let limit = |delays: [Option<u64>; 5]| {
            let needed = delays.into_iter().filter_map(|delay| {
                let pace = Pace::new();
                pace.note_call(delay.map(Duration::from_secs));
                pace.needed_limit(None)
            });
            grown_limit(needed, 3).map(|limit| limit.as_secs())
        };
        assert_eq!(limit([0, 0, 0, 3, 3].map(Some)), None);
        assert_eq!(limit([3, 0, 2, 0, 1].map(Some)), Some(3));
        assert_eq!(limit([Some(0), None, None, Some(2), Some(1)]), Some(5));
        assert_eq!(limit([Some(0), None, None, None, Some(1)]), None);
    }
}
