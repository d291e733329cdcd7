//! What each request of a writer, a reader or a permit does to the data.

use std::collections::BTreeMap;

use lock_core::Mode;
use lock_core::backend::Predecessors;

use super::claim::{ALIVE, Claim, HOLDS, LIMIT, PICKUP_TTL, QUEUE};
use crate::data::{Data, FENCE, LOCK, NO_END, Value};
use crate::token::{self, last_token, mint};

const GROUP: &str = "~shared";

/// Client `a` receives both kinds of message, `b` only plain ones, and `c` none.
pub(super) const SUBSCRIPTIONS: [(&str, &str); 4] =
    [("SUBSCRIBE", "granted:a"), ("SSUBSCRIBE", "granted:a"), ("SUBSCRIBE", "granted:b"), ("PSUBSCRIBE", "granted:*")];

/// Why a request has stopped serving the queue.
#[derive(PartialEq)]
enum Stop {
    Done,
    MoreWaiters,
    MessageRefused,
    /// The lock is free, and the sender is the first waiter.
    OwnTurn,
    /// The entry of a writer that waits for the group.
    Writer(String),
}

impl Stop {
    fn left_to_do(&self) -> u8 {
        match self {
            Self::MoreWaiters => 1,
            Self::MessageRefused => 2,
            _ => 0,
        }
    }
}

/// The sender of a request.
pub(super) struct Model<'a> {
    pub(super) claim: Claim<'a>,
    /// The command for messages, or nothing.
    pub(super) publish: &'a str,
    pub(super) refused: &'a [&'a str],
}

