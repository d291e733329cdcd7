mod groups;
mod nodes;
mod paths;
mod servers;

use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;

fn seeded() -> ProptestConfig {
    ProptestConfig {
        cases: 1_000,
        rng_seed: RngSeed::Fixed(2181),
        failure_persistence: None,
        ..ProptestConfig::default()
    }
}

/// Texts of a few of these pieces, so that two of them are often equal or nearly so.
fn text(pieces: &'static [&'static str], count: std::ops::Range<usize>) -> impl Strategy<Value = String> {
    proptest::collection::vec(select(pieces), count).prop_map(|pieces| pieces.concat())
}
