//! Plays all scenarios with all strategies. This test, the mutants and the soak have separate files, because the test
//! files of this crate run one after another. If they ran in parallel, the machine would be too slow for short leases.

use std::path::Path;

use lock_lab::existing::ExistingServers;
use lock_lab::matrix;
use lock_lab::matrix::Cell;
use lock_lab::progress::Progress;
use lock_lab::recording::EventKind;
use lock_lab::scenario::catalogue;
use lock_lab::strategy::{Strategy, ours};

/// Plays every scenario, and checks that it has the documented effect.
async fn play(strategies: &[Strategy]) {
    let (program, scenarios) = (Path::new(env!("CARGO_BIN_EXE_lock-lab")), catalogue::all().collect::<Vec<_>>());
    let mut cells = Vec::new();
    matrix::run(program, &ExistingServers::default(), &scenarios, strategies, &mut Progress::on_stderr(), &mut cells)
        .await
        .expect("the servers start");
    // Without the recordings, which would fill the screen.
    let wrong = cells.iter().filter(|cell| !cell.outcome.is_as_documented());
    let wrong: Vec<_> =
        wrong.map(|cell| (cell.scenario.id, cell.strategy, &cell.outcome.observed, &cell.outcome.seen)).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");

    for Cell { scenario, strategy, outcome, .. } in &cells {
        let Some(recording) = &outcome.recording else { continue };
        let shows_harm = recording.events.iter().any(|event| event.kind == EventKind::Harm);
        assert_eq!(shows_harm, outcome.damage().is_some(), "{}, {}: {recording:#?}", scenario.id, strategy.name());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 6)]
async fn every_scenario_has_the_documented_effect_on_every_strategy() {
    play(&ours::all()).await;
}

#[cfg(feature = "kubernetes")]
mod on_kubernetes {
    #[tokio::test(flavor = "multi_thread", worker_threads = 6)]
    async fn every_scenario_has_the_documented_effect() {
        super::play(&[lock_lab::named::one("kubernetes").unwrap()]).await;
    }
}

#[cfg(feature = "kubernetes")]
#[test]
fn the_manual_shows_the_documented_effects() {
    use lock_lab::faults_page::{self, Effect};

    let effect = |scenario: &lock_lab::scenario::Scenario, strategy: Strategy| Effect {
        scenario: scenario.id,
        strategy: strategy.name(),
        word: scenario.expect(strategy.kind()).in_words(),
    };
    let effects = catalogue::all().flat_map(|scenario| ours::known().into_iter().map(|of| effect(scenario, of)));
    let effects: Vec<_> = effects.collect();
    for name in ["benches/faults.md", "docs/faults.md"] {
        let page = std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(name)).unwrap();
        let renewed = faults_page::renew(&page, &effects).unwrap();
        assert!(renewed == page, "the table of {name} is stale; run ./x faults --docs {name}");
    }
}
