//! Runs Redlock's rounds in a simulation: clients and nodes have their own clocks, and the network loses, delays,
//! duplicates and reorders messages. A seed determines everything, so the same seed gives the same run.
//!
//! The rounds, their timeouts, the pauses between two tries, the deadlines, the tokens and the rule for restored votes
//! are the crate's own code. At the end, the simulation checks whether two clients held the lock at the same time
//! within their leases, whether the tokens have grown, whether a lock has come back after a forced release, and whether
//! any node still holds a vote.

mod client;
mod net;
mod node;
mod plan;
mod world;

use lock_testkit::simulation::Simulation;

use world::World;

/// A flaw that breaks the lock. The simulation must find it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flaw {
    /// The lease is counted from the reply instead of the request.
    DeadlineFromReply,
    /// The deadline is the end of the ttl, without an allowance for drift.
    NoDriftAllowance,
    /// A majority of the nodes that answered counts as a majority of all nodes.
    QuorumOfAnswered,
    /// Undoing a lost round also undoes a later round of the same claim.
    UndoOfAnyRound,
    /// A restored vote counts at once.
    RestoredVoteUnchecked,
    /// Each node restarts empty once, and is back immediately (S36).
    NodesRestartEmpty,
    /// Each node's clock is set forward once (S15).
    NodeClocksAhead,
}

/// The simulation. `HASP_SEEDS` sets the number of seeds, and `HASP_SEED` selects a single one.
const SIMULATION: Simulation<Flaw> = Simulation::new(|seed, flaw, traced| World::new(seed, flaw, traced).run());

#[test]
fn no_two_clients_hold_within_their_leases_and_no_vote_stays() {
    SIMULATION.with_seeds(lock_testkit::tier::quick_or_full(1_000, 10_000)).assert_sound();
}

#[test]
fn each_known_flaw_is_found_within_two_thousand_seeds() {
    let flaws = [
        Flaw::DeadlineFromReply,
        Flaw::NoDriftAllowance,
        Flaw::QuorumOfAnswered,
        Flaw::UndoOfAnyRound,
        Flaw::NodesRestartEmpty,
        Flaw::NodeClocksAhead,
    ];
    SIMULATION.assert_finds(flaws, 2_000);
}

#[test]
fn a_restored_vote_that_counts_without_a_check_revives_a_lock() {
    let faults = |seed| SIMULATION.play(seed, Some(Flaw::RestoredVoteUnchecked), false).faults;
    let has_revived = |seed| faults(seed).iter().any(|fault| fault.contains("has revived"));
    assert!((0..2_000).any(has_revived));
}

/// Otherwise the other tests would prove nothing about restored votes.
#[test]
fn checks_confirm_and_refuse_restored_votes() {
    for verdict in ["Won", "Refused"] {
        let line = format!("the check of a restored vote is {verdict}");
        assert!(
            (0..2_000).any(|seed| SIMULATION.play(seed, None, true).trace.iter().any(|note| note.ends_with(&line)))
        );
    }
}

#[test]
fn the_same_seed_gives_the_same_run() {
    SIMULATION.assert_replays(50);
}
