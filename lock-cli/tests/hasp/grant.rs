//! `hasp hold --detach`, `hasp check` and `hasp release`.

use std::fs::File;

use lock_testkit::RedisNodes;

use crate::program::{Running, hasp, outcome, run, status};
use crate::servers::{ZOOKEEPER, local_store, quick_etcd, start_postgres};

#[track_caller]
fn exits(store: &str, arguments: &str, code: i32) -> String {
    let ended = run(store, arguments);
    assert_eq!(ended.code, code, "{store}: {arguments}: {}", ended.messages);
    ended.output + &ended.messages
}

#[test]
fn a_token_names_one_detached_grant_on_every_store() {
    let (nodes, postgres) = (RedisNodes::start(3).unwrap(), start_postgres());
    let (etcd, (_directory, local)) = (quick_etcd().start().unwrap(), local_store());
    let redis = ["token", "fair", "reentrant"].map(|name| format!("{}?strategy={name}", nodes[0].url()));
    let redlock = format!("redlock:{}?prefix=redlock:", nodes.urls().join(","));
    assert!(exits(&format!("{redlock}&strategy=plain"), "hold --detach 1h k", 64).contains("no fencing token"));
    for store in [local, postgres.url(), format!("etcd://{}", etcd.member(0).addr()), redlock].iter().chain(&redis) {
        // A token that cannot be printed leaves no lock behind.
        assert_eq!(outcome(hasp(store, "hold --detach 1h k").stdout(File::create("/dev/full").unwrap())).code, 74);
        let [old, new] = ["unlock k --force --yes", "status k --exit-code"].map(|then| {
            let token = exits(store, "hold --quiet --wait 1m --detach 1h k", 0);
            exits(store, then, 0);
            token
        });
        exits(store, &format!("check k --token {old}"), 76);
        exits(store, &format!("release k --token {old}"), 76);
        exits(store, &format!("check k --token {new} --for 30m"), 0);
        exits(store, &format!("check k --token {new} --for 2h"), 76);
        exits(store, &format!("release k --token {new}"), 0);
        exits(store, &format!("check k --token {new}"), 76);
    }
}

#[test]
fn the_grant_of_a_process_can_be_ended_and_what_the_store_cannot_tell_is_refused() {
    let store = format!("zookeeper://{}?prefix=/grant", ZOOKEEPER.hosts());
    let (holder, input) = Running::hold(&store, "k");
    let token = &status(&store, "k")["fencing_token"];
    assert!(exits(&store, "hold --detach 1h k", 64).contains("ends with its process"));
    assert!(exits(&store, "check k --token -", 64).contains("no fencing token"));
    assert!(exits(&store, &format!("check k --token {token} --for 1s"), 64).contains("leave out --for"));
    exits(&store, &format!("check k --token {token}"), 0);
    exits(&store, &format!("release k --token {token}"), 0);
    drop(input);
    assert_eq!(holder.end().code, 76);

    let _reader = Running::hold(&store, "k --shared");
    let shared = &status(&store, "k")["fencing_token"];
    for command in ["release", "check"] {
        exits(&store, &format!("{command} k --token {token}"), 76);
        assert!(exits(&store, &format!("{command} k --token {shared}"), 64).contains("a group holds"));
    }
}
