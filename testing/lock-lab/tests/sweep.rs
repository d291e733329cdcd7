//! The aimed sweep finds nothing in the sound strategies, and the sweep finds the flaws of others.

use std::collections::HashSet;
use std::fmt::Debug;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use futures_util::TryStreamExt;
use futures_util::future::join_all;
use lock_core::backend::{Claim, Grant, Stop, async_trait};
use lock_core::{Effect, Error, Mode, Release, Result};
use lock_lab::mutation;
use lock_lab::named;
use lock_lab::sweep::{self, Subject};
use lock_naive::{BlindDelete, NaiveOptions};
use lock_stores::endpoint::Endpoint;
use lock_stores::flawed::{Flaw, SharedBackend, with_flaw};
use lock_testkit::history::Anomaly;
use lock_testkit::sweep::{Protocol, Sweep, Target, on_servers};
use lock_testkit::{RedisServer, repetition};
use tokio::sync::Mutex;

/// Each sweep uses all cores.
static ALONE: Mutex<()> = Mutex::const_new(());

#[tokio::test(flavor = "multi_thread")]
async fn no_sound_strategy_has_a_violation() {
    has_no_violation(Subject::all()).await;
}

#[cfg(feature = "kubernetes")]
mod on_kubernetes {
    #[tokio::test(flavor = "multi_thread")]
    async fn there_is_no_violation() {
        super::has_no_violation(super::Subject::of(super::named::one("kubernetes").unwrap())).await;
    }
}

