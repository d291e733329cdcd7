use std::collections::BTreeSet;
use std::time::Duration;

use lock_testkit::simulation::{Clock, Nanos, nanos};

use super::Flaw;
use crate::Mode;
use crate::backend::Predecessors;

/// A store that behaves like a single Redis with scripts: each request is one atomic step, and an entry
/// expires by the store's own clock.
#[derive(Debug)]
pub(super) struct Store {
    pub(super) clock: Clock,
    flaw: Option<Flaw>,
    entries: Vec<Entry>,
    /// The entries that have expired or were released.
    ended: Vec<Entry>,
    /// The key and the claim of each refusal since the last release of that key.
    waiters: BTreeSet<(usize, usize)>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Entry {
    pub(super) actor: usize,
    key: usize,
    claim: usize,
    mode: Mode,
    /// By the store's clock.
    pub(super) until: Nanos,
    pub(super) token: u64,
    /// When the newest request that has written it was sent.
    sent_at: Nanos,
    /// Whether a delayed release has set its ttl.
    pub(super) is_delayed: bool,
    pub(super) is_released: bool,
}

/// A request to the store.
#[derive(Clone, Copy, Debug)]
pub(super) struct Request {
    pub(super) actor: usize,
    pub(super) op: Op,
    /// The key and the claim, as numbers within this run.
    pub(super) key: usize,
    pub(super) claim: usize,
    pub(super) mode: Mode,
    pub(super) ttl: Duration,
    /// The fencing token, if the request is about a grant.
    pub(super) token: Option<u64>,
    pub(super) sent_at: Nanos,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Op {
    Acquire,
    /// The first of the two requests of a renewal.
    Read,
    Renew,
    RenewLast,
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
    Granted {
        token: u64,
    },
    Released {
        waiters: u64,
    },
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
    pub(super) fn new(clock: Clock, flaw: Option<Flaw>) -> Self {
        Self { clock, flaw, entries: Vec::new(), ended: Vec::new(), waiters: BTreeSet::new() }
    }

    /// Applies a request at the world's time `at`.
    pub(super) fn apply(&mut self, at: Nanos, request: Request) -> StoreReply {
        let now = self.clock.reading(at);
        let until = now + nanos(request.ttl);
        let Request { actor, op, key, claim, mode, token, sent_at, .. } = request;
        self.ended.extend(self.entries.extract_if(.., |entry| entry.is_released || entry.until <= now));
        let holders = || self.entries.iter().filter(|entry| entry.key == key);
        let fits = holders().map(|entry| entry.mode).collect::<Predecessors>().admit(mode);
        let remaining = holders().map(|entry| Duration::from_nanos((entry.until - now).unsigned_abs())).min();
        let is_own = |entry: &&mut Entry| entry.claim == claim && token.is_none_or(|token| token == entry.token);
        match (op, self.entries.iter_mut().find(is_own)) {
            (Op::Read, Some(_)) => {}
            (Op::Inspect, _) if remaining.is_some() => {}
            (Op::BlindRelease, _) if remaining.is_some() => self.entries.retain(|entry| entry.key != key),
            (Op::Acquire, None) if fits => {
                // The token shows a clock, so that fairness does not read the real one.
                let token = at.unsigned_abs() / 1_000;
                let entry =
                    Entry { actor, key, claim, mode, until, token, sent_at, is_delayed: false, is_released: false };
                self.entries.push(entry);
                self.waiters.remove(&(key, claim));
                return StoreReply::Granted { token };
            }
            (Op::Acquire, None) => {
                self.waiters.insert((key, claim));
                return StoreReply::No(remaining);
            }
            (Op::Acquire | Op::Renew | Op::RenewLast, Some(entry)) => {
                let may_shorten = op == Op::RenewLast
                    || self.flaw == Some(Flaw::LateRequestShortens) && sent_at < entry.sent_at
                    || self.flaw == Some(Flaw::OvertakenRenewalShortens) && entry.sent_at < sent_at;
                entry.until = if may_shorten { until } else { until.max(entry.until) };
                entry.sent_at = entry.sent_at.max(sent_at);
                entry.is_delayed |= op == Op::RenewLast;
                return StoreReply::Granted { token: entry.token };
            }
            (Op::Release | Op::Abandon, Some(entry)) => {
                entry.until = now;
                entry.is_released = true;
                let before = self.waiters.len();
                self.waiters.retain(|(wanted, _)| *wanted != key);
                return StoreReply::Released { waiters: (before - self.waiters.len()) as u64 };
            }
            _ => return StoreReply::No(remaining),
        }
        StoreReply::Yes
    }

    /// Loses all data, like a Redis without persistence that restarts.
    pub(super) fn forget(&mut self) {
        self.entries.clear();
    }

    /// Every entry of the run, also those that have ended.
    pub(super) fn history(&self) -> impl Iterator<Item = &Entry> {
        self.ended.iter().chain(&self.entries)
    }

    /// Whether every lock is free at the world's time `at`.
    pub(super) fn is_free(&self, at: Nanos) -> bool {
        let now = self.clock.reading(at);
        self.entries.iter().all(|entry| entry.until <= now)
    }
}
