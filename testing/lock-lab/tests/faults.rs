//! Plays all scenarios with all strategies. This test, the mutants and the soak have separate files, because the test
//! files of this crate run one after another. If they ran in parallel, the machine would be too slow for short leases.

use std::fs;
use std::path::Path;

use lock_lab::existing::ExistingServers;
use lock_lab::faults_page::{self, Effect};
use lock_lab::matrix;
use lock_lab::matrix::Cell;
use lock_lab::progress::Progress;
use lock_lab::recording::EventKind;
use lock_lab::scenario::catalogue;
use lock_lab::strategy::ours;

#[tokio::test(flavor = "multi_thread", worker_threads = 6)]
async fn every_scenario_has_the_documented_effect_on_every_strategy() {
    let (program, scenarios) = (Path::new(env!("CARGO_BIN_EXE_lock-lab")), catalogue::all().collect::<Vec<_>>());
    let mut cells = Vec::new();
    matrix::run(program, &ExistingServers::default(), &scenarios, &ours::all(), &mut Progress::on_stderr(), &mut cells)
        .await
        .unwrap();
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

    let page = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/faults.md")).unwrap();
    let effect = |Cell { scenario, strategy, outcome, .. }| Effect {
        scenario: scenario.id,
        strategy: strategy.name(),
        observed: outcome.observed,
    };
    let effects: Vec<_> = cells.into_iter().map(effect).collect();
    let renewed = faults_page::renew(&page, &effects).unwrap();
    assert!(renewed == page, "the table of docs/faults.md is stale; run ./x faults --docs docs/faults.md");
}
