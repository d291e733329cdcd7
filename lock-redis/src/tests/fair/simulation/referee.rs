//! What must be true of the server after each request, and of all holds at the end.

use std::collections::{BTreeMap, BTreeSet, btree_map};

use lock_testkit::simulation::{Hold, Report};

use super::client::Held;
use super::net::Request;
use super::plan::Order;
use crate::tests::fair::model::{Entry, Server, Settings};

pub(super) struct Referee {
    settings: Settings,
    order: Order,
    /// When the last request of each claim has run, by the server's clock in milliseconds.
    last_requests: BTreeMap<u32, i64>,
    /// The rank of each claim in the order in which they joined the queue.
    ranks: BTreeMap<u32, usize>,
    /// The claims that have joined the queue and have not got the lock.
    waiting: BTreeSet<u32>,
    /// The claims whose place is not checked. Late copies of their requests may bring them into the queue again.
    unordered: BTreeSet<u32>,
    last_token: i64,
    /// How often the server has lost its data.
    restarts: usize,
    /// How often the server had lost its data when it created each token.
    tokens: BTreeMap<i64, usize>,
    faults: BTreeSet<String>,
}

impl Referee {
    pub(super) fn new(settings: Settings, order: Order) -> Self {
        Self {
            settings,
            order,
            last_requests: BTreeMap::new(),
            ranks: BTreeMap::new(),
            waiting: BTreeSet::new(),
            unordered: BTreeSet::new(),
            last_token: 0,
            restarts: 0,
            tokens: BTreeMap::new(),
            faults: BTreeSet::new(),
        }
    }

    /// Notes that a client has ended this claim.
    pub(super) fn ended(&mut self, claim: u32) {
        self.unordered.insert(claim);
    }

    pub(super) fn restarted(&mut self) {
        self.restarts += 1;
        if self.order == Order::Unknown {
            // The server's clock was set back, so the new tokens may be lower.
            self.last_token = 0;
        }
    }

    /// Notes a request that is about to run.
    pub(super) fn before(&mut self, server: &Server, request: &Request, now: i64) {
        if let Request::Release { entry } = request {
            self.ended(entry.claim);
        }
        if let Request::Acquire { entry, ticket: Some(_), has_ticket } = request {
            self.last_requests.insert(entry.claim, now / 1_000);
            let next = self.ranks.len();
            match self.ranks.entry(entry.claim) {
                btree_map::Entry::Vacant(rank) => {
                    rank.insert(next);
                }
                // It has lost its place before it knew its ticket.
                btree_map::Entry::Occupied(_) if !has_ticket && !server.queue.entries.contains_key(entry) => {
                    self.unordered.insert(entry.claim);
                }
                btree_map::Entry::Occupied(_) => {}
            }
        }
    }

    /// Checks the server after a request.
    pub(super) fn after(&mut self, server: &Server, now: i64) {
        if let Some((granted, token)) = server.granted {
            self.tokens.insert(token, self.restarts);
            if token <= self.last_token {
                self.faults.insert(format!("the token {token} follows {}", self.last_token));
            }
            self.last_token = token;
            self.waiting.remove(&granted.claim);
            if let Some(waiter) = self.overtaken(server, granted.claim, now) {
                self.faults.insert(format!("the claim {} overtakes {waiter}", granted.claim));
            }
        }
        self.waiting.extend(server.queue.entries.keys().map(|waiter| waiter.claim));
        // Two heartbeats may be lost. Then the next request of another waiter removes the entry, or all end.
        let oldest = now / 1_000 - 3 * self.settings.life;
        for entry in server.queue.entries.keys().chain(server.alive.entries.keys()) {
            if self.last_requests.get(&entry.claim).is_some_and(|last| *last < oldest) {
                self.faults.insert(format!("the claim {} stays in the queue after its life", entry.claim));
            }
        }
        if server.work > 2 * self.settings.limit + 2 {
            self.faults.insert(format!("a script has looked at {} waiters", server.work));
        }
    }

    /// A claim that joined the queue before this one, and should have got the lock first.
    fn overtaken(&self, server: &Server, granted: u32, now: i64) -> Option<u32> {
        let is_reachable = |waiter: &&Entry| {
            let lives = server.alive.entries.get(waiter).is_some_and(|until| *until > now / 1_000);
            lives && (!waiter.listens || server.subscribed[waiter.client].is_some())
        };
        let waiting: Vec<_> = match self.order {
            Order::OfAll => self.waiting.iter().copied().collect(),
            Order::OfReachable => server.queue.entries.keys().filter(is_reachable).map(|waiter| waiter.claim).collect(),
            Order::Unknown => return None,
        };
        let rank = |claim| self.ranks.get(&claim).copied().unwrap_or(usize::MAX);
        let is_overtaken = |claim: &u32| !self.unordered.contains(claim) && rank(*claim) < rank(granted);
        waiting.into_iter().find(is_overtaken).filter(|_| !self.unordered.contains(&granted))
    }

    /// Checks all holds. Holders from before a restart without data are forgotten, so only those of the same period
    /// exclude each other.
    pub(super) fn judge(self, holds: &[(usize, Held)], report: &mut Report) {
        report.faults.extend(self.faults);
        for period in 0..=self.restarts {
            let of_period = holds.iter().filter(|(_, held)| self.tokens.get(&held.token) == Some(&period));
            let of_period = of_period.map(|&(holder, Held { from, until, .. })| Hold { from, until, holder });
            report.judge("client", of_period.collect());
        }
    }
}
