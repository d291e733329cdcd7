//! Calls each script directly on a real server, and compares it with a plain model. Any request may follow any other,
//! as if it were late or repeated. `./x mutants` runs these tests for each mutant, so they must stay fast.

#![allow(clippy::unwrap_used, reason = "helpers of tests may panic")]

#[path = "../../../lock-redis/tests/scripts/data.rs"]
mod data;
#[path = "../../../lock-redis/tests/scripts/server.rs"]
mod server;

use data::{Data, FENCE, LOCK, Value, WakeUp};
use server::{Request, Server, play};

const ACQUIRE: &str = include_str!("../../src/acquire.lua");
const MINT: &str = include_str!("../../src/mint.lua");
const RENEW: &str = concat!(
    include_str!("../../../lock-redis/src/strategy/replica.lua"),
    include_str!("../../src/grant.lua"),
    include_str!("../../src/renew.lua")
);
const RESTORE: &str = include_str!("../../src/restore.lua");
const RELEASE: &str = concat!(
    include_str!("../../../lock-redis/src/strategy/replica.lua"),
    include_str!("../../src/grant.lua"),
    include_str!("../../src/release.lua")
);
const FORCE_RELEASE: &str =
    concat!(include_str!("../../../lock-redis/src/strategy/replica.lua"), include_str!("../../src/force_release.lua"));
const MARK: &str = include_str!("../../src/mark.lua");
const INSPECT: &str = include_str!("../../src/inspect.lua");

/// The last token, and the claim that has stored it.
fn fence(data: &Data) -> (i64, &str) {
    let parts = data.text(FENCE).and_then(|fence| fence.split_once(' '));
    parts.and_then(|(token, claim)| Some((token.parse().ok()?, claim))).unwrap_or_default()
}

/// The arguments of a request.
struct Model {
    claim: &'static str,
    label: &'static str,
    round: i64,
    token: i64,
    ttl: i64,
    fence_ttl: i64,
    is_fenced: bool,
}

impl Model {
    fn acquire(&self, data: &mut Data, waiters: u8) -> String {
        if data.has_wrong_type() {
            return "WRONGTYPE".into();
        }
        if let Some(holder) = data.text(LOCK).filter(|_| self.vote(data).is_none_or(|round| round > self.round)) {
            return format!("0 {} {waiters} {holder}", data.ttl(LOCK).max(0));
        }
        self.store_vote(data, self.round, self.ttl.max(data.ttl(LOCK)));
        if !self.is_fenced {
            return "1 nil".into();
        }
        let (last, seconds, micros) = (fence(data).0, data.micros / 1_000_000, data.micros % 1_000_000);
        format!("1 {last} {seconds} {micros} nil")
    }

    fn mint(&self, data: &mut Data) -> String {
        if self.vote(data).is_none_or(|round| round > self.round) {
            return if data.has_wrong_type() { "WRONGTYPE" } else { "0" }.into();
        }
        self.raise_fence(data);
        u8::from(fence(data) == (self.token, self.claim)).to_string()
    }

    fn renew(&self, data: &mut Data, is_last: bool) -> String {
        let Some(round) = self.vote(data) else { return "0".into() };
        if round < self.round {
            data.delete(LOCK);
        }
        if !self.is_of_grant(data) {
            return "0".into();
        }
        self.store_vote(data, round, if is_last { 0 } else { data.ttl(LOCK) });
        data.extend(LOCK, self.ttl);
        if self.is_fenced {
            data.expire(FENCE, self.fence_ttl);
        }
        round.to_string()
    }

    fn restore(&self, data: &mut Data) -> String {
        if !data.has(LOCK) {
            self.store_vote(data, self.round, self.ttl);
        }
        let Some(round) = self.vote(data) else { return if data.has_wrong_type() { "WRONGTYPE" } else { "0" }.into() };
        if self.is_fenced {
            self.raise_fence(data);
        }
        round.to_string()
    }

    fn release(&self, data: &mut Data, of_any_round: bool, wake_up: &WakeUp) -> String {
        let is_covered = self.vote(data).is_some_and(|round| of_any_round || round <= self.round);
        if is_covered { wake_up.release(data) } else { "0".into() }
    }

    fn release_grant(&self, data: &mut Data, wake_up: &WakeUp) -> String {
        let (counts, answer) = (self.is_of_grant(data), self.release(data, true, wake_up));
        if counts { answer } else { "0".into() }
    }

    fn is_of_grant(&self, data: &Data) -> bool {
        self.vote(data) >= Some(self.round) && !(self.is_fenced && fence(data).0 > self.token)
    }

    fn inspect(&self, data: &Data) -> String {
        let Some(holder) = data.text(LOCK) else { return if data.has(LOCK) { "WRONGTYPE" } else { "nil" }.into() };
        format!("{holder} {} {}", data.ttl(LOCK).max(0), data.text(FENCE).filter(|_| self.is_fenced).unwrap_or(""))
    }

    /// The round of the claim's vote.
    fn vote(&self, data: &Data) -> Option<i64> {
        data.text(LOCK)?.strip_prefix(self.claim)?.strip_prefix(':')?.strip_suffix(self.label)?.parse().ok()
    }

    fn store_vote(&self, data: &mut Data, round: i64, ttl: i64) {
        data.set(LOCK, &format!("{}:{round}{}", self.claim, self.label), ttl);
    }

    fn raise_fence(&self, data: &mut Data) {
        if fence(data).0 < self.token {
            data.set(FENCE, &format!("{} {}", self.token, self.claim), self.fence_ttl);
        }
    }
}

