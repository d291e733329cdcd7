//! Tests that need the crate's private items.

mod mint;
mod parsers;
mod round;
mod scripts;
mod simulation;
mod votes;

use proptest::test_runner::{Config as ProptestConfig, RngSeed};

/// The same cases in every run.
fn seeded() -> ProptestConfig {
    ProptestConfig { cases: 1_000, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() }
}
