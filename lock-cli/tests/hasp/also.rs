//! `hasp run --also`.

use std::{fs, thread};

use lock_testkit::support::block_until;
use lock_testkit::tier::quick_or_full;
use lock_testkit::{RedisServer, TempFolder};

use crate::program::{Running, hasp, outcome, run, status};

#[test]
fn commands_that_name_their_keys_in_any_order_exclude_each_other_and_end() {
    let (server, directory) = (RedisServer::start().unwrap(), TempFolder::new("also").unwrap());
    let count = directory.path().join("count");
    fs::write(&count, "0").unwrap();
    let rounds = quick_or_full(4, 10);
    thread::scope(|scope| {
        // Each pair of them has a key in common.
        for keys in ["a --also b", "b --also a", "c --also b", "c --also a --also c"] {
            let mut command = hasp(&server.url(), &format!("run --wait 1m {keys} -c"));
            command.arg("n=$(cat count); sleep 0.01; echo $((n + 1)) > count").current_dir(directory.path());
            scope.spawn(move || (0..rounds).for_each(|_| assert_eq!(outcome(&mut command).code, 0)));
        }
    });
    assert_eq!(fs::read_to_string(count).unwrap(), format!("{}\n", 4 * rounds));
}

#[test]
fn the_command_gets_the_tokens_in_the_order_of_the_arguments() {
    let server = RedisServer::start().unwrap();
    let mut command = hasp(&server.url(), "run m --also z --also a --also m -c");
    let mut running = Running::start(command.arg("echo $HASP_KEY $HASP_FENCING_TOKEN $HASP_FENCING_TOKENS; sleep 60"));
    let line = running.line();
    let [m, z, a] = ["m", "z", "a"].map(|key| status(&server.url(), key)["fencing_token"].to_string().replace('"', ""));
    assert_eq!(line, format!("m {m} {m} {z} {a} {m}"));
}

#[test]
fn a_busy_key_is_named_and_the_others_are_released() {
    let server = RedisServer::start().unwrap();
    let store = server.url();
    let (holder, input) = Running::hold(&store, "b");
    for limit in ["-n", "--wait 3s"] {
        let ended = run(&store, &format!("run {limit} a --also b --also c -- echo ran"));
        assert_eq!((ended.code, &*ended.output), (75, ""), "{ended:?}");
        assert!(ended.messages.contains("`b`") && ended.messages.contains("held by hasp hold"), "{ended:?}");
        assert_eq!(run(&store, "status --exit-code a").code, 1);
    }
    let waiting = Running::start(&mut hasp(&store, "run a --also b --also c -- echo ran"));
    waiting.wait_for_message("waiting for `b`, held by hasp hold");
    drop(input);
    assert_eq!((holder.end().code, waiting.end().output), (0, "ran\n".to_owned()));
}

#[test]
fn the_loss_of_any_key_stops_the_command_before_the_others_are_released() {
    let server = RedisServer::start().unwrap();
    let store = server.url();
    let script = "trap 'hasp status --exit-code a >&2; echo $?; exit' TERM; echo started; sleep 60 & wait";
    let mut running = Running::start(hasp(&store, "run --ttl 9s a --also b -c").arg(script));
    assert_eq!(running.line(), "started");
    assert_eq!(run(&store, "unlock --force --yes b").code, 0);
    running.wait_for_message("because the lock `b` is lost");
    let ended = running.end();
    // On a busy machine, the trap may be killed before it has asked.
    assert!(ended.code == 76 && ended.output != "1\n", "{ended:?}");
    assert_eq!(run(&store, "status --exit-code a").code, 1);
}

#[test]
fn the_earliest_deadline_stops_the_command() {
    let server = RedisServer::start().unwrap();
    let store = server.url();
    let (_holder, input) = Running::hold(&store, "b");
    let running = Running::start(&mut hasp(&store, "run --max-hold 9s b --also a -- sleep 60"));
    running.wait_for_message("waiting for `b`");
    drop(input);
    let ended = running.end();
    assert!(ended.code == 76 && ended.messages.contains("`a` ends soon: --max-hold 9s is almost over"), "{ended:?}");
}

#[test]
fn min_hold_and_an_enclosing_run_cover_all_keys() {
    let server = RedisServer::start().unwrap();
    let store = server.url();
    let ended = run(&store, "run --min-hold 10m a --also b -- hasp run -n c --also b -- true");
    assert!(ended.code == 75 && ended.messages.contains("an enclosing `hasp run` holds `b`"), "{ended:?}");
    assert!(["a", "b"].iter().all(|key| status(&store, key)["held"] == true));
}

#[test]
fn a_thousand_long_keys_work_and_one_more_is_refused() {
    let server = RedisServer::start().unwrap();
    let keys: String = (1..1_000).map(|number| format!(" --also {number:0200}")).collect();
    let ended = outcome(hasp(&server.url(), &format!("run a {keys} -c")).arg("echo $HASP_FENCING_TOKENS | wc -w"));
    assert_eq!((ended.code, &*ended.output), (0, "1000\n"), "{}", ended.messages);
    block_until("the locks are free", || run(&server.url(), "status --all --exit-code").code == 1);
    let ended = run(&server.url(), &format!("run a --also b {keys} -- echo ran"));
    assert!(ended.code == 64 && ended.output.is_empty() && ended.messages.contains("at most 1000 keys"), "{ended:?}");
}
