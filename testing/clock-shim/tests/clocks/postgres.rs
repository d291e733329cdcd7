//! The shim on `PostgreSQL`, whose `clock_timestamp()` is its wall clock.

use std::io;
use std::time::Duration;

use lock_clock::{Clock, Clocks, Slot};
use lock_testkit::{PostgresServer, PostgresServerBuilder};

use crate::fixture::DAY;

fn postgres(slot: &Slot) -> PostgresServer {
    let in_slot = |builder: PostgresServerBuilder, (name, value)| builder.env(name, value);
    slot.env().into_iter().fold(PostgresServer::builder(), in_slot).start().unwrap()
}

/// The wall clock of a server.
fn time(server: &PostgresServer) -> io::Result<Duration> {
    let rows = server.query("SELECT extract(epoch FROM clock_timestamp())")?;
    Ok(Duration::from_secs_f64(rows[0][0].as_ref().unwrap().parse().unwrap()))
}

#[test]
fn a_step_of_the_servers_wall_clock_ends_a_lease() {
    let clocks = Clocks::start().unwrap();
    let slot = clocks.slot().unwrap();
    let server = postgres(&slot);
    server.query("CREATE TABLE a AS SELECT clock_timestamp() + interval '5 minutes' AS expires_at").unwrap();
    let is_live = || server.query("SELECT 1 FROM a WHERE expires_at > clock_timestamp()").unwrap().len() == 1;
    assert!(is_live());
    slot.step_wall_forward(Duration::from_secs(300)).unwrap();
    assert!(!is_live());
    slot.step_wall_back(Duration::from_secs(300)).unwrap();
    assert!(is_live());
    clocks.step(Duration::from_secs(300)).unwrap();
    assert!(!is_live());
}

#[test]
fn prove_succeeds_for_a_server_also_after_a_restart() {
    let clocks = Clocks::start().unwrap();
    let slot = clocks.slot().unwrap();
    let server = postgres(&slot);
    slot.step_wall_forward(DAY).unwrap();
    slot.prove(Clock::Wall, || time(&server)).unwrap();
    server.restart().unwrap();
    slot.prove(Clock::Wall, || time(&server)).unwrap();
    let bare = PostgresServer::start().unwrap();
    assert!(slot.prove(Clock::Wall, || time(&bare)).is_err());
}
