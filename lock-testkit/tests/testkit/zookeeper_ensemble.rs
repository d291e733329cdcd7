//! Tests of private ZooKeeper ensembles: start, kill, stop, restart, wipe, and the end with their owner.

use std::io;
use std::time::Duration;

use lock_testkit::ZooKeeperEnsemble;
use lock_testkit::support::block_until;

#[test]
fn a_single_member_keeps_its_settings_through_a_stop_and_a_restart_and_ends_when_it_is_dropped() {
    let builder = ZooKeeperEnsemble::builder(1).tick(Duration::from_millis(500));
    let ensemble = builder.env("JAVA_TOOL_OPTIONS", "-Dhasp.colour=green").start().unwrap();
    assert_eq!((ensemble.size(), ensemble.leader()), (1, Some(0)));
    assert_eq!(ensemble.hosts(), ensemble.addr(0).to_string());
    assert!(ensemble.command(0, "srvr").unwrap().contains("Mode: standalone"));

    ensemble.stop(0).unwrap();
    // The kernel accepts the connection, but the member does not answer.
    std::net::TcpStream::connect(ensemble.addr(0)).unwrap();
    ensemble.cont(0).unwrap();
    assert!(ensemble.command(0, "conf").unwrap().contains("tickTime=500"));

    // The virtual machine logs that it takes options from the variable.
    let starts = || ensemble.log(0).unwrap().matches("-Dhasp.colour=green").count();
    assert_eq!(starts(), 1);
    ensemble.restart(0).unwrap();
    assert_eq!(starts(), 2);

    let addr = ensemble.addr(0);
    drop(ensemble);
    let refused = std::net::TcpStream::connect(addr).unwrap_err();
    assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
}

#[test]
fn three_members_survive_an_isolated_follower_and_a_killed_leader() {
    let ensemble = ZooKeeperEnsemble::builder(3).links().start().unwrap();
    let first = ensemble.leader().expect("all three serve");
    let follower = (first + 1) % 3;
    let serves = |member| {
        // Frequent questions would keep the server busy.
        std::thread::sleep(Duration::from_millis(50));
        ensemble.command(member, "srvr").is_ok_and(|answer| answer.contains("Mode: "))
    };
    ensemble.isolate(follower);
    block_until("the isolated member no longer serves clients", || !serves(follower));
    assert!(serves(first));
    ensemble.rejoin(follower);
    block_until("the member serves clients again", || serves(follower));

    ensemble.kill(first).unwrap();
    let mut next = first;
    block_until("another member is the leader", || {
        next = ensemble.leader().unwrap_or(first);
        next != first
    });
    assert!(ensemble.command(first, "srvr").is_err());
    ensemble.wipe(first).unwrap();
    ensemble.restart(first).unwrap();
    assert_eq!(ensemble.leader(), Some(next));
    assert!(ensemble.command(first, "srvr").unwrap().contains("Mode: follower"));
}

#[test]
fn a_setting_that_zookeeper_refuses_is_an_error_with_its_log() {
    let error = ZooKeeperEnsemble::builder(1).config("tickTime", "soon").start().unwrap_err();
    assert!(error.to_string().contains("soon"), "{error}");
}