impl Model<'_> {
    pub(super) fn acquire(&self, data: &mut Data, life: i64, ticket: Option<i64>) -> String {
        let (claim, had_waiters) = (self.claim, data.has(QUEUE));
        if data.has_wrong_type() {
            return "WRONGTYPE".into();
        }
        if data.text(LOCK) == Some(&claim.value()) {
            leave(data, claim.0);
            return self.take(data, had_waiters);
        }
        if !data.has(LOCK) && !had_waiters {
            return self.take(data, had_waiters);
        }
        let may_share = !claim.is_writer() && has_group(data);
        if may_share && let Some(token) = self.enter(data) {
            return token;
        }

        let ticket = ticket.map(|ticket| join(data, claim.0, life, ticket));
        let (mut stop, mut remaining) = (Stop::Done, None);
        if may_share {
            stop = self.admit(data);
            if let Some(token) = self.enter(data) {
                return token;
            }
            settle(data);
            let first_end = live_holds(data).first().map_or(0, |end| end - data.now());
            remaining = Some(if matches!(stop, Stop::Writer(_)) { 1_000 } else { first_end });
            if !data.has(LOCK) {
                stop = Stop::MoreWaiters;
            }
        } else if !data.has(LOCK) {
            stop = self.hand_over(data, ticket.is_some());
            // A request that does not wait may find the entry of one that did.
            let is_own_turn = stop == Stop::OwnTurn || data.text(LOCK) == Some(&claim.value());
            if is_own_turn || !data.has(LOCK) && !data.has(QUEUE) {
                data.delete(LOCK);
                return self.take(data, had_waiters);
            }
        } else if ticket.is_some() {
            remove_dead(data);
        }
        let remaining = Some(remaining.unwrap_or_else(|| data.ttl(LOCK))).filter(|&ttl| ttl != 0).unwrap_or(1);
        let ahead = ticket.and_then(|_| sorted(data, QUEUE).iter().position(|(_, entry)| entry == claim.0));
        format!("0 {remaining} {} {} {}", ahead.unwrap_or(0), ticket.unwrap_or(0), u8::from(stop == Stop::MoreWaiters))
    }

    pub(super) fn renew(&self, data: &mut Data, ttl: i64, is_last: bool) -> String {
        let claim = self.claim;
        if claim.is_writer() {
            return token::renew(data, &claim.value(), ttl, Some(claim.fence_ttl()), is_last);
        }
        if !has_grant(data, claim) {
            return "0".into();
        }
        if is_last {
            remove(data, HOLDS, &claim.value());
        }
        prolong(data, claim, ttl);
        data.extend(FENCE, claim.fence_ttl());
        settle(data);
        "1".into()
    }

    pub(super) fn release(&self, data: &mut Data, sees_queue: bool) -> String {
        if self.claim.is_writer() { self.release_lock(data) } else { self.release_hold(data, sees_queue) }
    }

    fn release_lock(&self, data: &mut Data) -> String {
        let was_held = data.text(LOCK) == Some(&self.claim.value());
        if was_held {
            data.delete(LOCK);
            if !data.has(QUEUE) {
                return "1 0".into();
            }
        }
        let has_waited_for_group = data.text(LOCK) == Some(GROUP) && score(data, QUEUE, self.claim.0).is_some();
        leave(data, self.claim.0);
        let stop = if data.has(LOCK) { Stop::Done } else { self.hand_over(data, false) };
        format!("{} {}", u8::from(was_held), if has_waited_for_group { 3 } else { stop.left_to_do() })
    }

    fn release_hold(&self, data: &mut Data, sees_queue: bool) -> String {
        let value = self.claim.value();
        let was_latest = sorted(data, HOLDS).last().is_some_and(|(_, latest)| *latest == value);
        let was_alone = has_group(data) && was_latest && sorted(data, HOLDS).len() == 1;
        let was_held = was_alone || data.text(LOCK) == Some(&value) || has_grant(data, self.claim);
        if has_group(data) {
            remove(data, HOLDS, &value);
            settle(data);
        } else if was_held {
            data.delete(LOCK);
            data.delete(HOLDS);
        }
        let mut stop = Stop::Done;
        if sees_queue && data.has(QUEUE) {
            leave(data, self.claim.0);
            if has_group(data) {
                stop = self.admit(data);
                let ends_early = was_latest && data.ttl(LOCK) < 2 * PICKUP_TTL;
                if ends_early && let Stop::Writer(writer) = &stop {
                    self.wake(data, Claim(writer));
                }
                settle(data);
            } else if !data.has(LOCK) {
                stop = self.hand_over(data, false);
            }
        }
        if was_held && !data.has(LOCK) {
            self.send(data, "released", "0");
        }
        format!("{} {}", u8::from(was_held), stop.left_to_do())
    }

    pub(super) fn force_release(&self, data: &mut Data) -> String {
        let value = self.claim.value();
        if data.text(LOCK) == Some(GROUP) && !self.claim.is_writer() {
            let was_there = score(data, HOLDS, &value).is_some();
            remove(data, HOLDS, &value);
            if let Some((end, _)) = sorted(data, HOLDS).pop().filter(|(end, _)| *end > 0) {
                scores(data, HOLDS).extend(was_there.then(|| (format!("~forced:{value}"), -1)));
                data.set(LOCK, GROUP, end - data.now());
                return if was_there { "1 3" } else { "0 0" }.into();
            }
        } else if data.text(LOCK) != Some(&value) {
            return if data.has_wrong_type() { "WRONGTYPE" } else { "0 0" }.into();
        }
        data.delete(LOCK);
        format!("1 {}", self.hand_over(data, false).left_to_do())
    }

    /// Takes a lock that is free or handed over to the sender.
    fn take(&self, data: &mut Data, had_waiters: bool) -> String {
        let claim = self.claim;
        if claim.is_writer() {
            return token::acquire(data, &claim.value(), claim.ttl(), Some(claim.fence_ttl()));
        }
        let token = self.token(data);
        data.delete(HOLDS);
        prolong(data, claim, claim.ttl());
        data.expire(HOLDS, claim.ttl());
        data.set(LOCK, GROUP, claim.ttl());
        if had_waiters {
            self.admit(data);
            settle(data);
        }
        token
    }

    /// Confirms the sender's hold, or adds one if that overtakes nobody.
    fn enter(&self, data: &mut Data) -> Option<String> {
        let had_waiters = data.has(QUEUE);
        if has_hold(data, self.claim) {
            leave(data, self.claim.0);
        } else if had_waiters || !fits(data, self.claim) {
            return None;
        }
        prolong(data, self.claim, self.claim.ttl());
        if had_waiters {
            self.admit(data);
        }
        settle(data);
        Some(self.token(data))
    }

    /// The holds of a group share its token.
    fn token(&self, data: &mut Data) -> String {
        data.extend(FENCE, self.claim.fence_ttl());
        last_token(data).filter(|_| data.has(LOCK)).unwrap_or_else(|| mint(data, self.claim.fence_ttl())).to_string()
    }

    /// Reserves the free lock for the first waiter.
    fn hand_over(&self, data: &mut Data, is_waiting: bool) -> Stop {
        self.serve(data, is_waiting, |data, first| {
            if is_waiting && first == self.claim {
                leave(data, first.0);
                return Some(Stop::OwnTurn);
            }
            if first.channel().is_none() || !self.publish.is_empty() {
                mint(data, self.claim.fence_ttl());
            }
            if !self.wake(data, first) {
                return Some(Stop::MessageRefused);
            }
            data.set(LOCK, &first.value(), first.ttl().min(PICKUP_TTL));
            leave(data, first.0);
            Some(Stop::Done)
        })
    }

    /// Moves waiters into the group while they fit.
    fn admit(&self, data: &mut Data) -> Stop {
        self.serve(data, true, |data, first| {
            if first.is_writer() {
                Some(Stop::Writer(first.0.to_owned()))
            } else if !fits(data, first) {
                Some(Stop::Done)
            } else if first != self.claim && !self.wake(data, first) {
                Some(Stop::MessageRefused)
            } else {
                prolong(data, first, first.ttl().min(PICKUP_TTL));
                None
            }
        })
    }

    /// Removes waiters in their order until `offer` stops. It gets those that are alive and can be reached.
    fn serve(&self, data: &mut Data, is_waiting: bool, offer: impl Fn(&mut Data, Claim<'_>) -> Option<Stop>) -> Stop {
        remove_dead(data);
        let queue = sorted(data, QUEUE);
        for (_, entry) in queue.iter().take(LIMIT) {
            let (first, is_alive) = (Claim(entry), score(data, ALIVE, entry) > Some(data.now()));
            if is_alive && first.is_of_later_version() {
                return Stop::Done;
            }
            let is_there = is_waiting && first == self.claim || is_alive && self.may_reach(data, first);
            if is_there && let Some(stop) = offer(data, first) {
                return stop;
            }
            leave(data, entry);
        }
        if queue.len() < LIMIT { Stop::Done } else { Stop::MoreWaiters }
    }

    /// False only if the server shows that the waiter has no subscription.
    fn may_reach(&self, data: &mut Data, waiter: Claim<'_>) -> bool {
        let Some(channel) = waiter.channel().filter(|_| !self.publish.is_empty()) else { return true };
        let is_known = !self.refused.contains(&"PUBSUB")
            || self.send(data, &channel, "0 0 0") && self.send(data, &format!("{channel}-"), "0 0 0");
        if !is_known || SUBSCRIPTIONS.contains(&(&self.publish.replace("PUBLISH", "SUBSCRIBE"), &channel)) {
            return true;
        }
        self.send(data, &channel, "0");
        false
    }

    /// False if the waiter needs a message and gets none.
    fn wake(&self, data: &mut Data, waiter: Claim<'_>) -> bool {
        waiter.channel().is_none_or(|channel| self.send(data, &channel, &waiter.message()))
    }

    fn send(&self, data: &mut Data, channel: &str, message: &str) -> bool {
        let is_sent = !self.publish.is_empty() && !self.refused.contains(&self.publish);
        data.messages.extend(is_sent.then(|| format!("{} {channel} {message}", self.publish)));
        is_sent
    }
}

