//! The scenarios detect every strategy with a deliberate flaw.

use std::path::Path;

use lock_lab::mutation;
use lock_lab::progress::Progress;

#[tokio::test(flavor = "multi_thread", worker_threads = 6)]
async fn every_mutant_is_detected() {
    let runs = mutation::run(Path::new(env!("CARGO_BIN_EXE_lock-lab")), &mut Progress::on_stderr()).await.unwrap();
    let wrong: Vec<_> = runs.iter().filter(|run| !run.verdict().is_expected()).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}
