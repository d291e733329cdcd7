//! The scripts of `Reentrant`.

use std::collections::BTreeMap;

use lock_redis::lab::REENTRANT_SCRIPTS as SCRIPTS;

use crate::batch;
use crate::data::{CHANNEL, Data, FENCE, LOCK, NO_END, Value, WakeUp};
use crate::hashes::{DATA, LOCKS};
use crate::server::{Request, Server, play};
use crate::token::{busy, last_token, mint, random_token};

/// The fields of an owner and of one of its claims.
type Hold = (&'static str, &'static str);

const HOLDS: [Hold; 4] =
    [("a-a-a-a-a:1", "claim:1"), ("a-a-a-a-a:1", "claim:2"), ("a-a-a-a-a:1", "claim:3"), ("b-b-b-b-b:1", "claim:4")];

fn fields(data: &Data) -> BTreeMap<String, String> {
    if let Some((Value::Hash(fields), _)) = data.keys.get(LOCK) { fields.clone() } else { BTreeMap::new() }
}

fn claims(data: &Data) -> Vec<String> {
    fields(data).into_keys().filter(|field| field.starts_with("claim:")).collect()
}

/// The count of the owner is always the number of its claims.
fn store(data: &mut Data, owner: &str, claims: impl Iterator<Item = String>, ttl: i64) {
    let mut fields: BTreeMap<_, _> = claims.map(|claim| (claim, "label".to_owned())).collect();
    fields.insert(owner.into(), fields.len().to_string());
    data.keys.insert(LOCK.into(), (Value::Hash(fields), data.now() + ttl));
}

fn acquire(data: &mut Data, (owner, claim): Hold, ttl: i64) -> String {
    if data.text(LOCK).is_some() {
        return "WRONGTYPE".into();
    }
    if data.has(LOCK) && !fields(data).contains_key(owner) {
        return busy(data);
    }
    let own_token = last_token(data).filter(|_| data.has(LOCK));
    store(data, owner, claims(data).into_iter().chain([claim.into()]), ttl.max(data.ttl(LOCK)));
    data.extend(FENCE, 3 * ttl);
    own_token.unwrap_or_else(|| mint(data, 3 * ttl)).to_string()
}

fn renew(data: &mut Data, (_, claim): Hold, ttl: i64, is_last: bool) -> String {
    if !fields(data).contains_key(claim) {
        return "0".into();
    }
    data.extend(FENCE, 3 * ttl);
    data.expire(LOCK, if is_last && claims(data) == [claim] { ttl } else { ttl.max(data.ttl(LOCK)) });
    "1".into()
}

fn release(data: &mut Data, (owner, claim): Hold, wake_up: &WakeUp) -> String {
    if !fields(data).contains_key(claim) {
        return "0".into();
    }
    if claims(data) == [claim] {
        return wake_up.release(data);
    }
    store(data, owner, claims(data).into_iter().filter(|other| other != claim), data.ttl(LOCK));
    "1".into()
}

fn force_release(data: &mut Data, (owner, _): Hold, wake_up: &WakeUp) -> String {
    if data.text(LOCK).is_some() || fields(data).contains_key("other") {
        return "WRONGTYPE".into();
    }
    if fields(data).contains_key(owner) { wake_up.free(data) } else { "0".into() }
}

fn acquisition((owner, claim): Hold, ttl: i64) -> Request {
    Request::new(SCRIPTS.acquire, &[LOCK, FENCE], &[&owner, &claim, &"label", &ttl, &(3 * ttl)])
}

#[test]
fn requests_in_any_order_do_what_the_model_does() {
    let mut server = Server::start();
    server.subscribe("SUBSCRIBE", CHANNEL);
    let redisson = ("c-c-c-c-c:7", "2");
    let foreign = [Value::Text("other".into()), Value::hash(&[redisson]), Value::hash(&[redisson, ("other", "1")])];
    play(24, |data, rng, _| {
        let (hold @ (owner, claim), ttl) = (rng.choice(HOLDS).unwrap(), 10 * rng.i64(1..5));
        let wake_up @ WakeUp { channel, command, refused } = &WakeUp::random(rng);
        let (token, is_stale) = random_token(data, rng);
        // An interrupted grant is like one of a stranger.
        let named = if is_stale { ("", "") } else { hold };
        match rng.u8(..17) {
            0..5 => server.compare(data, &acquisition(hold, ttl), |data| acquire(data, hold, ttl)),
            5..8 => {
                let last = rng.u8(..2);
                let request =
                    Request::new(SCRIPTS.renew, &[LOCK, FENCE], &[&owner, &claim, &ttl, &(3 * ttl), &last, &token]);
                server.compare(data, &request.full(rng.bool()), |data| renew(data, named, ttl, last == 1));
            }
            8..11 => {
                let request =
                    Request::new(SCRIPTS.release, &[LOCK, FENCE], &[&owner, &claim, channel, command, &token]);
                server.compare(data, &request.refusing(refused).full(rng.bool()), |data| release(data, named, wake_up));
            }
            11 => {
                let request = Request::new(SCRIPTS.force_release, &[LOCK, FENCE], &[channel, command, &owner, &token]);
                server.compare(data, &request.refusing(refused), |data| force_release(data, named, wake_up));
            }
            _ => data.disturb(rng, &foreign),
        }
    });
}

