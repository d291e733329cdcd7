//! One lock as plain data. Each request returns the rows that the server must answer. Times are microseconds.

use std::collections::BTreeMap;
use std::mem;

pub(super) const SECOND: i64 = 1_000_000;

/// A claim, by its name in the queue: `w` is a writer, `~0.r` a reader, and `~2.p` a permit of two.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Claim(pub(super) &'static str);

impl Claim {
    pub(super) fn id(self) -> &'static str {
        self.0.rsplit('.').next().unwrap()
    }

    pub(super) fn size(self) -> Option<usize> {
        self.0.strip_prefix('~')?.split_once('.')?.0.parse().ok()
    }

    /// Beside how many holders, including itself, it may be granted. A writer is stricter than any permit.
    fn tolerance(self) -> usize {
        self.size().map_or(0, |size| if size == 0 { usize::MAX } else { size })
    }

    fn is_permit(self) -> bool {
        self.size() > Some(0)
    }
}

#[derive(Default)]
pub(super) struct Lock {
    pub(super) now: i64,
    /// The last holder, until it releases the lock.
    pub(super) claim: Option<String>,
    pub(super) token: i64,
    ends: i64,
    /// The end of each hold of the latest group, whose token is `group_token`.
    holds: BTreeMap<&'static str, i64>,
    group_token: i64,
    waiters: BTreeMap<Claim, Waiter>,
    messages: Vec<String>,
    /// What each claim was told last.
    pub(super) tokens: BTreeMap<Claim, i64>,
    pub(super) tickets: BTreeMap<Claim, i64>,
}

struct Waiter {
    ticket: i64,
    until: i64,
}

/// The requests of writers. An attempt that waits has a `ticket`, which is 0 at first.
impl Lock {
    pub(super) fn acquire(&mut self, claim: Claim, ttl: i64, ticket: Option<i64>) -> String {
        if self.claim.as_deref() != Some(claim.0) {
            if self.is_held() {
                let entered = self.enter(claim, ticket);
                return format!("held {} {} {entered}", self.token, self.ends - self.now);
            }
            self.begin(claim.0.to_owned());
        }
        self.grant(claim, ttl, ticket);
        format!("granted {} - - f", self.token)
    }

    pub(super) fn renew(&mut self, claim: Claim, token: i64, ttl: i64, is_last: bool) -> Option<String> {
        (self.is_held() && self.claim.as_deref() == Some(claim.0) && self.token == token).then(|| {
            self.ends = (self.now + ttl).max(if is_last { 0 } else { self.ends });
            format!("{} renewed", claim.0)
        })
    }

    pub(super) fn release(&mut self, claim: &str, token: i64) -> Option<String> {
        self.claim.take_if(|holder| holder == claim && [0, self.token].contains(&token))?;
        Some(format!("{} {}", letter(self.ends > self.now), self.wake_first(2)))
    }

    pub(super) fn leave(&mut self, claim: Claim) -> String {
        let was_woken = self.waiters.remove(&claim).is_none();
        if was_woken && !self.is_held() { self.wake_first(1) } else { 0 }.to_string()
    }

    /// The message names up to `named` waiters. Returns the number of messages.
    fn wake_first(&mut self, named: usize) -> usize {
        let queue = self.queue();
        let Some(first) = queue.first() else { return 0 };
        self.waiters.remove(first);
        self.send(queue.into_iter().take(named));
        1
    }
}

