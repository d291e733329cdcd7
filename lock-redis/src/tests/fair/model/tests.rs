//! Sends the same random requests to the scripts on a real server and to the model.
//!
//! The scripts read the time from a key, so the test sets it. The server's own clock still ends the keys. So after each
//! request, the test compares their ttls and sets them to the exact value of the model. All ttls differ from all steps
//! of the time by at least `TOLERANCE`.

use std::collections::BTreeMap;

use fastrand::Rng;
use lock_testkit::RedisServer;
use redis::{Commands, Connection, PubSub};

use super::*;
use crate::strategy::queue;

const KEYS: [&str; 4] = [LOCK, FENCE, QUEUE, ALIVE];
const LOCK: &str = "a";
const FENCE: &str = "fence";
const QUEUE: &str = "queue";
const ALIVE: &str = "alive";

/// How much later than the model the server may be, in milliseconds. It is longer than the whole test.
const TOLERANCE: i64 = 500_000;

const SETTINGS: Settings = Settings { life: 12_250_000, pickup_ttl: 4_500_000, fence_outlives: 40_000_000, limit: 1 };
const TTL: i64 = 30_500_000;
const CLIENTS: usize = 3;

/// What the server has stored: the lock, the fence, the queue, the ends of the waiters' lives, and the ttl of each.
type Stored = (Option<String>, Option<i64>, Vec<(String, i64)>, Vec<(String, i64)>, i64, i64, i64, i64);

#[test]
fn the_scripts_and_the_model_answer_and_store_the_same() {
    let server = RedisServer::start().unwrap();
    let client = redis::Client::open(server.url()).unwrap();
    let mut answers = BTreeMap::new();
    for seed in 0..lock_testkit::tier::quick_or_full(15, 50) {
        redis::cmd("FLUSHALL").exec(&mut client.get_connection().unwrap()).unwrap();
        let mut connections: Vec<_> = (0..CLIENTS).map(|_| client.get_connection().unwrap()).collect();
        let replay = Replay {
            rng: Rng::with_seed(seed),
            server: client.get_connection().unwrap(),
            model: Server::new(SETTINGS, CLIENTS),
            listeners: connections.iter_mut().map(Connection::as_pubsub).collect(),
            now: 1_000_000_000_000_000,
            tickets: BTreeMap::new(),
        };
        for (answer, count) in replay.run(seed) {
            *answers.entry(answer).or_insert(0) += count;
        }
    }
    // Otherwise the requests are too harmless to prove anything.
    assert!(answers.len() == 9 && answers.values().all(|count| *count > 5), "{answers:?}");
}

struct Replay<'a> {
    rng: Rng,
    server: Connection,
    model: Server,
    listeners: Vec<PubSub<'a>>,
    /// In microseconds.
    now: i64,
    /// The last ticket of each claim.
    tickets: BTreeMap<u32, i64>,
}

