//! Runs the real `Locks` in a simulated world: several processes with their own clocks, a network that loses, delays,
//! duplicates and reorders messages, and a store with outages. A seed determines the whole run.
//!
//! Each actor has one or two [`runtimes`] with paused clocks. The world has its own time, which the actors cannot see.
//! It runs the actors in turn and carries their messages. It checks these rules:
//!
//! - The work of two holders never overlaps inside their leases. That includes jobs, and the delay of a release.
//! - No term of an election and no run starts beside a job of its own process.
//! - A run is recorded only if its body and all its jobs have finished.
//! - The actors leave nothing behind.
//! - With only one short fault, they also make [`progress`], and no lock [`ends`] too early or too late.
//! - A wait seldom times out while its lock stays free.
//!
//! The store is a model, so this finds no bugs in client libraries, sockets, scripts or parallel threads. It also
//! leaves out the supervisor, sessions and wake-ups by message. `lock-redlock` has its own simulation.

mod actor;
mod backend;
mod ends;
mod hold_log;
mod jobs;
mod plan;
mod progress;
mod runtimes;
mod store;
mod user;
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
    /// Delayed requests are harmless, but a replaced keeper that goes on with its renewal shortens the ttl.
    OvertakenRenewalShortens,
    /// The store loses its data, once.
    ForgetfulStore,
    /// The store's clock jumps forward, once.
    StoreClockAhead,
}

const QUICK_SEEDS: u64 = 500;

/// The simulation. `HASP_SEEDS` sets the number of seeds, and `HASP_SEED` selects a single one.
const SIMULATION: Simulation<Flaw> =
    Simulation::new(|seed, flaw, traced| World::new(seed, |rng| Plan::draw(rng, flaw), flaw, traced).run());

#[test]
fn there_are_never_two_holders_inside_their_leases_and_nothing_is_left_behind() {
    SIMULATION.with_seeds(quick_or_full(QUICK_SEEDS, 10_000)).assert_sound();
}

#[test]
fn one_short_fault_changes_only_how_long_the_calls_take() {
    let simulation = Simulation::new(|seed, flaw, traced| World::new(seed, Plan::with_hiccup, flaw, traced).run());
    simulation.with_seeds(quick_or_full(150, 3_000)).assert_sound();
}

#[test]
fn one_short_fault_ends_no_lock_too_early_or_too_late() {
    let simulation = Simulation::new(|seed, flaw, traced| World::new(seed, Plan::with_ends, flaw, traced).run());
    simulation.with_seeds(quick_or_full(100, 3_000)).assert_sound();
}

#[test]
fn a_wait_seldom_times_out_while_its_lock_stays_free() {
    let simulation = Simulation::new(|seed, flaw, traced| World::new(seed, Plan::with_one_client, flaw, traced).run());
    simulation.with_seeds(quick_or_full(20, 500)).assert_sound();
}

#[test]
fn each_known_flaw_is_found_within_the_seeds_of_the_quick_tier() {
    let flaws = [
        Flaw::DeadlineFromReply,
        Flaw::NoDriftAllowance,
        Flaw::BlindRelease,
        Flaw::LateRequestShortens,
        Flaw::OvertakenRenewalShortens,
        Flaw::ForgetfulStore,
        Flaw::StoreClockAhead,
    ];
    SIMULATION.assert_finds(flaws, QUICK_SEEDS);
}

#[test]
fn a_seed_replays_exactly() {
    SIMULATION.assert_replays(50);
}