#[test]
fn a_refused_command_is_an_error_and_changes_no_hold() {
    let mut server = Server::start();
    let ((owner, claim), first) = (HOLDS[0], acquisition(HOLDS[0], 30));
    server.assert_fails_without_a_lock(&first);

    let release = Request::new(SCRIPTS.release, &[LOCK], &[&owner, &claim, &"", &"PUBLISH"]);
    let held_twice = server.after(&[&first, &acquisition(HOLDS[1], 30)]);
    for request in [&release, &acquisition(HOLDS[2], 30)] {
        for outcome in server.refuse_each_command(&held_twice, request) {
            assert!(outcome.answer == "NOPERM" && outcome.data == held_twice, "{outcome:#?}");
        }
    }

    let renew = Request::new(SCRIPTS.renew, &[LOCK, FENCE], &[&owner, &claim, &40, &90, &0]);
    let force_release = Request::new(SCRIPTS.force_release, &[LOCK], &[&"", &"PUBLISH", &owner]);
    server.assert_fail_if_in_doubt(&first, &[renew, release, force_release]);
}

#[test]
fn a_forced_release_refuses_a_hash_that_is_no_lock() {
    let (mut server, mut data, (owner, claim)) = (Server::start(), Data::new(), HOLDS[0]);
    let request = Request::new(SCRIPTS.force_release, &[LOCK], &[&"", &"PUBLISH", &owner]);
    let two_owners = [(owner, "1"), (HOLDS[3].0, "1")];
    for fields in
        [&[(owner, "1"), ("other", "1")][..], &two_owners, &[("other", "1")], &[(owner, "x")], &[(claim, "1")]]
    {
        data.keys.insert(LOCK.into(), (Value::hash(fields), data.now()));
        server.compare(&mut data, &request, |_| "WRONGTYPE".into());
    }
}

#[test]
fn an_acquisition_refuses_a_hash_that_is_recognisably_no_lock() {
    let (mut server, mut data, request) = (Server::start(), Data::new(), acquisition(HOLDS[0], 30));
    for (samples, is_data) in [(LOCKS, false), (DATA, true)] {
        for sample in samples {
            let end = if sample.has_ttl { data.now() + 10 } else { NO_END };
            data.keys.insert(LOCK.into(), (Value::Hash(sample.fields()), end));
            server.compare(&mut data, &request, |data| if is_data { "UNKNOWNHASH".into() } else { busy(data) });
        }
    }
    server.compare(&mut data, &request.refusing(&["acl_check_cmd"]), |_| "UNKNOWNHASH".into());
    server.compare(&mut data, &request.refusing(&["acl_check_cmd", "HSCAN"]), |data| busy(data));
    let without_permission = server.run(&data, &request.refusing(&["HSCAN"]));
    assert_eq!((without_permission.answer, without_permission.commands.len()), (busy(&data), 2));
}

#[test]
fn the_last_release_costs_two_commands_and_needs_no_permission_for_hdel() {
    let (mut server, (owner, claim)) = (Server::start(), HOLDS[0]);
    let held = server.after(&[&acquisition(HOLDS[0], 30)]);
    let release = Request::new(SCRIPTS.release, &[LOCK], &[&owner, &claim, &"", &"PUBLISH"]);
    assert_eq!(server.run(&held, &release).commands.len(), 2);
    assert!(!server.run(&held, &release.refusing(&["HDEL"])).data.has(LOCK));
}

#[test]
fn a_free_lock_costs_six_commands_and_a_batch_reads_the_clock_once() {
    assert_eq!(batch::commands_for_two_locks(&acquisition(HOLDS[0], 30)), 2 * 6 + 1);
}