/// The requests of readers and permits.
impl Lock {
    pub(super) fn acquire_hold(&mut self, claim: Claim, ttl: i64, ticket: Option<i64>) -> String {
        let (place, mut ahead) = (self.place(claim, ticket), self.queue());
        ahead.retain(|waiter| self.waiters[waiter].ticket < place);
        let must_yield = ahead.iter().any(|waiter| waiter.tolerance() < claim.tolerance());
        let has_group = self.is_held() && self.is_group();
        let holds = if has_group { self.live_holds() } else { Vec::new() };
        let (is_repeated, is_full) = (holds.contains(&claim.id()), holds.len() >= claim.tolerance());
        let has_writer = self.is_held() && !has_group;
        let fits = !has_writer && !must_yield && holds.len() + ahead.len() < claim.tolerance();
        // A permit that is not refused at the first look counts the holds, and tidies them.
        let counts = claim.is_permit() && has_group && !is_repeated && !must_yield && (ticket.is_some() || !is_full);
        if counts {
            self.holds.retain(|_, ends| *ends > self.now);
        }

        if is_repeated || fits {
            if !has_group {
                self.begin(format!("~{}", claim.id()));
                (self.holds, self.group_token) = (BTreeMap::new(), self.token);
            }
            let ends = self.holds.entry(claim.id()).or_default();
            *ends = (self.now + ttl).max(*ends);
            self.grant(claim, ttl, ticket);
            if !has_group || (claim.is_permit() && ticket > Some(0)) {
                self.wake_those_that_fit();
            }
            return format!("granted {} - - - {}", self.token, self.claim.as_ref().unwrap());
        }

        let entered = self.enter(claim, ticket);
        let has_room = !self.is_held() || (counts && !is_full);
        if has_room {
            self.wake_those_that_fit();
        }
        let next_tries = [
            self.is_held().then_some(self.ends),
            self.holds.values().copied().min().filter(|_| counts),
            (has_room || must_yield).then_some(self.now + SECOND),
        ];
        format!("held - {} {entered} -", next_tries.into_iter().flatten().min().unwrap() - self.now)
    }

    pub(super) fn renew_hold(&mut self, claim: Claim, token: i64, ttl: i64, is_last: bool) -> Option<String> {
        let has_group = self.is_group() && self.token == token;
        let ends = self.holds.get_mut(claim.id()).filter(|ends| has_group && **ends > self.now)?;
        *ends = (self.now + ttl).max(if is_last { 0 } else { *ends });
        self.settle();
        Some(format!("{} renewed", claim.id()))
    }

    pub(super) fn release_hold(&mut self, claim: Claim, forced_token: i64) -> Option<String> {
        let applies = if forced_token == 0 { self.holds.contains_key(claim.id()) } else { forced_token == self.token };
        if !self.is_group() || !applies {
            return None;
        }
        let ends = self.holds.remove(claim.id());
        if ends.is_none_or(|ends| ends <= self.now || ends == self.ends) {
            self.holds.retain(|_, ends| *ends > self.now);
        }
        self.settle();
        if !self.is_held() || self.waiters.keys().any(|waiter| waiter.is_permit()) {
            self.wake_those_that_fit();
        }
        ends.map(|ends| letter(ends > self.now).to_string())
    }

    pub(super) fn leave_hold(&mut self, claim: Claim) -> String {
        self.waiters.remove(&claim);
        self.wake_those_that_fit();
        String::new()
    }

    fn settle(&mut self) {
        match self.holds.values().max() {
            Some(latest) => self.ends = *latest,
            None => self.claim = None,
        }
    }

    fn wake_those_that_fit(&mut self) {
        if self.is_held() && !self.is_group() {
            return;
        }
        let (queue, soon) = (self.queue(), self.now + SECOND * 7 / 10);
        let holds = if self.is_held() { self.live_holds().len() } else { 0 };
        let (fitting, others): (Vec<_>, Vec<_>) = queue.iter().copied().enumerate().partition(|(place, claim)| {
            holds + place < claim.tolerance().max(1)
                && queue[..*place].iter().all(|ahead| ahead.tolerance() >= claim.tolerance())
        });
        for (_, claim) in fitting {
            let waiter = self.waiters.get_mut(&claim).unwrap();
            if claim.size().is_none() || waiter.until > soon {
                waiter.until = waiter.until.min(soon);
                self.send([claim].into_iter().chain(others.first().map(|(_, next)| *next)));
            }
        }
    }
}

