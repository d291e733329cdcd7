//! The scripts of a fair lock, as a model. Its tests compare it with the scripts on a real server.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::strategy::queue::place::Place;

/// A claim in the queue. Entries are ordered like their texts in Redis.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Entry {
    /// Whether the client is told by a message that it has the lock. Otherwise it polls.
    pub(super) listens: bool,
    pub(super) claim: u32,
    pub(super) client: usize,
    /// The ttl of the claim in milliseconds.
    pub(super) ttl: i64,
}

/// The arguments that all requests share, in milliseconds, and the number of waiters that one script looks at.
#[derive(Clone, Copy, Debug)]
pub(super) struct Settings {
    pub(super) life: i64,
    pub(super) pickup_ttl: i64,
    pub(super) fence_outlives: i64,
    pub(super) limit: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Granted { token: i64 },
    Waiting { place: Place, ticket: i64 },
}

/// The result of a release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Freed {
    pub(super) released: bool,
    /// Whether there are more waiters to look at.
    pub(super) is_unfinished: bool,
}

/// A key with a ttl. It exists until its last millisecond has passed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stored<T> {
    pub(super) value: T,
    pub(super) until: i64,
}

/// A sorted set with a ttl.
#[derive(Clone, Debug, Default)]
pub(super) struct Scores {
    pub(super) entries: BTreeMap<Entry, i64>,
    pub(super) until: i64,
}

#[derive(Debug)]
pub(super) struct Server {
    settings: Settings,
    /// The claim that holds the lock.
    pub(super) lock: Option<Stored<u32>>,
    /// The last fencing token.
    pub(super) fence: Option<Stored<i64>>,
    /// The ticket of each waiter.
    pub(super) queue: Scores,
    /// The end of each waiter's life.
    pub(super) alive: Scores,
    /// The connection of each client on which the server has its subscription.
    pub(super) subscribed: Vec<Option<u32>>,
    /// The waiter that the last request has sent a message to.
    pub(super) woken: Option<Entry>,
    /// The claim that the last request has granted the lock to, and its new token.
    pub(super) granted: Option<(Entry, i64)>,
    /// The commands that the last request has called for the waiters in the queue.
    pub(super) work: usize,
}

impl Server {
    pub(super) fn new(settings: Settings, clients: usize) -> Self {
        Self {
            settings,
            lock: None,
            fence: None,
            queue: Scores::default(),
            alive: Scores::default(),
            subscribed: vec![None; clients],
            woken: None,
            granted: None,
            work: 0,
        }
    }

    /// Loses the data and the connections.
    pub(super) fn restart_empty(&mut self) {
        *self = Self::new(self.settings, self.subscribed.len());
    }

    /// Removes what has expired at `now`, in microseconds of the server's clock, and forgets the last request.
    pub(super) fn begin(&mut self, now: i64) {
        let now = now / 1_000;
        self.lock = self.lock.filter(|lock| now <= lock.until);
        self.fence = self.fence.filter(|fence| now <= fence.until);
        for scores in [&mut self.queue, &mut self.alive] {
            if now > scores.until {
                *scores = Scores::default();
            }
        }
        self.woken = None;
        self.granted = None;
        self.work = 0;
    }

    /// `acquire.lua`. Without a ticket the claim does not wait; zero is a new ticket.
    pub(super) fn acquire(&mut self, now: i64, entry: Entry, ticket: Option<i64>) -> Answer {
        self.begin(now);
        if let Some(lock) = self.lock.as_mut().filter(|lock| lock.value == entry.claim) {
            lock.until = lock.until.max(now / 1_000 + entry.ttl);
            self.remove(entry);
            let fence_until = self.fence_until(now, entry);
            let token = match &mut self.fence {
                Some(fence) => {
                    fence.until = fence_until;
                    fence.value
                }
                None => self.mint(now, entry),
            };
            return Answer::Granted { token };
        }
        if self.lock.is_none() && self.queue.entries.is_empty() {
            return self.take(now, entry);
        }
        let ticket = ticket.map(|ticket| self.join(now, entry, ticket));
        let mut is_unfinished = false;
        if self.lock.is_some() {
            if ticket.is_some() {
                self.remove_dead(now);
            }
        } else {
            let (first, unfinished) = self.hand_over(now, ticket.map(|_| entry), entry);
            is_unfinished = unfinished;
            if first == Some(entry) {
                self.remove(entry);
                return self.take(now, entry);
            }
            if ticket.is_none() && self.queue.entries.is_empty() && first.is_none() {
                return self.take(now, entry);
            }
        }
        let ahead = ticket.map_or(0, |ticket| {
            self.queue.entries.iter().filter(|(other, score)| (**score, **other) < (ticket, entry)).count()
        });
        let left = self.lock.map_or(0, |lock| lock.until - now / 1_000);
        let place = Place {
            remaining: (left > 0).then(|| Duration::from_millis(left.unsigned_abs())),
            ahead: u32::try_from(ahead).expect("there are few clients"),
            is_unfinished,
        };
        Answer::Waiting { place, ticket: ticket.unwrap_or(0) }
    }

