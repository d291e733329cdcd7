//! A Redis that has lost its data, or is about to evict it.

use std::process::Stdio;
use std::time::{Duration, Instant};

use lock_testkit::support::block_until;
use lock_testkit::{RedisCluster, RedisNodes, RedisServer};

use crate::program::{Running, hasp, outcome, run, with_exact_url};

#[test]
fn after_a_flush_the_command_is_stopped_and_a_new_process_waits() {
    let server = RedisServer::start().unwrap();
    let store = server.url();
    // The first renewal would be too late for this test.
    let mut command = with_exact_url(&store, "run k --ttl 1h -- sh -c");
    let mut holder = Running::start(command.arg("trap '' TERM; echo started; exec sleep 600"));
    assert_eq!(holder.line(), "started");
    let flushed_at = Instant::now();
    server.command::<()>(&["FLUSHALL"]).unwrap();
    block_until("hasp ends", || !holder.is_running());
    assert_eq!(holder.end().code, 76);
    let next = outcome(&mut with_exact_url(&store, "run k -n -- true"));
    assert_eq!(next.code, 0, "{next:?}");
    assert!(flushed_at.elapsed() >= Duration::from_millis(1_998), "{next:?}");
}

/// Connecting waits for one master, so at least one of the two keys has its delay afterwards.
#[test]
fn the_lock_delay_of_a_cluster_does_not_count_against_a_short_wait() {
    let cluster = RedisCluster::start().unwrap();
    cluster.set_automatic_failover(false).unwrap();
    let store = format!("redis-cluster://{}", cluster[0].addr());
    let master = |key: &str| cluster.master_of(cluster.slot(&format!("hasp:{key}")).unwrap()).unwrap();
    let other = ["b", "c", "d"].into_iter().find(|key| master(key) != master("a")).unwrap();
    for old in ["a", other].map(master) {
        cluster[old + 3].command::<()>(&["CLUSTER", "FAILOVER", "TAKEOVER"]).unwrap();
        let knows = |node: &RedisServer| node.command::<String>(&["CLUSTER", "NODES"]).unwrap();
        let is_replica = |line: &str| line.contains(&format!("{}@", cluster[old].addr())) && line.contains("slave");
        block_until("all nodes know of the failover", || {
            cluster.iter().all(|node| knows(node).lines().any(is_replica))
        });
    }
    // On a busy machine, a second may be too short for the store's answers.
    block_until("the command has run", || {
        let ended = outcome(&mut with_exact_url(&store, &format!("run a --also {other} --ttl 5s --wait 1s -- true")));
        assert!(!ended.messages.contains("lock delay"), "{ended:?}");
        ended.code == 0
    });
}

/// Makes `server` a cache that is 95 % full. Its data has no ttl, so it evicts nothing yet.
fn fill(server: &RedisServer) {
    server.command::<()>(&["SETRANGE", "data", "20000000", "x"]).unwrap();
    let info: String = server.command(&["INFO", "memory"]).unwrap();
    let used: u64 = info.lines().find_map(|line| line.strip_prefix("used_memory:")).unwrap().parse().unwrap();
    for (name, value) in [("maxmemory-policy", "volatile-lru"), ("maxmemory", &(used * 100 / 95).to_string())] {
        server.command::<()>(&["CONFIG", "SET", name, value]).unwrap();
    }
}

#[test]
fn a_full_cache_is_refused_for_work_but_not_for_an_operator() {
    let nodes = RedisNodes::start(3).unwrap();
    let redlock = format!("redlock:{}", nodes.urls().join(","));
    fill(&nodes[0]);
    assert_eq!(run(&redlock, "run k -- true").code, 0, "a minority may be full");
    fill(&nodes[1]);
    for store in [nodes[0].url(), redlock] {
        let refused = run(&store, "run k --connect-limit 1s -- true");
        assert!(refused.code == 69 && refused.messages.contains("add ?accept=evictions to the URL"), "{refused:?}");
        assert_eq!(run(&store, "status k").code, 0);
        let accepting = format!("{store}?accept=evictions,data-loss");
        let accepted = run(&accepting, "run k -- true");
        assert_eq!((accepted.code, &*accepted.messages), (0, ""));
        assert!(run(&accepting, "doctor --json").output.contains("which the URL accepts"));
        let misspelt = run(&format!("{store}?accept=eviction"), "run k -- true");
        assert!(misspelt.code == 64 && misspelt.messages.contains("write data-loss, evictions"), "{misspelt:?}");
    }
}

#[test]
fn a_run_is_recorded_although_the_server_has_become_nearly_full_meanwhile() {
    for count in [1, 3] {
        let nodes = RedisNodes::start(count).unwrap();
        let store = format!("{}{}", if count > 1 { "redlock:" } else { "" }, nodes.urls().join(","));
        let mut command = hasp(&store, "run k --at-least-once today --keep 1h -- sh -c");
        let mut job = Running::start(command.arg("echo started; cat").stdin(Stdio::piped()));
        assert_eq!(job.line(), "started");
        for node in nodes.iter() {
            fill(node);
            // A new connection reads how full the server is.
            node.command::<()>(&["CLIENT", "KILL", "USER", "default"]).unwrap();
        }
        drop(job.take_input());
        let ended = job.end();
        assert!(ended.code == 0 && !ended.messages.contains("not recorded"), "{ended:?}");
        let has_record = |node: &&RedisServer| node.command(&["EXISTS", "hasp:k#hasp-once:today"]).unwrap();
        assert!(nodes.iter().filter(has_record).count() > count / 2);
    }
}