pub(super) fn inspect(data: &Data, counts_holds: bool) -> String {
    if data.has_wrong_type() {
        return "WRONGTYPE".into();
    }
    let [value, token] = [LOCK, FENCE].map(|key| data.text(key).unwrap_or("nil"));
    let waiters = sorted(data, ALIVE).iter().filter(|(end, _)| *end > data.now()).count();
    let holds = if counts_holds { format!(" {}", live_holds(data).len()) } else { String::new() };
    format!("{value} {} {token} {waiters}{holds}", data.ttl(LOCK))
}

/// Returns the ticket.
pub(super) fn join(data: &mut Data, entry: &str, life: i64, ticket: i64) -> i64 {
    let next = data.micros.max(sorted(data, QUEUE).last().map_or(0, |(last, _)| last + 1));
    let stored = score(data, ALIVE, entry).and_then(|_| score(data, QUEUE, entry));
    let ticket = stored.unwrap_or(if ticket == 0 { next } else { ticket });
    for (key, score) in [(QUEUE, ticket), (ALIVE, data.now() + life)] {
        scores(data, key).insert(entry.into(), score);
        data.extend(key, 2 * life);
    }
    ticket
}

fn leave(data: &mut Data, entry: &str) {
    remove(data, QUEUE, entry);
    remove(data, ALIVE, entry);
}

