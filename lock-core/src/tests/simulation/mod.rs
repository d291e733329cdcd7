//! Runs the real driver in a simulated world: several processes with their own clocks, a network that loses, delays,
//! duplicates and reorders messages, and a store with outages. A seed determines the whole run.
//!
//! Each actor is a runtime with a paused clock. The world has its own time, which the actors cannot see. It runs the
//! actors in turn and carries their messages. At the end it checks that there were never two holders inside their
//! leases, and that the actors have left nothing behind. Runs with only one short fault must also make [`progress`].
//!
//! The store is a model, so this finds no bugs in client libraries, sockets, scripts or parallel threads. It also
//! leaves out wake-ups by message, fencing, and several keys under more than one fault. The simulations in
//! `lock-redlock` and `lock-redis` cover the tokens of Redlock and of the fair lock, and the fair lock's wake-ups. None
//! of the three covers votes that a Redlock round leaves to expire.

mod actor;
mod backend;
mod hold_log;
mod plan;
mod progress;
mod store;
mod world;

use lock_testkit::simulation::Simulation;
use lock_testkit::tier::quick_or_full;

use plan::Plan;
use world::World;

/// A flaw that breaks the lock. The simulation must find it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flaw {
    /// The lease counts from the reply instead of the request.
    DeadlineFromReply,
    /// The deadline is the end of the ttl, without the drift allowance.
    NoDriftAllowance,
    /// A release does not check the owner.
    BlindRelease,
    /// A delayed copy of a request shortens the ttl of the entry.
    LateRequestShortens,
    /// The store loses its data, once.
    ForgetfulStore,
    /// The store's clock jumps forward, once.
    StoreClockAhead,
}

/// The simulation. `HASP_SEEDS` sets the number of seeds, and `HASP_SEED` selects a single one.
const SIMULATION: Simulation<Flaw> =
    Simulation::new(|seed, flaw, traced| World::new(seed, |rng| Plan::draw(rng, flaw), flaw, traced).run());

#[test]
fn there_are_never_two_holders_inside_their_leases_and_nothing_is_left_behind() {
    SIMULATION.with_seeds(quick_or_full(500, 10_000)).assert_sound();
}

#[test]
fn one_short_fault_changes_only_how_long_the_calls_take() {
    let simulation = Simulation::new(|seed, flaw, traced| World::new(seed, Plan::with_hiccup, flaw, traced).run());
    simulation.with_seeds(quick_or_full(150, 3_000)).assert_sound();
}

#[test]
fn each_known_flaw_is_found_within_two_thousand_seeds() {
    let flaws = [
        Flaw::DeadlineFromReply,
        Flaw::NoDriftAllowance,
        Flaw::BlindRelease,
        Flaw::LateRequestShortens,
        Flaw::ForgetfulStore,
        Flaw::StoreClockAhead,
    ];
    SIMULATION.assert_finds(flaws, 2_000);
}

#[test]
fn a_seed_replays_exactly() {
    SIMULATION.assert_replays(50);
}
