use std::time::Duration;

use lock_testkit::simulation::{Clock, Nanos, nanos};

use crate::Mode;
use crate::backend::Predecessors;

/// A store that behaves like a single Redis with scripts: each request is one atomic step, and an entry
/// expires by the store's own clock.
#[derive(Debug)]
pub(super) struct Store {
    pub(super) clock: Clock,
    /// Whether a delayed request may shorten the ttl of the entry.
    shortens: bool,
    entries: Vec<Entry>,
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    key: usize,
    claim: usize,
    mode: Mode,
    /// By the store's clock.
    until: Nanos,
}

/// A request to the store.
#[derive(Clone, Copy, Debug)]
pub(super) struct Request {
    pub(super) op: Op,
    /// The key and the claim, as numbers within this run.
    pub(super) key: usize,
    pub(super) claim: usize,
    pub(super) mode: Mode,
    pub(super) ttl: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Op {
    Acquire,
    Renew,
    Release,
    /// A release that does not check the owner. Some strategies do this, but ours must not.
    BlindRelease,
    Abandon,
    Inspect,
}

/// The answer of the store.
#[derive(Clone, Copy, Debug)]
pub(super) enum StoreReply {
    Yes,
    /// The claim does not hold the lock. If another claim holds it, this is the remaining time.
    No(Option<Duration>),
    /// The connection was refused, so the request had no effect.
    Refused,
    /// The connection ended inside the reply.
    Torn,
    /// The store has no room for a lock.
    Full,
}

impl Store {
    pub(super) fn new(clock: Clock, shortens: bool) -> Self {
        Self { clock, shortens, entries: Vec::new() }
    }

    /// Applies a request at the world's time `at`.
    pub(super) fn apply(&mut self, at: Nanos, request: Request) -> StoreReply {
        let now = self.clock.reading(at);
        let until = now + nanos(request.ttl);
        let Request { op, key, claim, mode, .. } = request;
        self.entries.retain(|entry| now < entry.until);
        let holders = || self.entries.iter().filter(|entry| entry.key == key);
        let fits = holders().map(|entry| entry.mode).collect::<Predecessors>().admit(mode);
        let remaining = holders().map(|entry| Duration::from_nanos((entry.until - now).unsigned_abs())).min();
        match (op, self.entries.iter_mut().find(|entry| entry.claim == claim)) {
            (Op::Inspect, _) if remaining.is_some() => {}
            (Op::BlindRelease, _) if remaining.is_some() => self.entries.retain(|entry| entry.key != key),
            (Op::Acquire, None) if fits => self.entries.push(Entry { key, claim, mode, until }),
            (Op::Acquire | Op::Renew, Some(entry)) if self.shortens => entry.until = until,
            (Op::Acquire | Op::Renew, Some(entry)) => entry.until = entry.until.max(until),
            (Op::Release | Op::Abandon, Some(_)) => self.entries.retain(|entry| entry.claim != claim),
            _ => return StoreReply::No(remaining),
        }
        StoreReply::Yes
    }

    /// Loses all data, like a Redis without persistence that restarts.
    pub(super) fn forget(&mut self) {
        self.entries.clear();
    }

    /// Whether every lock is free at the world's time `at`.
    pub(super) fn is_free(&self, at: Nanos) -> bool {
        let now = self.clock.reading(at);
        self.entries.iter().all(|entry| entry.until <= now)
    }
}