impl Replay<'_> {
    /// Returns how often there was each kind of answer.
    fn run(mut self, seed: u64) -> BTreeMap<&'static str, usize> {
        let mut answers = BTreeMap::new();
        for step in 0..80 {
            let (request, expected, found) = self.step();
            let about = format!("seed {seed}, step {step}: {request}");
            let is_place = expected.len() == 5;
            let kind = match &*expected {
                [0, .., 1] if is_place => "waiting, more to do",
                [0, ..] if is_place => "waiting",
                [1, 1] => "released, more to do",
                [1, 0] => "released",
                [0, 0] => "not released",
                [1] => "renewed",
                [0] => "not renewed",
                [_token] => "granted",
                _ => "none",
            };
            *answers.entry(kind).or_default() += 1;
            // The second number of a place is a ttl.
            let left = if is_place { expected[1] - found[1] } else { 0 };
            let is_same = (0..TOLERANCE).contains(&left)
                && expected.len() == found.len()
                && (0..expected.len()).all(|at| expected[at] == found[at] || is_place && at == 1);
            assert!(is_same, "{about}: the model answers {expected:?}, the server {found:?}");
            if let Some(Entry { client, claim, .. }) = self.model.woken.take() {
                let message = self.listeners[client].get_message().unwrap().get_payload::<String>().unwrap();
                assert_eq!(message, format!("{claim:032x} 0 0"), "{about}");
            }
            self.compare(&about);
        }
        answers
    }

    /// Sends one random request to both. Returns its description and both answers.
    fn step(&mut self) -> (String, Vec<i64>, Vec<i64>) {
        let client = self.rng.usize(..CLIENTS);
        let claim = self.rng.u32(..4) * 10 + u32::try_from(client).unwrap();
        let entry = Entry { listens: claim < 30, claim, client, ttl: TTL };
        let now = self.now;
        match self.rng.u8(..14) {
            0..=5 => {
                let known = self.tickets.get(&claim).copied().filter(|_| self.rng.bool());
                let ticket = (self.rng.u8(..5) > 0).then_some(known.unwrap_or(0));
                let text = ticket.map(|ticket| ticket.to_string()).unwrap_or_default();
                let more = [&*TTL.to_string(), &SETTINGS.life.to_string(), &text];
                let found = self.send(queue::SCRIPTS.acquire, entry, &more);
                let expected = match self.model.acquire(now, entry, ticket) {
                    Answer::Granted { token } => vec![token],
                    Answer::Waiting { place, ticket } => {
                        self.tickets.insert(claim, ticket);
                        let left = place.remaining.map_or(-2, |left| i64::try_from(left.as_millis()).unwrap());
                        vec![0, left, place.ahead.into(), ticket, place.is_unfinished.into()]
                    }
                };
                (format!("acquire {entry:?} {ticket:?}"), expected, found)
            }
            6..=7 => {
                let found = self.send(queue::SCRIPTS.release, entry, &[]);
                let Freed { released, is_unfinished } = self.model.release(now, entry);
                (format!("release {entry:?}"), vec![released.into(), is_unfinished.into()], found)
            }
            9 => {
                let nobody = Entry { claim: 99, ..entry };
                let seen = id(self.model.lock.map_or(nobody.claim, |lock| lock.value));
                let found = self.send(queue::SCRIPTS.force_release, nobody, &[&seen]);
                let Freed { released, is_unfinished } = self.model.force_release(now, nobody);
                ("force".to_owned(), vec![released.into(), is_unfinished.into()], found)
            }
            8 | 10 => {
                let fence_ttl = (TTL + SETTINGS.fence_outlives).to_string();
                let mut script = redis::cmd("EVAL");
                script.arg(queue::SCRIPTS.renew).arg(2).arg(LOCK).arg(FENCE);
                script.arg(id(claim)).arg(TTL).arg(fence_ttl).arg(0);
                let found: i64 = script.query(&mut self.server).unwrap();
                (format!("renew {entry:?}"), vec![self.model.renew(now, entry).into()], vec![found])
            }
            11 => {
                let channel = format!("granted:{client:016x}");
                let subscribed = &mut self.model.subscribed[client];
                if subscribed.take().is_some() {
                    self.listeners[client].unsubscribe(channel).unwrap();
                } else {
                    *subscribed = Some(0);
                    self.listeners[client].subscribe(channel).unwrap();
                }
                (format!("client {client} is subscribed: {subscribed:?}"), Vec::new(), Vec::new())
            }
            12 if self.rng.u8(..4) == 0 => {
                // The server has evicted a key.
                let key = KEYS[self.rng.usize(..4)];
                let () = self.server.del(key).unwrap();
                match key {
                    LOCK => self.model.lock = None,
                    FENCE => self.model.fence = None,
                    QUEUE => self.model.queue = Scores::default(),
                    _ => self.model.alive = Scores::default(),
                }
                (format!("without {key}"), Vec::new(), Vec::new())
            }
            _ => {
                // Sometimes the server's clock is set back.
                let is_back = self.rng.u8(..8) == 0;
                let seconds = self.rng.i64(if is_back { -20..0 } else { 0..15 }) * 1_000;
                self.now += seconds * 1_000_000 + self.rng.i64(0..3);
                for key in KEYS {
                    let left: i64 = self.server.pttl(key).unwrap();
                    // A ttl below zero deletes the key.
                    let () = self.server.pexpire(key, left - seconds * 1_000).unwrap();
                }
                self.model.begin(self.now);
                (format!("{seconds} s later"), Vec::new(), Vec::new())
            }
        }
    }

    fn send(&mut self, script: &str, entry: Entry, more: &[&str]) -> Vec<i64> {
        let texts = [("redis.call('TIME')", "redis.call('MGET', 'seconds', 'micros')"), ("LIMIT = 32", "LIMIT = 1")];
        let script = texts.iter().fold(script.to_owned(), |script, (from, to)| {
            assert_eq!(script.matches(from).count(), 1, "{from}");
            script.replace(from, to)
        });
        let time = [("seconds", self.now / 1_000_000), ("micros", self.now % 1_000_000)];
        let () = self.server.mset(&time).unwrap();
        let mut request = redis::cmd("EVAL");
        request.arg(script).arg(4).arg(&KEYS).arg(id(entry.claim)).arg(text(entry));
        request.arg(entry.ttl + SETTINGS.fence_outlives).arg("PUBLISH").arg("granted:").arg(SETTINGS.pickup_ttl);
        request.arg(more).query(&mut self.server).unwrap()
    }

    /// Compares what the server and the model have stored.
    fn compare(&mut self, about: &str) {
        let mut read = redis::pipe();
        read.get(LOCK).get(FENCE).zrange_withscores(QUEUE, 0, -1).zrange_withscores(ALIVE, 0, -1);
        let found: Stored = KEYS.iter().fold(&mut read, |read, key| read.pttl(key)).query(&mut self.server).unwrap();

        let now = self.now / 1_000;
        let set = |set: &Scores| {
            let mut entries: Vec<_> = set.entries.iter().map(|(entry, score)| (text(*entry), *score)).collect();
            entries.sort_by(|one, other| (one.1, &one.0).cmp(&(other.1, &other.0)));
            let left = if entries.is_empty() { -2 } else { set.until - now };
            (entries, left)
        };
        let Server { lock, fence, queue, alive, .. } = &self.model;
        let ((queue, queue_left), (alive, alive_left)) = (set(queue), set(alive));
        let (lock_left, fence_left) =
            (lock.map_or(-2, |lock| lock.until - now), fence.map_or(-2, |fence| fence.until - now));
        let (lock, fence) = (lock.map(|lock| id(lock.value)), fence.map(|fence| fence.value));
        assert_eq!((&found.0, found.1, &found.2, &found.3), (&lock, fence, &queue, &alive), "{about}");

        let mut exact = redis::pipe();
        let left = [(lock_left, found.4), (fence_left, found.5), (queue_left, found.6), (alive_left, found.7)];
        for (key, (expected, found)) in KEYS.into_iter().zip(left) {
            let says = format!("{about}: {key} ends in {found}, not in {expected} ms");
            assert!((0..TOLERANCE).contains(&(expected - found)), "{says}");
            if expected > 0 {
                exact.pexpire(key, expected).ignore();
            }
        }
        if !exact.is_empty() {
            exact.exec(&mut self.server).unwrap();
        }
    }
}

fn id(claim: u32) -> String {
    format!("{claim:032x}")
}

fn text(Entry { listens, claim, client, ttl }: Entry) -> String {
    let wake_up = if listens { "push" } else { "poll" };
    format!("1:{wake_up}:{claim:032x}:{client:016x}:{ttl}")
}
