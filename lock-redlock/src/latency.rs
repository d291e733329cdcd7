//! How fast each node answers, and how long a round must therefore wait for a majority.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use lock_core::backend::RequestLimit;

use crate::RedlockOptions;

/// What the last calls have shown about one node.
pub(crate) struct Latency {
    /// Grows when a reply takes longer than `MAX_NODE_TIMEOUT`. The connection's own request timeout may be longer, so
    /// the connection may not notice that such a reply is late.
    node_timeout: RequestLimit,
    is_failing: AtomicBool,
}

/// How long a round must wait for a node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Speed {
    /// The usual node timeout is enough.
    Quick,
    Slow {
        needs: Duration,
    },
    /// Its last call has failed or is overdue, so no timeout is known to be enough.
    Down,
}

impl Latency {
    pub(crate) fn new() -> Self {
        let may_grow = true;
        Self {
            node_timeout: RequestLimit::new(RedlockOptions::MAX_NODE_TIMEOUT, may_grow),
            is_failing: AtomicBool::new(false),
        }
    }

    /// Records how long a call has taken, or `None` if it has failed.
    pub(crate) fn record_call(&self, delay: Option<Duration>) {
        self.is_failing.store(delay.is_none(), Ordering::Relaxed);
        self.node_timeout.note_delay(delay.unwrap_or_default());
    }

    /// Records that a round has waited for the node in vain. The call itself may fail only much later.
    pub(crate) fn record_silence(&self) {
        self.is_failing.store(true, Ordering::Relaxed);
    }

    /// `grown` is the request timeout of the node's connection, if that has grown.
    pub(crate) fn speed(&self, grown: Option<Duration>) -> Speed {
        match self.node_timeout.grown().max(grown) {
            Some(needs) => Speed::Slow { needs },
            None if self.is_failing.load(Ordering::Relaxed) => Speed::Down,
            None => Speed::Quick,
        }
    }
}

/// The timeout within which `majority` nodes answer, or `None` if that many are quick or too few are up. So a slow
/// minority delays no round.
pub(crate) fn grown_timeout(speeds: impl Iterator<Item = Speed>, majority: usize) -> Option<Duration> {
    let mut quick = 0;
    let mut slow = Vec::new();
    for speed in speeds {
        match speed {
            Speed::Quick => quick += 1,
            Speed::Slow { needs } => slow.push(needs),
            Speed::Down => {}
        }
    }
    slow.sort_unstable();
    let slow_in_majority = majority.saturating_sub(quick);
    let slowest_in_majority = slow_in_majority.checked_sub(1)?;
    slow.get(slowest_in_majority).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_waits_longer_only_for_the_nodes_that_a_majority_needs() {
        let node_timeout = |delays: [Option<u64>; 5]| {
            let speeds = delays.into_iter().map(|delay| {
                let latency = Latency::new();
                latency.record_call(delay.map(Duration::from_secs));
                latency.speed(None)
            });
            grown_timeout(speeds, 3).map(|node_timeout| node_timeout.as_secs())
        };
        assert_eq!(node_timeout([0, 0, 0, 3, 3].map(Some)), None);
        assert_eq!(node_timeout([3, 0, 2, 0, 1].map(Some)), Some(3));
        assert_eq!(node_timeout([Some(0), None, None, Some(2), Some(1)]), Some(5));
        assert_eq!(node_timeout([Some(0), None, None, None, Some(1)]), None);
    }
}
