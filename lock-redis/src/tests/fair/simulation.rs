//! Runs the queue of a fair lock in a simulation: clients and the server have their own clocks, and the network loses,
//! delays, duplicates and reorders requests, replies and the messages that hand the lock over. A seed determines
//! everything, so the same seed gives the same run.
//!
//! The pauses of a waiter come from the crate's own code. The server is a model of the scripts, which
//! a test compares with the scripts on a real server.

mod call;
mod client;
mod net;
mod plan;
mod referee;
mod world;

use lock_testkit::simulation::Simulation;

use world::World;

/// A flaw that breaks the lock or its order. The simulation must find it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flaw {
    /// A waiter takes the message for its grant, and does not confirm it.
    TrustedMessage,
    /// A waiter does not send its ticket back, so a server that has lost its data forgets the order.
    ForgottenTicket,
}

/// The simulation. `HASP_SEEDS` sets the number of seeds, and `HASP_SEED` selects a single one.
const SIMULATION: Simulation<Flaw> = Simulation::new(|seed, flaw, traced| World::new(seed, flaw, traced).run());

#[test]
fn no_two_clients_hold_within_their_leases_and_every_waiter_is_served_in_order() {
    SIMULATION.with_seeds(lock_testkit::tier::quick_or_full(2_000, 10_000)).assert_sound();
}

#[test]
fn a_trusted_message_is_found_within_two_thousand_seeds() {
    SIMULATION.assert_finds([Flaw::TrustedMessage], 2_000);
}

#[test]
fn a_lost_order_is_found_within_two_thousand_seeds() {
    let faults = (0..2_000).flat_map(|seed| SIMULATION.play(seed, Some(Flaw::ForgottenTicket), false).faults);
    assert!(faults.into_iter().any(|fault| fault.contains("overtakes")));
}

#[test]
fn the_same_seed_gives_the_same_run() {
    SIMULATION.assert_replays(50);
}
