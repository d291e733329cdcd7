//! Tests of the private Redis deployments with several servers, with the real programs.

use lock_testkit::support::block_until;
use lock_testkit::{RedisCluster, RedisSentinel};

#[test]
fn a_cluster_serves_every_slot_and_replaces_a_killed_master() {
    let cluster = RedisCluster::start().unwrap();
    for name in ["a", "b", "c", "d"] {
        let master = cluster.master_of(cluster.slot(name).unwrap()).unwrap();
        assert!(master < 3);
        cluster[master].command::<()>(&["SET", name, "1"]).unwrap();
        assert_eq!(cluster[master].command::<u64>(&["WAIT", "1", "5000"]).unwrap(), 1);
    }
    let slot = cluster.slot("a").unwrap();
    let first = cluster.master_of(slot).unwrap();
    cluster[first].kill().unwrap();
    block_until("the replica is the master", || cluster.master_of(slot).is_ok_and(|master| master == first + 3));
    block_until("the new master accepts writes", || cluster[first + 3].command::<()>(&["SET", "a", "2"]).is_ok());
    cluster[first].restart().unwrap();
    block_until("the former master is a replica", || {
        cluster[first].command::<Vec<redis::Value>>(&["ROLE"]).is_ok_and(|role| format!("{role:?}").contains("slave"))
    });
}

#[test]
fn a_slot_moves_with_its_keys() {
    let cluster = RedisCluster::start().unwrap();
    let slot = cluster.slot("{a}").unwrap();
    let from = cluster.master_of(slot).unwrap();
    for number in 0..25 {
        cluster[from].command::<()>(&["SET", &format!("{{a}}{number}"), "1"]).unwrap();
    }
    let to = (from + 1) % 3;
    cluster.move_slot(slot, to).unwrap();
    assert_eq!(cluster[to].command::<Vec<String>>(&["KEYS", "*"]).unwrap().len(), 25);
    block_until("every node knows the slot's new master", || {
        cluster.iter().all(|node| {
            node.command::<String>(&["CLUSTER", "NODES"])
                .unwrap()
                .lines()
                .any(|line| line.contains(&cluster[to].addr().to_string()) && line.contains(&format!(" {slot}")))
        })
    });
    assert_eq!(cluster.master_of(slot).unwrap(), to);
}

#[test]
fn sentinels_replace_a_killed_master_and_make_it_a_replica_after_its_restart() {
    let redis = RedisSentinel::start().unwrap();
    let [first, second] = redis.servers() else { panic!("there are two servers") };
    assert_eq!(redis.master().unwrap().addr(), first.addr());
    first.kill().unwrap();
    block_until("the replica is the master", || redis.master().unwrap().addr() == second.addr());
    block_until("the new master accepts writes", || second.command::<()>(&["SET", "a", "1"]).is_ok());
    first.restart().unwrap();
    block_until("the former master has the new master's data", || {
        first.command::<Option<String>>(&["GET", "a"]).is_ok_and(|value| value.is_some())
    });
}

#[test]
fn sentinels_fail_over_on_request() {
    let redis = RedisSentinel::start().unwrap();
    let [first, second] = redis.servers() else { panic!("there are two servers") };
    redis.fail_over().unwrap();
    block_until("the replica is the master", || redis.master().unwrap().addr() == second.addr());
    // The other sentinels must not turn the new master back into a replica.
    block_until("the former master is a replica", || {
        first.command::<Vec<redis::Value>>(&["ROLE"]).is_ok_and(|role| format!("{role:?}").contains("slave"))
    });
    assert_eq!(redis.master().unwrap().addr(), second.addr());
    assert!(second.command::<()>(&["SET", "a", "1"]).is_ok());
}
