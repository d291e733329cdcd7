//! `hasp` as the command of `hasp run`.

use lock_testkit::{RedisNodes, RedisServer};

use crate::program::{Running, hasp, run};

const OWN: &str = "an enclosing `hasp run` holds `job` already";

#[test]
fn waiting_for_the_lock_of_an_enclosing_run_is_reported() {
    let server = RedisServer::start().unwrap();
    for (strategy, limit) in [("token", "--wait 3s"), ("fair", "-n"), ("reentrant", "-n")] {
        let store = format!("{}?strategy={strategy}", server.url());
        // Another spelling of the store, and another lock in between.
        let same = store.replace("redis:", "valkey:");
        let nested = format!("run job -- hasp run {strategy} -- hasp run -q --store {same} job -- true");
        let waiting = Running::start(&mut hasp(&store, &nested));
        waiting.wait_for_message(OWN);
        drop(waiting);

        let ended = run(&store, &format!("run job -- hasp run {limit} job -- true"));
        assert!(ended.code == 75 && ended.messages.contains(OWN) && !ended.messages.contains("--wait"), "{ended:?}");
        assert_eq!(ended.messages.matches(OWN).count(), 1, "{ended:?}");
    }
}

#[test]
fn the_same_key_on_another_store_is_another_lock() {
    let server = RedisServer::start().unwrap();
    let (first, second) = (server.url(), format!("{}/1", server.url()));
    let nested = format!("run job -- hasp run -n --store {second} job -- true");
    assert_eq!(run(&first, &nested).messages, "");
    let _holder = Running::hold(&second, "job");
    assert!(run(&first, &nested).messages.contains("held by hasp hold"));
}

#[test]
fn a_lock_without_tokens_does_not_pass_on_the_token_of_another() {
    let nodes = RedisNodes::start(3).unwrap();
    let plain = format!("redlock:{}?strategy=plain", nodes.urls().join(","));
    let ended = run(&nodes[0].url(), &format!("run a -- hasp run --store {plain} b -- env"));
    assert!(ended.output.contains("HASP_KEY=b\n") && !ended.output.contains("HASP_FENCING_TOKEN"), "{ended:?}");
}
