//! What a server has stored, as plain data that a model can change.

use std::collections::BTreeMap;

use fastrand::Rng;

pub(crate) const LOCK: &str = "lock";
pub(crate) const FENCE: &str = "fence";

/// The end of a key without a ttl, as PEXPIRETIME reports it.
pub(crate) const NO_END: i64 = -1;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Value {
    Text(String),
    Hash(BTreeMap<String, String>),
    Scores(BTreeMap<String, i64>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Data {
    /// The clock that the scripts read.
    pub(crate) micros: i64,
    /// Each key, with its last millisecond.
    pub(crate) keys: BTreeMap<String, (Value, i64)>,
    /// The commands with which the last request has published.
    pub(crate) messages: Vec<String>,
}

impl Data {
    /// The clock is in the year 2223, so the server's own clock ends no key.
    pub(crate) fn new() -> Self {
        Self { micros: 8_000_000_000_000_007, keys: BTreeMap::new(), messages: Vec::new() }
    }

    /// The clock in milliseconds, which is the unit of all ttls.
    pub(crate) fn now(&self) -> i64 {
        self.micros / 1_000
    }

    pub(crate) fn pass(&mut self, millis: i64) {
        self.micros += millis * 1_000;
        let now = self.now();
        self.keys.retain(|_, (_, end)| *end == NO_END || *end >= now);
    }

    /// Does one of the things that happen between requests. `foreign` has values that other programs give to the lock.
    pub(crate) fn disturb(&mut self, rng: &mut Rng, foreign: &[Value]) {
        match rng.u8(..14) {
            0 => self.pass(-10),
            1 => self.pass(self.ttl(LOCK).max(0)),
            2 => self.pass(self.ttl(LOCK).max(0) + 1),
            3 | 4 => {
                let evicted = rng.choice(self.keys.keys()).cloned().unwrap_or_default();
                self.delete(&evicted);
            }
            5 => self.set(FENCE, "no number", 20),
            6 => {
                let end = if rng.bool() { NO_END } else { self.now() + 10 };
                self.keys.insert(LOCK.to_owned(), (rng.choice(foreign).unwrap().clone(), end));
            }
            _ if self.ttl(LOCK) == NO_END => self.delete(LOCK),
            _ => self.pass(10),
        }
    }

    pub(crate) fn has(&self, key: &str) -> bool {
        self.keys.contains_key(key)
    }

    pub(crate) fn text(&self, key: &str) -> Option<&str> {
        if let (Value::Text(text), _) = self.keys.get(key)? { Some(text) } else { None }
    }

    /// Whether GET fails for the lock.
    pub(crate) fn has_wrong_type(&self) -> bool {
        self.has(LOCK) && self.text(LOCK).is_none()
    }

    /// As PTTL.
    pub(crate) fn ttl(&self, key: &str) -> i64 {
        self.keys.get(key).map_or(-2, |&(_, end)| if end == NO_END { NO_END } else { end - self.now() })
    }

    pub(crate) fn set(&mut self, key: &str, text: &str, ttl: i64) {
        self.keys.insert(key.to_owned(), (Value::Text(text.to_owned()), self.now() + ttl));
    }

    pub(crate) fn expire(&mut self, key: &str, ttl: i64) {
        let now = self.now();
        if let Some((_, end)) = self.keys.get_mut(key) {
            *end = now + ttl;
        }
    }

    /// Restarts a ttl, unless that would shorten it.
    pub(crate) fn extend(&mut self, key: &str, ttl: i64) {
        self.expire(key, ttl.max(self.ttl(key)));
    }

    pub(crate) fn delete(&mut self, key: &str) {
        self.keys.remove(key);
    }
}

impl Value {
    pub(crate) fn hash(fields: &[(&str, &str)]) -> Self {
        Self::Hash(fields.iter().map(|&(field, value)| (field.to_owned(), value.to_owned())).collect())
    }
}

/// The channel on which the tests have one subscriber, by SUBSCRIBE.
pub(crate) const CHANNEL: &str = "released";

/// How a release wakes the waiters of a lock without a queue.
pub(crate) struct WakeUp {
    pub(crate) channel: &'static str,
    pub(crate) command: &'static str,
    pub(crate) refused: &'static [&'static str],
}

impl WakeUp {
    pub(crate) fn random(rng: &mut Rng) -> Self {
        Self {
            channel: if rng.u8(..4) == 0 { "" } else { CHANNEL },
            command: if rng.bool() { "PUBLISH" } else { "SPUBLISH" },
            refused: if rng.u8(..3) == 0 { &["PUBLISH", "SPUBLISH"] } else { &[] },
        }
    }

    /// Frees the lock, and returns the answer of the release.
    pub(crate) fn release(&self, data: &mut Data) -> String {
        let answer = self.free(data);
        if (&*answer, self.command, self.channel) == ("1", "PUBLISH", CHANNEL) { "3".into() } else { answer }
    }

    /// The same for a forced release, which does not count the receivers.
    pub(crate) fn free(&self, data: &mut Data) -> String {
        data.delete(LOCK);
        match (self.channel, self.refused) {
            ("", _) => {}
            (channel, []) => data.messages.push(format!("{} {channel} 0", self.command)),
            _ => return "2".into(),
        }
        "1".into()
    }

    /// The forced release of a lock whose value is a text. `seen` is the value that it may end.
    pub(crate) fn force_release(&self, data: &mut Data, seen: Option<&str>) -> String {
        match data.text(LOCK) {
            held @ Some(_) if held == seen => self.free(data),
            None if data.has(LOCK) => "WRONGTYPE".into(),
            _ => "0".into(),
        }
    }
}
