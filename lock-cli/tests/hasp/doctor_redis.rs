//! `hasp doctor` on Redis and Valkey: checks that cannot run, the flags of a cluster, and the memory of fences.

use lock_testkit::support::block_until;
use lock_testkit::{RedisCluster, RedisServer};
use serde_json::Value;

use crate::program::run;

fn findings(store: &str) -> Vec<Value> {
    let outcome = run(store, "doctor --json");
    assert!(outcome.code <= 1, "{}", outcome.messages);
    serde_json::from_str::<Value>(&outcome.output).unwrap()["findings"].as_array().unwrap().clone()
}

fn finding(store: &str, check: &str) -> Value {
    findings(store).into_iter().find(|finding| finding["check"] == check).expect(check)
}

/// The names of the checks that could not run.
fn unchecked(store: &str) -> String {
    let findings = findings(store);
    let unchecked = findings.iter().filter(|finding| finding["checked"] == false);
    unchecked.map(|finding| finding["check"].as_str().unwrap()).collect::<Vec<_>>().join(" ")
}

fn set_user(server: &RedisServer, permissions: &str) {
    server
        .command::<()>(&["ACL", "SETUSER", "app", "reset", "on", ">secret", "~*", "&*", "+@all", permissions])
        .unwrap();
}

#[test]
fn a_check_whose_command_is_refused_is_reported_as_not_checked() {
    let server = RedisServer::builder().config("appendonly", "yes").start().unwrap();
    for (permissions, expected) in [
        ("+info", ""),
        ("-config", "persistence"),
        ("-info", "settings version topology eviction persistence saving replication fences"),
    ] {
        set_user(&server, permissions);
        assert_eq!(unchecked(&format!("redis://app:secret@{}", server.addr())), expected, "{permissions}");
    }
    set_user(&server, "-time");
    assert_eq!(finding(&format!("redis://app:secret@{}", server.addr()), "clock")["checked"], false);
}

#[test]
fn each_master_of_a_cluster_is_checked_or_reported_as_not_checked() {
    let cluster = RedisCluster::start().unwrap();
    cluster.set_automatic_failover(false).unwrap();
    for node in cluster.iter() {
        set_user(node, "-cluster|nodes");
        for (name, value) in
            [("maxmemory-policy", "volatile-lru"), ("maxmemory", "100mb"), ("cluster-replica-no-failover", "yes")]
        {
            node.command::<()>(&["CONFIG", "SET", name, value]).unwrap();
        }
    }
    block_until("every node has the flag", || {
        cluster[0].command::<String>(&["CLUSTER", "NODES"]).unwrap().lines().all(|node| node.contains("nofailover"))
    });
    cluster.set_automatic_failover(false).unwrap();
    let store = format!("redis-cluster://{}", cluster[0].addr());
    assert_eq!(finding(&store, "eviction")["level"], "danger");
    assert!(finding(&store, "topology")["found"].as_str().unwrap().contains("masters: 3"));
    let without_nodes = unchecked(&store.replace("//", "//app:secret@"));
    assert_eq!(without_nodes, "topology version eviction persistence saving replication clock fences");
}

#[test]
fn fences_are_reported_before_they_fill_the_memory() {
    let server = RedisServer::builder().config("maxmemory", "1gb").start().unwrap();
    // 20,000 names that were locked within so many milliseconds.
    let lock_within = |millis: &str| {
        let script = "for name = 1, 20000 do
            redis.call('SET', 'hasp-fence:{hasp:' .. name .. '}', 1, 'PX', 86400000 - math.floor(name * ARGV[1] / 20000))
        end";
        server.command::<()>(&["EVAL", script, "0", millis]).unwrap();
        finding(&server.url(), "fences")
    };
    let in_a_day = lock_within("80000000");
    assert!(in_a_day["level"] == "ok" && in_a_day["found"] == "up to 4 MB", "{in_a_day}");
    let in_two_minutes = lock_within("120000");
    assert!(in_two_minutes["level"] == "note" && in_two_minutes["found"] == "about 4 MB", "{in_two_minutes}");
    assert!(in_two_minutes["fix"].as_str().unwrap().contains("with_fence_outlives"));
}