#[test]
fn requests_in_any_order_do_what_the_model_does() {
    let mut server = Server::start();
    server.subscribe("SUBSCRIBE", "released");
    let foreign = [Value::Text("other".into()), Value::hash(&[("other", "1")])];
    play(30, |data, rng, _| {
        // One claim begins with the other, and the rounds have another order as texts.
        let ((claim, label), round) = (if rng.bool() { ("a", ":host:1") } else { ("ab", "") }, rng.i64(9..12));
        let token = fence(data).0.max(1 << 52) + rng.i64(-1..=1);
        let (ttl, fence_ttl, is_fenced) = (10 * rng.i64(1..5), 10 * rng.i64(5..9), rng.u8(..3) > 0);
        let (model, wake_up) = (Model { claim, label, round, token, ttl, fence_ttl, is_fenced }, WakeUp::random(rng));
        let keys: &[_] = if is_fenced { &[LOCK, FENCE] } else { &[LOCK] };
        match rng.u8(..24) {
            0..4 => {
                let (refused, waiters): (&[_], _) = if rng.bool() { (&["PUBSUB"], 0) } else { (&[], 1) };
                let request = Request::new(ACQUIRE, keys, &[&claim, &round, &ttl, &label, &"released", &"NUMSUB"]);
                server.compare(data, &request.refusing(refused), |data| model.acquire(data, waiters));
            }
            4..7 => {
                let request = Request::new(MINT, &[LOCK, FENCE], &[&claim, &token, &fence_ttl, &round]);
                server.compare(data, &request, |data| model.mint(data));
            }
            7..9 => {
                let is_last = rng.bool();
                let request =
                    Request::new(RENEW, keys, &[&claim, &ttl, &fence_ttl, &round, &u8::from(is_last), &token]);
                server.compare(data, &request.full(rng.bool()), |data| model.renew(data, is_last));
            }
            9..11 => {
                let request = Request::new(RESTORE, keys, &[&claim, &round, &ttl, &label, &token, &fence_ttl]);
                server.compare(data, &request, |data| model.restore(data));
            }
            11..14 => {
                let lost = if rng.bool() { round.to_string() } else { String::new() };
                let mut request = Request::new(RELEASE, &[LOCK], &[&claim, &lost, &wake_up.channel, &wake_up.command]);
                if wake_up.channel.is_empty() && rng.bool() {
                    request.args.truncate(2);
                }
                let request = request.refusing(wake_up.refused).full(rng.bool());
                server.compare(data, &request, |data| model.release(data, lost.is_empty(), &wake_up));
            }
            14 => {
                let seen = data.text(LOCK).filter(|_| rng.u8(..4) > 0).unwrap_or("a").to_owned();
                let value = seen.replace('a', "%61");
                let request = Request::new(FORCE_RELEASE, &[LOCK], &[&wake_up.channel, &wake_up.command, &value]);
                server
                    .compare(data, &request.refusing(wake_up.refused), |data| wake_up.force_release(data, Some(&seen)));
            }
            15 => server.compare(data, &Request::new(INSPECT, keys, &[]), |data| model.inspect(data)),
            16..18 => {
                let WakeUp { channel, command, refused } = &wake_up;
                let request = Request::new(RELEASE, keys, &[&claim, &"", channel, command, &round, &token]);
                server.compare(data, &request.refusing(refused), |data| model.release_grant(data, &wake_up));
            }
            _ => data.disturb(rng, &foreign),
        }
    });
}

#[test]
fn a_refused_command_is_an_error_and_leaves_no_new_vote() {
    let mut server = Server::start();
    let acquire = Request::new(ACQUIRE, &[LOCK, FENCE], &[&"a", &1, &30, &"", &"released", &"NUMSUB"]);
    server.assert_fails_without_a_lock(&acquire);
    server.assert_fails_without_a_lock(&Request::new(RESTORE, &[LOCK, FENCE], &[&"a", &1, &30, &"", &7, &90]));
    let requests = [
        Request::new(RENEW, &[LOCK, FENCE], &[&"a", &40, &90, &1, &0]),
        Request::new(RELEASE, &[LOCK], &[&"a", &""]),
        Request::new(FORCE_RELEASE, &[LOCK], &[&"", &"PUBLISH", &"a:1"]),
    ];
    server.assert_fail_if_in_doubt(&acquire, &requests);
}

#[test]
fn a_vote_without_fencing_needs_no_permission_to_the_clock() {
    let acquire = Request::new(ACQUIRE, &[LOCK], &[&"a", &1, &30, &"", &"released", &"NUMSUB"]);
    assert_eq!(Server::start().run(&Data::new(), &acquire.refusing(&["TIME"])).answer, "1 nil");
}

#[test]
fn no_two_claims_store_the_same_token() {
    let mut data = Data::new();
    data.set(LOCK, "a:1", 30);
    data.set(FENCE, "7 b", 90);
    Server::start().compare(&mut data, &Request::new(MINT, &[LOCK, FENCE], &[&"a", &7, &90, &1]), |_| "0".into());
}

#[test]
fn only_the_node_that_has_marked_a_server_renews_its_mark() {
    let (mut server, mut data) = (Server::start(), Data::new());
    for (node, ttl) in [(1, 30), (2, 20), (1, 30)] {
        server.compare(&mut data, &Request::new(MARK, &["mark"], &[&node, &30]), |data| {
            data.set("mark", "1", ttl);
            "1".into()
        });
        data.pass(10);
    }
}