async fn has_no_violation(subjects: Vec<Subject>) {
    let _alone = ALONE.lock().await;
    let mut reports = sweep::run(subjects, sweep::quick());
    while let Some((subject, report)) = reports.try_next().await.expect("the servers start") {
        if let Some(failure) = report.failures.first() {
            panic!("{failure}To repeat it: {}", subject.command(&failure.case));
        }
        assert!(report.runs[0] > report.unreached, "{subject}: {report:?}");
        for _ in 0..report.repeated {
            repetition::report(format_args!("an undisturbed plot of {subject}"), "a call failed");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sweep_detects_its_mutants() {
    let _alone = ALONE.lock().await;
    for (mutant, found) in mutation::sweep().await.unwrap() {
        assert!(found.is_some(), "{mutant:?} goes undetected, or fails without a disturbance");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backend_with_an_unknown_protocol_is_disturbed_too() {
    let _alone = ALONE.lock().await;
    let server = RedisServer::start().unwrap();
    let target = on_servers(Protocol::Other, vec![server.addr()], async |at: Vec<_>, limit| {
        BlindDelete::connect_with(&format!("redis://{}", at[0]), NaiveOptions::new().with_request_limit(limit)).await
    });
    let mut sweep = Sweep::new();
    (sweep.plot, sweep.disturbances, sweep.max_failures) = (Some("queue".to_owned()), &["late:5"], 1);
    let report = sweep.run(target).await.unwrap();
    let failure = report.failures.first().expect("a late DEL removes the lock of the next holder");
    assert!(failure.case.to_string().ends_with("/late:5"), "{failure}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backend_that_bypasses_the_proxies_is_an_error() {
    let memory = lock_memory::Memory::new();
    let target = on_servers(Protocol::Other, Vec::new(), move |_, _| std::future::ready(Ok(memory.clone())));
    let error = Sweep::new().run(target).await.unwrap_err().to_string();
    assert!(error.contains("sends no request"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_without_a_script_is_not_reached() {
    let server = RedisServer::start().unwrap();
    let target = on_servers(Protocol::Redis, vec![server.addr()], async |at: Vec<_>, limit| {
        BlindDelete::connect_with(&format!("redis://{}", at[0]), NaiveOptions::new().with_request_limit(limit)).await
    });
    for (case, is_reached) in [("free,a/SET/1/cut", true), ("free,a/SET/1/refused:SET", false)] {
        let outcome = Sweep::repeat(Arc::clone(&target), case.parse().unwrap()).await.unwrap();
        assert_eq!(outcome.is_reached, is_reached, "{outcome}");
    }
}

/// A server that lacks the script of a batch is tested for shards again, with more requests than the whole plot has.
#[tokio::test(flavor = "multi_thread")]
async fn the_cases_come_from_a_server_that_has_its_scripts() {
    let _alone = ALONE.lock().await;
    let mut sweep = Sweep::new();
    (sweep.plot, sweep.disturbances) = (Some("batch".to_owned()), &["cut"]);
    let report = sweep.run(start("redis-token", "direct").await.1).await.unwrap();
    assert!(report.failures.is_empty() && report.runs[0] > report.unreached, "{report:?}");
}

/// The clients of the second sweep send only the digest.
#[tokio::test(flavor = "multi_thread")]
async fn a_command_is_refused_in_a_script_that_an_earlier_sweep_has_loaded() {
    let target = start("redis-token", "direct").await.1;
    Sweep::repeat(Arc::clone(&target), "free".parse().unwrap()).await.unwrap();
    let outcome = Sweep::repeat(target, "free,a/EVALSHA/1/refused:SET".parse().unwrap()).await.unwrap();
    assert!(outcome.is_reached, "{outcome}");
}

/// The request arrives while another client holds the lock, or when the lock is free again.
#[tokio::test(flavor = "multi_thread")]
async fn a_late_acquire_replaces_no_holder_and_leaves_nothing() {
    let cases = ["queue,a/EVALSHA/1/late:5", "free,a/EVALSHA/1/late:4"];
    join_all(["redis-token", "redis-reentrant", "redis-fair"].map(|strategy| passes(strategy, "direct", &cases))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_subscription_stays_after_a_failed_request_or_a_slot_move() {
    tokio::join!(
        passes("redis-reentrant", "direct", &["expiry,b/UNSUBSCRIBE/1/error:loading"]),
        passes("redis-token", "cluster", &["cancel,b/MULTI/1/error:loading", "queue,b/EXEC/1/late:7"]),
        passes("redis-token", "cluster-unsharded", &["queue,a/EVALSHA/2/event:slot-move"]),
    );
}

/// `b` comes between the two requests of `a`, where a set without an order would deadlock.
#[tokio::test(flavor = "multi_thread")]
async fn sets_in_opposite_orders_do_not_deadlock() {
    passes("redis-token", "direct", &["all,a/EVALSHA/2/late:2"]).await;
}

/// The first request of `a` goes alone. Its second acquires the other locks, and its third renews them.
#[tokio::test(flavor = "multi_thread")]
async fn a_batch_may_be_lost_late_or_partly_refused() {
    let cases = [
        "batch,a/EVALSHA/2/reply-lost",
        "batch,a/EVALSHA/2/late:5",
        "batch,a/EVALSHA/2/cancel",
        "batch,a/EVALSHA/3/lost",
        "batch,b/EVALSHA/2/refused:SET",
        "batch,b/EVALSHA/2/refused:PTTL",
    ];
    passes("redis-token", "direct", &cases).await;
}

/// The write of the record has an unknown effect, or arrives after another one. Or the record cannot be read.
#[tokio::test(flavor = "multi_thread")]
async fn a_failed_request_for_a_record_neither_repeats_nor_skips_a_job_wrongly() {
    let cases = ["at-most-once,a/EVALSHA/1/reply-lost", "at-most-once,a/EVALSHA/1/late:4", "at-least-once,b/GET/1/cut"];
    passes("redis-token", "direct", &cases).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_plays_no_plot_whose_record_or_mode_it_lacks() {
    let target = Subject::of(named::one("postgres-advisory").unwrap())[0].start().await.unwrap();
    for plot in ["at-most-once", "at-least-once", "shared", "permits"] {
        let mut sweep = Sweep::new();
        sweep.plot = Some(plot.to_owned());
        let report = sweep.run(Arc::clone(&target)).await.unwrap();
        assert_eq!((report.runs, report.failures.len()), (vec![0], 0), "{plot}");
        let error = Sweep::repeat(Arc::clone(&target), plot.parse().unwrap()).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidInput, "{error}");
    }
}

/// On an overloaded machine, clients that all retried at once would keep each other from connecting.
#[tokio::test(flavor = "multi_thread")]
async fn clients_that_cannot_connect_retry_one_at_a_time() {
    static REFUSED: Mutex<Option<HashSet<u16>>> = Mutex::const_new(None);
    static RETRYING: Mutex<()> = Mutex::const_new(());

    let server = RedisServer::start().unwrap();
    let target =
        on_servers(Protocol::Redis, vec![server.addr()], async |at: Vec<std::net::SocketAddr>, request_limit| {
            // The rival connects first, and only once. Each other client fails at its first attempt.
            let is_refused = REFUSED.lock().await.as_mut().map(|ports| ports.insert(at[0].port()));
            if is_refused == Some(true) {
                return Err(Error::new(
                    lock_core::ErrorKind::Unavailable,
                    Effect::None,
                    "busy",
                    "connect",
                    "no answer",
                ));
            }
            let _alone = RETRYING.try_lock().expect("no other client retries");
            // Longer than the pause between the starts of two runs.
            tokio::time::sleep(Duration::from_millis(600)).await;
            let endpoint = Endpoint::new(vec![format!("redis://{}", at[0])], &lock_memory::Memory::new());
            let backend = named::one("redis-token").unwrap().backend(&Endpoint { request_limit, ..endpoint }).await?;
            REFUSED.lock().await.get_or_insert_default().remove(&at[0].port());
            Ok(backend)
        });
    let mut sweep = sweep::quick();
    (sweep.plot, sweep.disturbances) = (Some("free".to_owned()), &["cut", "lost", "reply-lost"]);
    let report = sweep.run(target).await.unwrap();
    assert!(report.runs[0] > 1 && report.failures.is_empty(), "{report:?}");
}

/// In `permits` only the rival is a writer.
#[tokio::test(flavor = "multi_thread")]
async fn the_plots_detect_a_writer_beside_a_group_a_permit_too_many_and_a_missing_hold() {
    let overlap = Anomaly::InLeaseOverlap.summary();
    tokio::join!(
        detects(GroupFlaw::WriterReads, "shared", overlap),
        detects(GroupFlaw::WriterReads, "permits", overlap),
        detects(GroupFlaw::OneMore, "permits", overlap),
        detects(GroupFlaw::ForgetsB, "shared", "relies on the lock as one of 2"),
        detects(GroupFlaw::LateReleaseEndsAll, "permit-expiry", overlap),
    );
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum GroupFlaw {
    /// A writer is sent as a reader.
    WriterReads,
    /// A semaphore has one permit more than its size.
    OneMore,
    /// The store forgets the hold of client `b`, and keeps the others.
    ForgetsB,
    /// The release of a hold that has ended ends the others.
    LateReleaseEndsAll,
}

#[async_trait]
impl Flaw for GroupFlaw {
    fn claim(&self, claim: &Claim) -> Claim {
        claim.clone().with_mode(match (self, claim.mode) {
            (Self::WriterReads, Mode::Exclusive) => Mode::Shared,
            (Self::OneMore, Mode::Permit { of }) => Mode::Permit { of: of.saturating_add(1) },
            (_, mode) => mode,
        })
    }

    async fn granted(&self, inner: &SharedBackend, grant: Grant) -> Result<Grant> {
        if *self == Self::ForgetsB && grant.claim.label.as_deref() == Some("b") {
            inner.release(&grant).await?;
        }
        Ok(grant)
    }

    async fn release(&self, inner: &SharedBackend, grant: &Grant) -> Result<Release> {
        match inner.release(grant).await? {
            Release::NotHeld if *self == Self::LateReleaseEndsAll => inner.force_release(&grant.claim.key).await,
            answer => Ok(answer),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_plots_detect_a_call_that_does_not_survive_a_short_disturbance() {
    tokio::join!(
        detects(FinalErrors, "elect,b/step-2/1/outage", "b names a wrong cause"),
        detects(FinalErrors, "elect,b/step-2/1/error:full", "b names a wrong cause"),
        detects(FinalErrors, "free,a/step-1/1/torn", "a names a wrong cause"),
        detects(FinalErrors, "free,a/step-1/1/pause", "a names a wrong cause"),
        // The first request of the step reads the record.
        detects(FinalErrors, "at-least-once,b/step-5/2/error:loading", "the job has succeeded 2 times"),
    );
}

/// No error of an acquisition is retried.
#[derive(Clone, Copy, Debug)]
struct FinalErrors;

impl FinalErrors {
    fn of(error: Error) -> Error {
        Error::new(lock_core::ErrorKind::Backend, error.effect(), "mutant", "acquire", "it failed").with_source(error)
    }
}

#[async_trait]
impl Flaw for FinalErrors {
    async fn try_acquire(&self, inner: &SharedBackend, claim: &Claim) -> Result<Option<Grant>> {
        inner.try_acquire(claim).await.map_err(Self::of)
    }

    async fn acquire(&self, inner: &SharedBackend, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        inner.acquire(claim, stop).await.map_err(Self::of)
    }
}

/// Plays a case on `Fair` with a flaw, and expects a violation with this text.
async fn detects(flaw: impl Flaw + Copy + Debug, case: &str, text: &str) {
    let server = RedisServer::start().expect("the server starts");
    let target = on_servers(Protocol::Redis, vec![server.addr()], move |at, request_limit| async move {
        let endpoint = Endpoint::new(vec![format!("redis://{}", at[0])], &lock_memory::Memory::new());
        let fair = named::one("redis-fair").expect("the strategy exists");
        Ok(with_flaw(fair.backend(&Endpoint { request_limit, ..endpoint }).await?, flaw))
    });
    // On a busy machine, a lease may end before the flaw shows.
    for tries in (0..5).rev() {
        let outcome = Sweep::repeat(Arc::clone(&target), case.parse().expect("the case is valid")).await;
        let outcome = outcome.expect("the clients connect");
        if outcome.violations.iter().any(|violation| violation.contains(text)) {
            return;
        }
        assert!(tries > 0, "{flaw:?} goes undetected: {outcome}");
        repetition::report(format_args!("{case} with {flaw:?}"), "it did not show the flaw");
    }
}

async fn start(strategy: &str, way: &str) -> (Subject, Arc<dyn Target>) {
    let ways = Subject::of(named::one(strategy).expect("the strategy exists"));
    let subject = ways.into_iter().find(|subject| subject.way() == way).expect("the way exists");
    let target = subject.start().await.expect("the servers start");
    (subject, target)
}

/// Plays cases that the aimed sweep lacks.
async fn passes(strategy: &str, way: &str, cases: &[&str]) {
    let (subject, target) = start(strategy, way).await;
    join_all(cases.iter().map(async |case| {
        // On a busy machine, a run may take a course that lacks the message.
        for _ in 0..5 {
            let parsed = case.parse().expect("the case is valid");
            let outcome = Sweep::repeat(Arc::clone(&target), parsed).await.expect("the clients connect");
            assert!(outcome.violations.is_empty(), "{subject}: {outcome}");
            if outcome.is_reached {
                return;
            }
            repetition::report(format_args!("{case} with {subject}"), "its message was not sent");
        }
        panic!("{subject} does not reach {case}");
    }))
    .await;
}
