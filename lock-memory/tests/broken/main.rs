//! Tests the conformance suite itself: it must detect flawed backends. For each flaw there is a backend that has only
//! this flaw, and a list of trials that must fail with it. Their messages must name the step and the key. Without a
//! flaw, the same trials must pass.

use std::fmt::Debug;
use std::sync::Arc;

use lock_testkit::suite::{self, Fixture};

use self::versioned::Design;

mod lazy;
mod modes;
mod versioned;
mod wrapped;

/// The flaws, each with the trials that must detect it.
type Flaws<F> = [(F, &'static [&'static str])];

#[test]
fn the_suite_detects_each_flaw_of_a_wrapped_backend() {
    assert_detected(wrapped::FLAWS, |flaw| Arc::new(wrapped::Store::new(flaw)));
}

#[test]
fn the_suite_detects_each_flaw_of_a_store_with_lazy_expiry() {
    assert_detected(lazy::FLAWS, |flaw| Arc::new(lazy::Store::new(flaw)));
}

#[test]
fn the_suite_detects_each_flaw_of_readers_and_permits() {
    assert_detected(modes::FLAWS, |flaw| Arc::new(modes::Store::new(flaw)));
}

#[test]
fn a_correct_store_with_lazy_expiry_passes_every_trial() {
    let correct: Arc<dyn Fixture> = Arc::new(lazy::Store::new(None));
    for trial in names(&correct) {
        assert_passes(&correct, &trial);
    }
}

#[test]
fn the_suite_detects_each_flaw_of_a_backend_that_reads_and_then_writes() {
    assert_detected(versioned::FLAWS, |flaw| Arc::new(versioned::Store::new(flaw, Design::Plain)));
}

#[test]
fn a_correct_backend_that_reads_and_then_writes_passes_every_trial() {
    assert_design_passes(Design::Plain, "");
}

#[test]
fn a_slow_read_may_come_before_sent_at() {
    assert_design_passes(Design::SlowReads, "acquire::sent_at");
}

#[test]
fn a_slow_store_has_time_for_the_large_batches() {
    assert_design_passes(Design::SlowReads, "renew::a_large_batch");
    assert_design_passes(Design::SlowReads, "renew::the_largest_batch");
}

#[test]
fn the_loser_of_a_race_may_be_slow_blocked_or_refused() {
    for design in [Design::SlowReads, Design::Transactions, Design::ReportsConflicts] {
        assert_design_passes(design, "race::");
    }
}

/// A renewal may give a shorter ttl than requested, if it reports that.
#[test]
fn a_renewal_that_reports_a_shorter_ttl_is_correct() {
    let honest: Arc<dyn Fixture> = Arc::new(lazy::Store::new(Some(lazy::Flaw::RenewsForAnHourAndReportsIt)));
    assert_passes(&honest, "renew::the_answer_is_what_the_store_gave");
}

#[test]
fn a_failure_names_the_step_the_key_the_expected_and_the_actual_result() {
    let store = |flaw| -> Arc<dyn Fixture> { Arc::new(wrapped::Store::new(Some(flaw))) };
    let message = failure(&store(wrapped::Flaw::ReleasesTwice), "release::a_second_one_answers_not_held");
    assert_eq!(without_nonce(&message), "release of `twice-…` for the second time: expected NotHeld, got Released");
    let message = failure(&store(wrapped::Flaw::MintsOneToken), "fencing::tokens_strictly_grow_over_hand_overs");
    assert_eq!(without_nonce(&message), "token of `grow-…` at grant 2 of 102: expected more than 1, got 1");
    let message =
        failure(&store(wrapped::Flaw::RenewsByRecreating), "force_release::the_former_holders_renewal_answers_lost");
    let (step, got) = message.split_once(": ").unwrap();
    assert_eq!(without_nonce(step), "renewal of `found-…` after a forced release");
    assert!(got.starts_with("expected an error of kind Lost, got Renewal"), "{message}");
}

fn assert_detected<F: Copy + Debug>(flaws: &Flaws<F>, fixture: impl Fn(Option<F>) -> Arc<dyn Fixture>) {
    let correct = fixture(None);
    let applicable = names(&correct);
    for (flaw, trials) in flaws {
        for trial in *trials {
            // If the flaw is in the guarantees, some of its trials do not apply to the correct backend.
            if applicable.iter().any(|name| name == trial) {
                assert_passes(&correct, trial);
            }
            let message = failure(&fixture(Some(*flaw)), trial);
            assert_ne!(without_nonce(&message), message, "{trial} detects {flaw:?}, but names no key: {message}");
            assert!(
                message.contains(": expected ") || message.starts_with("expected "),
                "{trial} for {flaw:?}: {message}"
            );
        }
    }
}

fn assert_design_passes(design: Design, prefix: &str) {
    let store = || -> Arc<dyn Fixture> { Arc::new(versioned::Store::new(None, design)) };
    let trials: Vec<_> = names(&store()).into_iter().filter(|trial| trial.starts_with(prefix)).collect();
    assert!(!trials.is_empty(), "no trial begins with {prefix}");
    for trial in trials {
        assert_passes(&store(), &trial);
    }
}

fn assert_passes(fixture: &Arc<dyn Fixture>, trial: &str) {
    suite::try_one(&**fixture, trial).unwrap_or_else(|failed| panic!("{trial} on a correct store: {failed:?}"));
}

/// Runs a trial that must fail, and returns its message.
fn failure(fixture: &Arc<dyn Fixture>, trial: &str) -> String {
    let failed = suite::try_one(&**fixture, trial).expect_err(trial);
    failed.message().expect("a failed trial has a message").to_owned()
}

/// The names of the trials that apply to a fixture, without the fixture's name.
fn names(fixture: &Arc<dyn Fixture>) -> Vec<String> {
    let prefix = format!("{}::", fixture.name());
    suite::trials(fixture).iter().filter_map(|trial| trial.name().strip_prefix(&prefix)).map(str::to_owned).collect()
}

/// Replaces the 32 hex digits that make a trial's key unique.
fn without_nonce(text: &str) -> String {
    let is_nonce = |part: &str| part.len() == 32 && part.bytes().all(|byte| byte.is_ascii_hexdigit());
    let at = (0..text.len()).find(|&at| text.get(at..at + 32).is_some_and(is_nonce));
    at.map_or_else(|| text.to_owned(), |at| format!("{}…{}", &text[..at], &text[at + 32..]))
}