fn remove_dead(data: &mut Data) {
    let now = data.now();
    sorted(data, ALIVE).iter().take(LIMIT).filter(|(end, _)| *end <= now).for_each(|(_, entry)| leave(data, entry));
}

fn has_group(data: &Data) -> bool {
    data.text(LOCK) == Some(GROUP) && data.has(HOLDS)
}

fn has_hold(data: &Data, claim: Claim<'_>) -> bool {
    has_group(data) && score(data, HOLDS, &claim.value()) >= Some(data.now())
}

fn has_grant(data: &Data, claim: Claim<'_>) -> bool {
    has_hold(data, claim) && score(data, HOLDS, &format!("~forced:{}", claim.value())).is_none()
}

/// Their ends, in order.
fn live_holds(data: &Data) -> Vec<i64> {
    sorted(data, HOLDS).into_iter().map(|(end, _)| end).filter(|end| *end >= data.now()).collect()
}

/// The rule of the contract, for which all holds count alike.
fn fits(data: &Data, claim: Claim<'_>) -> bool {
    live_holds(data).iter().map(|_| Mode::Shared).collect::<Predecessors>().admit(claim.mode())
}

fn prolong(data: &mut Data, claim: Claim<'_>, ttl: i64) {
    let end = score(data, HOLDS, &claim.value()).unwrap_or(0).max(data.now() + ttl);
    scores(data, HOLDS).insert(claim.value(), end);
}

/// The lock ends with its latest hold.
fn settle(data: &mut Data) {
    let now = data.now();
    let Some(end) = live_holds(data).pop() else {
        data.delete(LOCK);
        data.delete(HOLDS);
        return;
    };
    data.set(LOCK, GROUP, end - now);
    data.expire(HOLDS, end - now + 1);
    for (_, hold) in sorted(data, HOLDS).iter().filter(|(end, _)| (0..now).contains(end)).take(LIMIT) {
        remove(data, HOLDS, hold);
    }
}

fn sorted(data: &Data, key: &str) -> Vec<(i64, String)> {
    let Some((Value::Scores(scores), _)) = data.keys.get(key) else { return Vec::new() };
    let mut sorted: Vec<_> = scores.iter().map(|(member, score)| (*score, member.clone())).collect();
    sorted.sort();
    sorted
}

fn score(data: &Data, key: &str, member: &str) -> Option<i64> {
    if let (Value::Scores(scores), _) = data.keys.get(key)? { scores.get(member).copied() } else { None }
}

/// Creates the set if it does not exist.
fn scores<'a>(data: &'a mut Data, key: &str) -> &'a mut BTreeMap<String, i64> {
    match data.keys.entry(key.into()).or_insert_with(|| (Value::Scores(BTreeMap::new()), NO_END)) {
        (Value::Scores(scores), _) => scores,
        other => panic!("{other:?} is no sorted set"),
    }
}

fn remove(data: &mut Data, key: &str, member: &str) {
    scores(data, key).remove(member);
    if scores(data, key).is_empty() {
        data.delete(key);
    }
}