/// What can be read.
impl Lock {
    /// The answers of `inspect.sql`, `list.sql` and `holds.sql`.
    pub(super) fn read(&self, key: &str, token: i64) -> Vec<String> {
        let (waiters, holds) = (self.queue().len(), self.live_holds());
        let mut rows = match self.claim.as_ref().filter(|_| self.is_held()) {
            Some(claim) => vec![format!("{claim} {} {} {waiters}", self.token, self.ends - self.now), key.to_owned()],
            None => vec![format!("- - - {waiters}")],
        };
        rows.extend(holds.iter().map(|id| format!("{key}\u{1}{id}")));
        rows.extend(holds.into_iter().filter(|_| token == self.group_token).map(str::to_owned));
        rows
    }

    /// The rows of both tables, and the messages since the last call.
    pub(super) fn take_state(&mut self, key: &str) -> Vec<String> {
        let claim = self.claim.as_deref().unwrap_or("released");
        let mut rows = Vec::from_iter((self.token > 0).then(|| format!("{key} {claim} {} {}", self.token, self.ends)));
        rows.extend(self.holds.iter().map(|(id, ends)| format!("{key}\u{1}{id} {id} {} {ends}", self.group_token)));
        rows.extend(
            self.waiters.iter().map(|(claim, it)| format!("waits {key} {} {} {}", claim.0, it.ticket, it.until)),
        );
        rows.extend(mem::take(&mut self.messages).iter().map(|claims| format!("wakes {claims} {key}")));
        rows
    }
}

/// The steps that all modes share.
impl Lock {
    fn is_held(&self) -> bool {
        self.claim.is_some() && self.ends > self.now
    }

    fn is_group(&self) -> bool {
        self.claim.as_ref().is_some_and(|claim| claim.starts_with('~'))
    }

    fn live_holds(&self) -> Vec<&'static str> {
        self.holds.iter().filter(|(_, ends)| **ends > self.now).map(|(id, _)| *id).collect()
    }

    fn queue(&self) -> Vec<Claim> {
        let mut queue = Vec::from_iter(self.waiters.keys().copied().filter(|it| self.waiters[it].until > self.now));
        queue.sort_by_key(|claim| self.waiters[claim].ticket);
        queue
    }

    fn begin(&mut self, claim: String) {
        (self.claim, self.token, self.ends) = (Some(claim), self.now.max(self.token + 1), 0);
    }

    fn grant(&mut self, claim: Claim, ttl: i64, ticket: Option<i64>) {
        self.ends = self.ends.max(self.now + ttl);
        self.tokens.insert(claim, self.token);
        if ticket.is_some() {
            self.waiters.remove(&claim);
        }
    }

    fn place(&self, claim: Claim, ticket: Option<i64>) -> i64 {
        let known = ticket.filter(|ticket| *ticket > 0).unwrap_or(self.now);
        self.waiters.get(&claim).map_or(known, |waiter| waiter.ticket)
    }

    /// Returns the ticket, and whether the claim has entered an empty queue.
    fn enter(&mut self, claim: Claim, ticket: Option<i64>) -> String {
        if ticket.is_none() {
            return "- -".to_owned();
        }
        let (ticket, was_empty) = (self.place(claim, ticket), self.queue().is_empty());
        let is_new = self.waiters.insert(claim, Waiter { ticket, until: self.now + 20 * SECOND }).is_none();
        self.tickets.insert(claim, ticket);
        format!("{ticket} {}", letter(is_new && was_empty))
    }

    fn send(&mut self, claims: impl Iterator<Item = Claim>) {
        self.messages.push(Vec::from_iter(claims.map(|claim| claim.0)).join(","));
    }
}

const fn letter(value: bool) -> char {
    if value { 't' } else { 'f' }
}