    /// The renew script of `Token`. Returns whether the claim holds the lock.
    pub(super) fn renew(&mut self, now: i64, entry: Entry) -> bool {
        self.begin(now);
        let fence_until = self.fence_until(now, entry);
        let Some(lock) = self.lock.as_mut().filter(|lock| lock.value == entry.claim) else { return false };
        lock.until = lock.until.max(now / 1_000 + entry.ttl);
        if let Some(fence) = &mut self.fence {
            fence.until = fence_until;
        }
        true
    }

    /// `release.lua`.
    pub(super) fn release(&mut self, now: i64, entry: Entry) -> Freed {
        self.begin(now);
        let released = self.lock.is_some_and(|lock| lock.value == entry.claim);
        if released {
            self.lock = None;
            if self.queue.entries.is_empty() {
                return Freed { released, is_unfinished: false };
            }
        }
        self.remove(entry);
        let is_unfinished = self.lock.is_none() && self.hand_over(now, None, entry).1;
        Freed { released, is_unfinished }
    }

    /// `force_release.lua`. The scripts also name a claim, which does not exist.
    pub(super) fn force_release(&mut self, now: i64, nobody: Entry) -> Freed {
        self.begin(now);
        let released = self.lock.take().is_some();
        let is_unfinished = released && self.hand_over(now, None, nobody).1;
        Freed { released, is_unfinished }
    }

    fn take(&mut self, now: i64, entry: Entry) -> Answer {
        let token = self.mint(now, entry);
        self.lock = Some(Stored { value: entry.claim, until: now / 1_000 + entry.ttl });
        self.granted = Some((entry, token));
        Answer::Granted { token }
    }

    fn join(&mut self, now: i64, entry: Entry, ticket: i64) -> i64 {
        let until = now / 1_000 + 2 * self.settings.life;
        let queued = self.queue.entries.get(&entry).filter(|_| self.alive.entries.contains_key(&entry));
        let ticket = match (queued, ticket) {
            (Some(queued), _) => *queued,
            (None, 0) => now.max(self.queue.entries.values().max().map_or(0, |last| last + 1)),
            (None, ticket) => ticket,
        };
        self.queue.entries.insert(entry, ticket);
        self.alive.entries.insert(entry, now / 1_000 + self.settings.life);
        for scores in [&mut self.queue, &mut self.alive] {
            scores.until = scores.until.max(until);
        }
        ticket
    }

    /// `hand_over` in `queue.lua`. Returns the waiter that now has the lock, or `me`, and whether there are more waiters
    /// to look at.
    fn hand_over(&mut self, now: i64, me: Option<Entry>, sender: Entry) -> (Option<Entry>, bool) {
        self.remove_dead(now);
        for _ in 0..self.settings.limit {
            let first = self.queue.entries.iter().map(|(entry, ticket)| (*ticket, *entry)).min();
            let Some((_, first)) = first else { return (None, false) };
            if me == Some(first) {
                return (me, false);
            }
            let lives = self.alive.entries.get(&first).is_some_and(|until| *until > now / 1_000);
            self.remove(first);
            if lives && (!first.listens || self.subscribed[first.client].is_some()) {
                let ttl = first.ttl.min(self.settings.pickup_ttl);
                self.granted = Some((first, self.mint(now, sender)));
                self.lock = Some(Stored { value: first.claim, until: now / 1_000 + ttl });
                self.woken = first.listens.then_some(first);
                return (Some(first), false);
            }
        }
        (None, true)
    }

    fn remove_dead(&mut self, now: i64) {
        let dead = self.alive.entries.iter().filter(|(_, until)| **until <= now / 1_000);
        let mut dead: Vec<_> = dead.map(|(entry, until)| (*until, *entry)).collect();
        dead.sort_unstable();
        for (_, entry) in dead.into_iter().take(self.settings.limit) {
            self.remove(entry);
        }
    }

    fn mint(&mut self, now: i64, entry: Entry) -> i64 {
        let token = now.max(self.fence.map_or(0, |fence| fence.value + 1));
        self.fence = Some(Stored { value: token, until: self.fence_until(now, entry) });
        token
    }

    fn fence_until(&self, now: i64, entry: Entry) -> i64 {
        now / 1_000 + entry.ttl + self.settings.fence_outlives
    }

    fn remove(&mut self, entry: Entry) {
        self.work += 1;
        for scores in [&mut self.queue, &mut self.alive] {
            scores.entries.remove(&entry);
            // Redis deletes an empty set, and its ttl.
            if scores.entries.is_empty() {
                scores.until = 0;
            }
        }
    }
}

mod tests;
