//! The shortcuts of `Token`. Their model is the script without them, for one lock after another.

use fastrand::Rng;
use lock_redis::lab::{ACQUIRE_SHORTCUT, RELEASE_SHORTCUT, Shortcut, TOKEN_SCRIPTS as SCRIPTS};

use crate::batch::with_shortcut;
use crate::data::{CHANNEL, Data, Value};
use crate::server::{Request, Server, play};

/// The key, the fence, the channel and the usual holder of each lock.
const LOCKS: [[&str; 4]; 3] = [["l0", "f0", CHANNEL, "a"], ["l1", "f1", "c1", "b"], ["l2", "f2", "c2", "c"]];

/// In place of the script, it shows which locks a shortcut has left to it.
const LEFT: &str = "return -7";

fn alone(shortcut: Shortcut, request: &Request) -> Request {
    let mut alone = request.clone();
    alone.script = shortcut.alone(request.script).leak();
    alone
}

/// Each lock is mostly as the usual request expects it.
fn random_data(rng: &mut Rng, is_held: bool) -> Data {
    let mut data = Data::new();
    data.pass(if rng.bool() { 0 } else { 123 });
    let (now, hash) = (data.micros, (Value::hash(&[("other", "1")]), data.now() + 10));
    for [lock, fence, _, holder] in LOCKS {
        match rng.u8(..16) {
            0 => drop(data.keys.insert(lock.into(), hash.clone())),
            1 => data.set(lock, "other", 20),
            kind if (kind > 3) == is_held => data.set(lock, holder, 20),
            _ => {}
        }
        match rng.usize(..16) {
            0 => drop(data.keys.insert(fence.into(), hash.clone())),
            1 => data.set(fence, "no number", 50),
            2 | 3 => {}
            // The last one is longer than the clock, and lower as a text.
            kind @ 4..9 => data.set(fence, &[now, now + 1, now - 2, 9, now * 2][kind - 4].to_string(), 50),
            _ => data.set(fence, &(now - 1).to_string(), 50),
        }
    }
    data
}

fn random_requests(rng: &mut Rng, data: &Data, is_release: bool) -> Vec<Request> {
    let (has_token, is_silent, is_mixed) = (rng.u8(..4) > 0, rng.u8(..8) == 0, rng.u8(..3) == 0);
    let requests = (0..rng.u8(2..5)).map(|_| {
        let [lock, fence, channel, holder] = LOCKS[rng.usize(..3)];
        let (value, difference) = (if rng.u8(..8) > 0 { holder } else { "d" }, i64::from(is_mixed && rng.bool()));
        let (channel, token) = (if is_silent { "" } else { channel }, data.micros - 1 - difference);
        match (is_release, has_token) {
            (false, _) => Request::new(SCRIPTS.acquire, &[lock, fence], &[&value, &(30 + difference), &90]),
            (true, true) => Request::new(SCRIPTS.release, &[lock, fence], &[&value, &channel, &"PUBLISH", &token]),
            (true, false) => Request::new(SCRIPTS.release, &[lock], &[&value, &channel, &"PUBLISH"]),
        }
    });
    requests.collect()
}

#[test]
fn alone_and_in_a_batch_they_answer_store_and_publish_as_the_scripts_do() {
    let mut server = Server::start();
    server.subscribe("SUBSCRIBE", CHANNEL);
    play(10, |_, rng, _| {
        let is_release = rng.bool();
        let shortcut = if is_release { RELEASE_SHORTCUT } else { ACQUIRE_SHORTCUT };
        let before = random_data(rng, is_release);
        let requests = random_requests(rng, &before, is_release);
        let refused = Vec::from_iter(["GET", "SET", "TIME", "DEL", "PUBLISH"].get(rng.usize(..15)).copied());
        let (mut data, mut answers, mut messages) = (before.clone(), Vec::new(), Vec::new());
        for request in requests.iter().map(|request| request.refusing(&refused)) {
            let model = server.run(&data, &request);
            answers.push(if model.answer.parse::<i64>().is_ok() { model.answer.clone() } else { "nil".into() });
            server.compare(&mut data, &alone(shortcut, &request), |data| {
                *data = model.data;
                model.answer
            });
            messages.append(&mut data.messages);
        }
        let mut batch = server.run(&before, &with_shortcut(shortcut, &requests).refusing(&refused));
        let found: Vec<_> = batch.answer.split(' ').cycle().take(requests.len()).collect();
        assert_eq!(found, answers, "{before:?} {batch:#?}");
        assert_eq!(batch.data.keys, data.keys, "{before:?} {batch:#?}");
        // The locks that are left to the script come last.
        batch.data.messages.sort();
        messages.sort();
        assert_eq!(batch.data.messages, messages);
    });
}

#[test]
fn usual_locks_need_no_script_and_a_batch_of_them_has_one_answer() {
    let mut server = Server::start();
    let mut run = |data: &Data, shortcut, requests: [Request; 3], answer: &str| {
        for request in &requests {
            assert_eq!(server.run(data, &alone(shortcut, request)).answer, answer);
        }
        let batch = server.run(data, &with_shortcut(shortcut, &requests));
        assert_eq!(batch.answer, answer);
        batch.data
    };
    let mut data = Data::new();
    data.set("f0", &(data.micros - 1).to_string(), 50);
    let acquisitions = LOCKS.map(|[lock, fence, _, value]| Request::new(LEFT, &[lock, fence], &[&value, &30, &90]));
    let mut data = run(&data, ACQUIRE_SHORTCUT, acquisitions, &data.micros.to_string());
    for last in [data.micros, 5] {
        data.set("f1", &last.to_string(), 50);
        let releases = LOCKS.map(|[lock, fence, channel, value]| {
            Request::new(LEFT, &[lock, fence], &[&value, &channel, &"PUBLISH", &data.text(fence).unwrap()])
        });
        run(&data, RELEASE_SHORTCUT, releases, "1");
    }
    let unfenced = LOCKS.map(|[lock, _, channel, value]| Request::new(LEFT, &[lock], &[&value, &channel, &"PUBLISH"]));
    run(&data, RELEASE_SHORTCUT, unfenced, "1");
}

#[test]
fn whichever_command_is_refused_a_lock_exists_only_with_the_token_of_its_answer() {
    let (mut server, mut data) = (Server::start(), Data::new());
    data.set("f0", &(data.micros - 1).to_string(), 50);
    let each = LOCKS.map(|[lock, fence, _, value]| Request::new(SCRIPTS.acquire, &[lock, fence], &[&value, &30, &90]));
    for (request, count) in [(alone(ACQUIRE_SHORTCUT, &each[0]), 1), (with_shortcut(ACQUIRE_SHORTCUT, &each), 3)] {
        for outcome in server.refuse_each_command(&data, &request) {
            for ([lock, fence, _, value], token) in LOCKS.into_iter().zip(outcome.answer.split(' ').cycle()).take(count)
            {
                assert_eq!(
                    (outcome.data.text(lock), outcome.data.text(fence)),
                    (Some(value), Some(token)),
                    "{outcome:#?}"
                );
                assert!(token.parse::<i64>().unwrap() >= data.micros);
            }
        }
        let refusal = if count == 1 { "OOM" } else { "nil nil nil" };
        server.compare(&mut data, &request.full(true), |_| refusal.into());
    }
}
