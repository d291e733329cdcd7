//! Short soaks: sound strategies show no anomaly, and weak ones show their documented anomalies. The effect of a
//! schedule varies on real servers, so a weak strategy is played until an anomaly is found, for at most two minutes.
//! Usually this takes one or two rounds.

use std::io::BufReader;
use std::path::Path;
use std::time::Duration;

use lock_lab::named;
use lock_lab::soak::{SoakOptions, pauses, runtimes, soak};
use lock_testkit::history::{Anomaly, read_jsonl};

fn options(strategy: &str, seconds: u64, seed: u64) -> SoakOptions {
    let (strategy, time) = (named::one(strategy).expect("the strategy exists"), Duration::from_secs(seconds));
    SoakOptions { strategy, time, seed, replays: None, verbose: false, history: None }
}

/// Runs the soak, and returns its report. The result must be as documented.
async fn report(options: &SoakOptions) -> String {
    let mut out = Vec::new();
    let as_documented =
        soak(Path::new(env!("CARGO_BIN_EXE_lock-lab")), options, &mut out).await.expect("the soak runs");
    let text = String::from_utf8(out).expect("the report is UTF-8");
    assert!(as_documented, "{text}");
    text
}

async fn assert_sound(strategy: &str) {
    let text = report(&options(strategy, 5, 4711)).await;
    assert!(text.starts_with(&format!("soak of {strategy} for 5 s, seed 4711\n")), "{text}");
    assert!(text.contains(&format!("as documented: {strategy} is sound under these faults")), "{text}");
    assert!(!text.contains(" 0 grants"), "a round without a grant proves nothing: {text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn redis_token_shows_no_anomaly() {
    assert_sound("redis-token").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn redlock_fenced_shows_no_anomaly() {
    assert_sound("redlock-fenced").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn postgres_lease_shows_no_anomaly() {
    assert_sound("postgres-lease").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_soak_with_pauses_counts_the_writes_in_both_kinds_of_transactions() {
    let (strategy, mut out) = (named::one("postgres-lease").unwrap(), Vec::new());
    let options = pauses::PausesOptions { strategy, pauses: 30, seed: 4711 };
    let is_sound = pauses::soak(Path::new(env!("CARGO_BIN_EXE_lock-lab")), &options, &mut out).await.unwrap();
    let text = String::from_utf8(out).unwrap();
    assert!(is_sound && text.contains(" writes in fenced transactions, 0 updates lost\n"), "{text}");
    assert!(text.contains(" writes in plain transactions, ") && !text.contains("\n0 writes in fenced"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_locks_in_three_runtimes_that_end_and_start_again_shows_no_anomaly() {
    let SoakOptions { strategy, time, seed, .. } = options("memory", 10, 4711);
    let (options, mut out) = (runtimes::RuntimesOptions { strategy, runtimes: 3, time, seed }, Vec::new());
    let is_sound = runtimes::soak(Path::new("unused"), &options, &mut out).await.unwrap();
    let text = String::from_utf8(out).unwrap();
    assert!(is_sound && text.starts_with("soak of memory over 3 runtimes for 10 s, seed 4711\n"), "{text}");
    let last = text.lines().last().unwrap_or_default();
    assert!(last.ends_with(": nothing found"), "{text}");
    assert!(!last.contains(", 0 "), "every kind of event must have happened at least once: {text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn naive_blind_delete_shows_its_anomalies_and_the_report_has_every_step() {
    let text = report(&options("naive-blind-delete", 120, 101)).await;
    let found = text.lines().find(|line| line.starts_with("found: ")).expect("the report names the anomalies");
    assert!(found.contains("InLeaseOverlap") || found.contains("Stolen"), "{found}");
    let times: Vec<f64> =
        text.lines().filter_map(|line| line.strip_prefix("  ")?.split_once(" s  ")?.0.trim().parse().ok()).collect();
    assert!(times.len() > 3 && times.is_sorted(), "the steps have times: {text}");
    assert!(text.contains("as documented for naive-blind-delete: a late release deletes"), "{text}");
    assert!(!text.contains("shrinking"), "a documented anomaly is not shrunk by default: {text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn naive_getset_shows_its_anomalies_and_replays_and_history_are_as_requested() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("history.jsonl");
    let text =
        report(&SoakOptions { replays: Some(2), history: Some(file.clone()), ..options("naive-getset", 120, 101) })
            .await;
    let replays = text.lines().filter(|line| line.starts_with("shrinking, replay ")).count();
    assert!((1..=2).contains(&replays), "{text}");

    let found = text.lines().find_map(|line| line.strip_prefix("found: ")).expect("the report names the anomalies");
    let events = read_jsonl(BufReader::new(std::fs::File::open(&file).unwrap())).unwrap();
    for anomaly in [Anomaly::InLeaseOverlap, Anomaly::Stolen, Anomaly::DishonestOutcome] {
        let is_seen = !anomaly.find(&events).is_empty();
        assert_eq!(is_seen, found.contains(&anomaly.to_string()), "{anomaly} in {found}");
    }
}
