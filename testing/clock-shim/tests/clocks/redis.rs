//! The shim on redis-server, which expires keys by its wall clock.

use std::time::Duration;

use lock_clock::{Clock, Clocks, Slot};
use lock_testkit::RedisServer;
use lock_testkit::support::block_until;

use crate::fixture::{DAY, Probe, redis, redis_time};

#[test]
fn a_step_of_the_servers_wall_clock_changes_the_ttl_of_its_keys() {
    let clocks = Clocks::start().unwrap();
    let slot = clocks.slot().unwrap();
    let server = redis(&slot);
    server.command::<()>(&["SET", "a", "1", "PX", "300000"]).unwrap();
    let pttl = || server.command::<i64>(&["PTTL", "a"]).unwrap();
    assert!((240_000..=300_000).contains(&pttl()), "{}", pttl());
    slot.step_wall_back(Duration::from_secs(240)).unwrap();
    until_shown(&slot, &server);
    assert!((480_000..=540_000).contains(&pttl()), "{}", pttl());
    slot.step_wall_forward(Duration::from_secs(2 * 240)).unwrap();
    until_shown(&slot, &server);
    assert!((1..=60_000).contains(&pttl()), "{}", pttl());
    slot.step_wall_forward(Duration::from_secs(120)).unwrap();
    until_shown(&slot, &server);
    assert_eq!(pttl(), -2, "the key has expired");
}

#[test]
fn a_common_step_ends_a_lease_for_server_and_client_at_once() {
    let clocks = Clocks::start().unwrap();
    let slot = clocks.slot().unwrap();
    let server = redis(&slot);
    let holder = Probe::start(&clocks.slot().unwrap());
    server.command::<()>(&["SET", "a", "1", "PX", "600000"]).unwrap();
    let granted = holder.read();
    holder.process.stop().unwrap();
    clocks.step(Duration::from_secs(601)).unwrap();
    until_shown(&slot, &server);
    holder.process.cont().unwrap();
    let resumed = holder.read();
    assert_eq!(server.command::<i64>(&["PTTL", "a"]).unwrap(), -2);
    assert!(resumed.monotonic - granted.monotonic > Duration::from_secs(600));
    assert!(resumed.lab - granted.lab > Duration::from_secs(600));
}

#[test]
fn prove_succeeds_for_a_server_also_after_a_restart() {
    let clocks = Clocks::start().unwrap();
    let slot = clocks.slot().unwrap();
    let server = redis(&slot);
    slot.step_wall_forward(DAY).unwrap();
    until_shown(&slot, &server);
    server.restart().unwrap();
    slot.prove(Clock::Wall, || redis_time(&server)).unwrap();
    let bare = RedisServer::start().unwrap();
    assert!(slot.prove(Clock::Wall, || redis_time(&bare)).is_err());
}

/// Valkey reads its wall clock only from time to time, and counts on with the monotonic one.
fn until_shown(slot: &Slot, server: &RedisServer) {
    block_until("the server shows the step", || slot.prove(Clock::Wall, || redis_time(server)).is_ok());
}
