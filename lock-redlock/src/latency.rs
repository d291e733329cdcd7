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

impl Latency {
    pub(crate) fn new() -> Self {
        Self {
            node_timeout: RequestLimit::new(RedlockOptions::MAX_NODE_TIMEOUT, true),
            is_failing: AtomicBool::new(false),
        }
    }

    /// Records how long a call has taken, or `None` if it has failed.
    pub(crate) fn record_call(&self, delay: Option<Duration>) {
        self.is_failing.store(delay.is_none(), Ordering::Relaxed);
        self.node_timeout.note_delay(delay.unwrap_or_default());
    }

    /// The timeout that the node needs: zero if it is quick, and `None` if it is down. `grown` is the request timeout
    /// of its connection, if that has grown.
    pub(crate) fn needed_timeout(&self, grown: Option<Duration>) -> Option<Duration> {
        self.node_timeout
            .grown()
            .max(grown)
            .or_else(|| (!self.is_failing.load(Ordering::Relaxed)).then_some(Duration::ZERO))
    }
}

/// The timeout within which `majority` nodes answer, or `None` if that many are quick or too few are up. So a slow
/// minority delays no round.
pub(crate) fn grown_timeout(needed: impl Iterator<Item = Duration>, majority: usize) -> Option<Duration> {
    let (mut quick, mut slow) = (0, Vec::new());
    for node_timeout in needed {
        if node_timeout.is_zero() {
            quick += 1;
        } else {
            slow.push(node_timeout);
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
        let node_timeout = |delays: [Option<u64>; 5]| {
            let needed = delays.into_iter().filter_map(|delay| {
                let latency = Latency::new();
                latency.record_call(delay.map(Duration::from_secs));
                latency.needed_timeout(None)
            });
            grown_timeout(needed, 3).map(|node_timeout| node_timeout.as_secs())
        };
        assert_eq!(node_timeout([0, 0, 0, 3, 3].map(Some)), None);
        assert_eq!(node_timeout([3, 0, 2, 0, 1].map(Some)), Some(3));
        assert_eq!(node_timeout([Some(0), None, None, Some(2), Some(1)]), Some(5));
        assert_eq!(node_timeout([Some(0), None, None, None, Some(1)]), None);
    }
}
