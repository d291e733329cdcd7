//! The scripts of `Fair`, for writers, readers and permits.

mod claim;
mod model;

use fastrand::Rng;

use crate::data::{Data, FENCE, LOCK, Value};
use crate::server::{Request, Server, play};
use claim::{ALIVE, Claim, HOLDS, QUEUE};
use model::{Model, SUBSCRIPTIONS};

const INSPECT: &str = include_str!("../../src/strategy/queue/inspect.lua");

const WRITER: Claim<'_> = Claim("1:push:1:a:30:label");
const NEXT_WRITER: Claim<'_> = Claim("1:push:2:a:50");
const READER: Claim<'_> = Claim("1:push:3:a:60~0:label");
const PERMIT: Claim<'_> = Claim("1:push:4:a:30~2");
const ONLY_PERMIT: Claim<'_> = Claim("1:push:5:a:30~1");
const OF_LATER_VERSION: Claim<'_> = Claim("2:push:f:a:30");

fn start() -> Server {
    let mut server = Server::start();
    SUBSCRIPTIONS.iter().for_each(|(command, channel)| server.subscribe(command, channel));
    server
}

fn wait(claim: Claim<'_>) -> Request {
    claim.acquire("PUBLISH", 30, Some(0))
}

/// One of the six claims of a run. Runs differ in their modes, because a writer in the queue keeps groups small.
fn random_entry(rng: &mut Rng, seed: u64) -> String {
    let sizes = [["", "", "", "~0"], ["", "~0", "~0", "~2"], ["~0", "~1", "~2", "~2"], ["", "~2", "~2", "~3"]];
    let (sizes, id) = (Rng::with_seed(seed).choice(sizes).unwrap(), rng.u64(..6));
    let mut rng = Rng::with_seed(6 * seed + id);
    let mut pick = |words: &[&'static str]| words[rng.usize(..words.len())];
    let (wake_up, client) = (pick(&["push", "push", "poll"]), pick(&["a", "a", "b", "c"]));
    format!("1:{wake_up}:{id}:{client}:{}{}{}", pick(&["10", "30", "40", "60"]), pick(&sizes), pick(&["", ":label"]))
}

#[test]
fn requests_in_any_order_do_what_the_model_does() {
    let mut server = start();
    let foreign = [Value::Text("other".into()), Value::hash(&[("other", "1")])];
    play(24, |data, rng, seed| {
        let entry = random_entry(rng, seed);
        let (claim, publish) = (Claim(&entry), ["PUBLISH", "PUBLISH", "PUBLISH", "SPUBLISH", ""][rng.usize(..5)]);
        let refused: Vec<_> = ["PUBLISH", "PUBSUB", "acl_check_cmd"].into_iter().filter(|_| rng.u8(..4) == 0).collect();
        let (model, is_full) = (Model { claim, publish, refused: &refused }, rng.u8(..4) == 0);
        match rng.u8(..48) {
            0..22 => {
                let ticket = [None, Some(0), Some(0), Some(0), Some(data.micros - 5_000)][rng.usize(..5)];
                let life = 10 * rng.i64(1..5);
                let request = claim.acquire(publish, life, ticket).refusing(&refused);
                server.compare(data, &request, |data| model.acquire(data, life, ticket));
            }
            22..26 => {
                let (ttl, is_last) = (10 * rng.i64(1..8), rng.bool());
                server.compare(data, &claim.renew(ttl, is_last).full(is_full), |data| model.renew(data, ttl, is_last));
            }
            26..35 => {
                let mut request = claim.release(publish).refusing(&refused).full(is_full);
                let sees_queue = claim.is_writer() || rng.u8(..8) > 0;
                request.keys.retain(|key| sees_queue || key == LOCK || key == HOLDS);
                server.compare(data, &request, |data| model.release(data, sees_queue));
            }
            35 => {
                let request = claim.force_release(publish).refusing(&refused);
                server.compare(data, &request, |data| model.force_release(data));
            }
            36 => {
                let keys = &[LOCK, FENCE, ALIVE, HOLDS][..rng.usize(3..=4)];
                server.compare(data, &Request::new(INSPECT, keys, &[]), |data| model::inspect(data, keys.len() == 4));
            }
            37 => _ = model::join(data, OF_LATER_VERSION.0, 10, 0),
            _ => data.disturb(rng, &foreign),
        }
    });
}

#[test]
fn requests_in_states_that_chance_seldom_reaches_do_what_the_model_does() {
    let mut server = start();
    let [polling, unreachable] = ["1:poll:6:a:50~0", "1:push:7:c:30~0"].map(Claim);
    let arrivals: [&[_]; 9] = [
        &[NEXT_WRITER, WRITER, READER],
        &[WRITER, READER],
        &[WRITER, unreachable, Claim("1:push:9:c:30"), NEXT_WRITER],
        &[READER, PERMIT, WRITER],
        &[READER, polling, WRITER],
        &[READER, PERMIT, Claim("1:poll:8:a:30")],
        &[READER, ONLY_PERMIT, OF_LATER_VERSION],
        &[READER, polling, PERMIT, unreachable],
        &[READER, NEXT_WRITER, ONLY_PERMIT, unreachable, polling, PERMIT, WRITER],
    ];
    let events: [fn(&mut Data); 10] = [
        |_| {},
        |data| data.pass(25),
        |data| data.pass(data.ttl(LOCK)),
        |data| data.delete(LOCK),
        |data| data.delete(HOLDS),
        |data| data.set(LOCK, &READER.value(), 20),
        |data| data.keys.get_mut(LOCK).unwrap().0 = Value::hash(&[("other", "1")]),
        |data| data.keys.retain(|key, _| key != ALIVE && key != FENCE),
        // Keys do not expire while a script runs, so it can find a group whose last hold has just ended.
        |data| {
            if let Some((Value::Scores(holds), _)) = data.keys.get_mut(HOLDS) {
                holds.values_mut().for_each(|end| *end -= 61);
            }
        },
        |data| {
            data.keys.values_mut().for_each(|(_, end)| *end += 61);
            data.pass(61);
        },
    ];
    for claims in arrivals {
        let arrived = claims.iter().fold(Data::new(), |data, &claim| server.run(&data, &wait(claim)).data);
        for (event, &claim) in events.iter().flat_map(|event| claims[..2].iter().map(move |claim| (event, claim))) {
            let (mut data, model) = (arrived.clone(), Model { claim, publish: "PUBLISH", refused: &[] });
            event(&mut data);
            for ticket in [None, Some(0)] {
                let request = claim.acquire("PUBLISH", 30, ticket);
                server.compare(&mut data.clone(), &request, |data| model.acquire(data, 30, ticket));
            }
            for (publish, refused) in [("PUBLISH", &["PUBSUB"][..]), ("PUBLISH", &["PUBLISH", "PUBSUB"]), ("", &[])] {
                let (request, model) = (claim.release(publish).refusing(refused), Model { claim, publish, refused });
                server.compare(&mut data.clone(), &request, |data| model.release(data, true));
            }
            let model = Model { publish: "", ..model };
            server.compare(&mut data, &claim.force_release(""), |data| model.force_release(data));
        }
    }
}

#[test]
fn a_request_with_a_token_changes_nothing_if_the_fence_has_another_one() {
    let mut server = start();
    for claim in [WRITER, READER] {
        let held = server.after(&[&wait(claim), &wait(NEXT_WRITER)]);
        let [mut evicted, mut free] = [held.clone(), held.clone()];
        evicted.delete(FENCE);
        free.delete(LOCK);
        let (renew, release) = (claim.renew(90, false), claim.release("PUBLISH"));
        for (at, request) in [(4, renew), (release.args.len(), release), (7, claim.force_release("PUBLISH"))] {
            let with_token = |token: i64| {
                let mut request = request.clone();
                request.args.insert(at, token.to_string());
                request
            };
            let stale = server.run(&held, &with_token(held.micros - 1));
            assert!(stale.answer.starts_with('0') && stale.data == held, "{stale:#?}");
            for (data, token) in [(&held, held.micros), (&evicted, 7), (&free, 7)] {
                let (with, without) = (server.run(data, &with_token(token)), server.run(data, &request));
                assert_eq!((with.answer, with.data), (without.answer, without.data));
            }
        }
    }
}

#[test]
fn a_forced_release_ends_the_holds_that_it_names_or_without_permissions_the_group() {
    let mut server = start();
    let group = server.after(&[&wait(READER), &wait(PERMIT)]);
    // The lock is handed over, and the set of a former group is left.
    let mut handed_over = group.clone();
    handed_over.set(LOCK, &READER.value(), 20);
    let marked = server.run(&group, &READER.force_release("PUBLISH")).data;
    let revived = server.run(&marked, &wait(READER)).data;
    for claim in [READER, PERMIT, ONLY_PERMIT, WRITER] {
        let (request, model) = (claim.force_release("PUBLISH"), Model { claim, publish: "PUBLISH", refused: &[] });
        for data in [&group, &handed_over, &marked, &revived] {
            server.compare(&mut data.clone(), &request.full(true), |data| model.force_release(data));
            server.compare(&mut data.clone(), &claim.renew(90, false), |data| model.renew(data, 90, false));
            server.compare(&mut data.clone(), &claim.release("PUBLISH"), |data| model.release(data, true));
        }
    }
    let mut without_key = READER.force_release("PUBLISH");
    without_key.keys.pop();
    for (request, removals) in [(without_key, 0), (READER.force_release("PUBLISH").refusing(&["ZREM"]), 1)] {
        let outcome = server.run(&group, &request);
        assert!(outcome.answer == "1 0" && !outcome.data.has(LOCK), "{outcome:#?}");
        assert_eq!(outcome.commands.iter().filter(|command| command.contains("ZREM")).count(), removals);
    }
}

#[test]
fn a_refused_command_is_an_error_and_leaves_no_new_lock() {
    let mut server = start();
    let held = server.after(&[&wait(NEXT_WRITER)]);
    for claim in [WRITER, READER] {
        server.assert_fails_without_a_lock(&wait(claim));
        let requests = [claim.renew(90, false), claim.release("PUBLISH"), claim.force_release("PUBLISH")];
        server.assert_fail_if_in_doubt(&wait(claim), &requests);
        for outcome in server.refuse_each_command(&held, &wait(claim)) {
            assert!(outcome.answer == "NOPERM" && outcome.data.keys[LOCK] == held.keys[LOCK], "{outcome:#?}");
        }
    }
}

#[test]
fn a_lock_stays_released_if_the_hand_over_fails() {
    let mut server = start();
    for (claim, broken) in [(WRITER, QUEUE), (WRITER, FENCE), (READER, QUEUE), (READER, FENCE)] {
        let mut data = server.after(&[&wait(claim), &wait(NEXT_WRITER)]);
        data.keys.get_mut(broken).unwrap().0 = Value::hash(&[("other", "1")]);
        for request in [claim.release("PUBLISH"), claim.force_release("PUBLISH")] {
            let outcome = server.run(&data, &request);
            assert!(outcome.answer == "1 0" && !outcome.data.has(LOCK), "{outcome:#?}");
        }
    }
}

/// PEXPIRE may delete a key at once if the server's clock passes the new end during the command.
#[test]
fn a_release_succeeds_if_the_other_holds_expire_while_it_runs() {
    let mut server = start();
    let mut data = server.after(&[&wait(READER), &wait(PERMIT), &wait(WRITER)]);
    data.pass(PERMIT.ttl());
    let mut release = READER.release("PUBLISH");
    release.script = release.script.replace("text(ends - now + 1)", "0").leak();
    let outcome = server.run(&data, &release);
    assert!(outcome.answer == "1 0" && !outcome.data.has(LOCK), "{outcome:#?}");
}

#[test]
fn a_full_server_keeps_its_holders_and_waiters_but_adds_none() {
    let mut server = start();
    for holder in [WRITER, READER] {
        let mut data = server.after(&[&wait(holder), &wait(NEXT_WRITER), &wait(PERMIT)]);
        data.pass(10);
        for claim in [holder, NEXT_WRITER, PERMIT] {
            let model = Model { claim, publish: "PUBLISH", refused: &[] };
            server.compare(&mut data, &wait(claim).full(true), |data| model.acquire(data, 30, Some(0)));
        }
        server.compare(&mut data, &wait(ONLY_PERMIT).full(true), |_| "OOM".into());
    }
}

/// Each refused command is an entry in the server's ACL log.
#[test]
fn an_optional_permission_is_tested_before_its_command_is_sent() {
    let mut server = start();
    for (requests, permission) in [(&[&wait(READER), &wait(WRITER)][..], "PUBSUB"), (&[&wait(READER)], "PUBLISH")] {
        let data = server.after(requests);
        let commands = server.run(&data, &READER.release("PUBLISH").refusing(&[permission])).commands;
        assert!(!commands.iter().any(|command| command.starts_with("refused")), "{commands:#?}");
    }
}

#[test]
fn a_lock_without_waiters_only_asks_whether_the_queue_exists() {
    let (mut server, mut data) = (start(), Data::new());
    let release = |claim: Claim<'_>| claim.release("PUBLISH");
    for request in [wait(WRITER), release(WRITER), wait(READER), wait(PERMIT), release(READER), release(PERMIT)] {
        let outcome = server.run(&data, &request);
        let for_queue = outcome.commands.iter().filter(|command| command.contains(QUEUE) || command.contains(ALIVE));
        assert!(for_queue.eq(["EXISTS queue"]), "{outcome:#?}");
        data = outcome.data;
    }
}
