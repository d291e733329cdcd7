//! What an operator sees of a lock's life: log events and metrics, without secrets.

use std::collections::{BTreeMap, BTreeSet};

use lock_core::backend::Backend;
use lock_core::{Lease, Locks, LossReason, Options, Release};
use lock_testkit::RedisServer;
use lock_testkit::support::{eventually, soon};
use metrics_util::debugging::DebuggingRecorder;
use tracing::Level;

use crate::fixture::{SHORT_TTL, token_at};
use crate::log::Log;

const PASSWORD: &str = "correct-horse";
const KEY: &str = "mail/ann@example.org";
/// `printf mail/ann@example.org | sha256sum | cut -c 1-16`
const HASH: &str = "e2314cf57fe70b4d";

/// Lets a lock be awaited, acquired, renewed, released and lost. Returns what must not be logged.
async fn live(server: &RedisServer, hashed_keys: bool, log: &Log) -> Vec<String> {
    let options = Options::new().with_lease(Lease::renewed(SHORT_TTL)).with_hashed_keys(hashed_keys);
    let [first, second] =
        [0; 2].map(|_| async { Locks::with_options(token_at(&server.url()).await.unwrap(), options.clone()) });
    let (first, second) = (first.await, second.await);
    let has_logged = async |text: &str| eventually(text, async || log.lines().iter().any(|l| l.contains(text))).await;

    let guard = first.lock(KEY).unwrap().acquire().await.unwrap();
    let claim: String = server.command(&["GET", &format!("hasp:{KEY}")]).unwrap();
    let owner = guard.grant().claim.owner.bits();
    let waiting = second.lock(KEY).unwrap();
    let waiting = tokio::spawn(async move { waiting.acquire().await.unwrap() });
    has_logged("waiting for a lock").await;
    has_logged("a lock is renewed").await;
    assert_eq!(guard.release().await.unwrap(), Release::Released);
    let guard = soon(waiting).await.unwrap();
    let key = guard.key().clone();
    first.backend().force_release(&key).await.unwrap();
    assert_eq!(soon(guard.lost()).await, LossReason::NotHeld);
    drop(guard);
    first.shutdown().await.unwrap();
    second.shutdown().await.unwrap();
    vec![
        PASSWORD.to_owned(),
        claim,
        format!("{owner:032x}"),
        owner.to_string(),
        format!("{:04x}\u{2026}", owner >> 112),
    ]
}

#[tokio::test]
async fn a_locks_life_is_logged_without_secrets() {
    for (hashed, key) in [(false, KEY), (true, HASH)] {
        let server = RedisServer::builder().password(PASSWORD).start().unwrap();
        let log = Log::new(Level::TRACE);
        let _until_the_end = log.start();
        let mut secrets = live(&server, hashed, &log).await;
        secrets.extend(hashed.then(|| KEY.to_owned()));
        let lines = log.lines();
        for secret in &secrets {
            assert!(!lines.iter().any(|line| line.contains(secret)), "{secret}: {lines:#?}");
        }

        let expected = [
            ("DEBUG acquire", &[][..]),
            ("DEBUG waiting for a lock", &["holder"]),
            ("DEBUG a lock is held", &["token", "waited", "ttl"]),
            ("TRACE a lock is renewed", &["remaining"]),
            ("DEBUG a release is confirmed", &["outcome", "held"]),
            ("DEBUG a renewal failed", &["error"]),
            ("WARN a lock is lost; the work that it guards must stop", &["token", "reason", "held", "error"]),
        ];
        for (event, fields) in expected {
            let start = format!("{event} key={key} backend=\"redis-token\"");
            let line = lines.iter().find(|line| line.starts_with(&start));
            let line = line.unwrap_or_else(|| panic!("{start}: {lines:#?}"));
            for field in fields {
                assert!(line.contains(&format!(" {field}=")), "{field}: {line}");
            }
        }
    }
}

#[tokio::test]
async fn the_metrics_have_these_names_and_labels() {
    let server = RedisServer::start().unwrap();
    let recorder = DebuggingRecorder::new();
    let _until_the_end = metrics::set_default_local_recorder(&recorder);
    let log = Log::new(Level::TRACE);
    let _until_the_end = log.start();
    live(&server, false, &log).await;
    let mut seen = BTreeMap::<_, BTreeSet<_>>::new();
    for (key, unit, description, _) in recorder.snapshotter().snapshot().into_vec() {
        let (_, key) = key.into_parts();
        assert!(unit.is_some() && description.is_some(), "{key}");
        assert!(key.labels().any(|label| (label.key(), label.value()) == ("backend", "redis-token")), "{key}");
        let others = key.labels().filter(|label| label.key() != "backend");
        let others = others.map(|label| format!("{}={}", label.key(), label.value()));
        seen.entry(key.name().to_owned()).or_default().extend(others);
    }
    let seen: Vec<_> =
        seen.into_iter().map(|(name, labels)| (name, labels.into_iter().collect::<Vec<_>>().join(" "))).collect();
    let expected = [
        ("hasp_acquire_duration_seconds", "outcome=acquired outcome=busy outcome=cancelled outcome=failed"),
        ("hasp_hold_duration_seconds", "end=expired end=lost end=released end=shut_down"),
        ("hasp_keeper_lag_seconds", ""),
        ("hasp_locks_held", ""),
        ("hasp_losses_total", "reason=expired reason=max_hold reason=not_held"),
        ("hasp_pending_releases", ""),
        ("hasp_releases_total", "outcome=not_held outcome=released outcome=unconfirmed"),
        ("hasp_renewal_margin_ratio", ""),
        ("hasp_renewals_total", "outcome=failed outcome=not_held outcome=renewed"),
        ("hasp_store_errors_total", "kind=backend kind=invalid kind=rejected kind=unavailable"),
        ("hasp_waiters", ""),
    ];
    assert_eq!(seen, expected.map(|(name, labels)| (name.to_owned(), labels.to_owned())));
}
