use std::time::Duration;

use lock_testkit::simulation::{Clock, Nanos, nanos};

use crate::mint::Reading;

/// What a wall clock shows at the start, so that it stays positive if it is set back.
const EPOCH: Nanos = 1_000_000_000_000;

/// A Redis node with one lock. Each request is one atomic step, as the scripts are.
#[derive(Debug)]
pub(super) struct Node {
    pub(super) clock: Clock,
    /// Until when the node is down, in simulated time.
    pub(super) down_until: Nanos,
    entry: Option<Entry>,
    /// The last token, and the claim that has stored it.
    fence: (u64, u64),
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    claim: u64,
    round: u64,
    /// When the entry ends, by the node's clock.
    until: Nanos,
}

/// A request to a node. Each variant does what the script of the same name does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Request {
    Acquire {
        claim: u64,
        round: u64,
        ttl: Duration,
    },
    Renew {
        claim: u64,
        round: u64,
        ttl: Duration,
    },
    Release {
        claim: u64,
        round: Option<u64>,
    },
    Mint {
        claim: u64,
        round: u64,
        token: u64,
    },
    /// The token is zero without fencing.
    Restore {
        claim: u64,
        round: u64,
        ttl: Duration,
        token: u64,
    },
    /// The node agrees if it has a vote for the claim.
    Inspect {
        claim: u64,
    },
}

/// What a node reports if it agrees.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Answer {
    /// The round of the claim's vote.
    pub(super) round: u64,
    pub(super) reading: Reading,
}

impl Request {
    pub(super) const fn claim(self) -> u64 {
        match self {
            Self::Acquire { claim, .. }
            | Self::Renew { claim, .. }
            | Self::Release { claim, .. }
            | Self::Mint { claim, .. }
            | Self::Restore { claim, .. }
            | Self::Inspect { claim } => claim,
        }
    }
}

impl Node {
    pub(super) fn new(clock: Clock) -> Self {
        Self { clock, down_until: 0, entry: None, fence: (0, 0) }
    }

    /// Applies a request at the simulated time `at`. Returns `None` if the node refuses.
    pub(super) fn apply(&mut self, at: Nanos, request: Request) -> Option<Answer> {
        let (now, claim) = (self.clock.reading(at), request.claim());
        self.entry = self.entry.filter(|entry| now < entry.until);
        if self.entry.is_some_and(|held| held.claim != claim) {
            return None;
        }
        match (request, self.entry) {
            (Request::Acquire { round, ttl, .. }, held) if held.is_none_or(|held| held.round <= round) => {
                let until = held.map_or(Nanos::MIN, |held| held.until).max(now + nanos(ttl));
                self.entry = Some(Entry { claim, round, until });
            }
            (Request::Renew { round, ttl, .. }, Some(held)) => {
                if held.round < round {
                    self.entry = None;
                    return None;
                }
                self.entry = Some(Entry { until: held.until.max(now + nanos(ttl)), ..held });
            }
            (Request::Release { round, .. }, Some(held)) if round.is_none_or(|round| held.round <= round) => {
                self.entry = None;
            }
            (Request::Mint { round, token, .. }, Some(held))
                if held.round <= round && (self.fence.0 < token || self.fence == (token, claim)) =>
            {
                self.fence = (token, claim);
            }
            (Request::Restore { round, ttl, token, .. }, _) => {
                if self.fence.0 < token {
                    self.fence = (token, claim);
                }
                self.entry.get_or_insert_with(|| Entry { claim, round, until: now + nanos(ttl) });
            }
            (Request::Inspect { .. }, Some(_)) => {}
            _ => return None,
        }
        let (last, _minter) = self.fence;
        let time = ((EPOCH + now) / 1_000).unsigned_abs();
        let reading = Reading { last, time, delay_end: None };
        Some(Answer { round: self.entry.map_or(0, |entry| entry.round), reading })
    }

    /// Deletes the vote of a claim, as a forced release does.
    pub(super) fn delete(&mut self, claim: u64) {
        self.entry.take_if(|entry| entry.claim == claim);
    }

    /// Loses the data, as a Redis without persistence does when it restarts.
    pub(super) fn lose_data(&mut self) {
        (self.entry, self.fence) = (None, (0, 0));
    }

    /// Whether the lock is free on this node at the simulated time `at`.
    pub(super) fn is_free(&self, at: Nanos) -> bool {
        let now = self.clock.reading(at);
        self.entry.is_none_or(|entry| entry.until <= now)
    }
}
