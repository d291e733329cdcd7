//! Sessions that are silent, that end, or that another client ends (S56, S59).

use std::sync::Arc;

use lock_core::backend::{Backend, Stop};
use lock_core::{Effect, ErrorKind, Lease, LossReason, Moment, Release};
use lock_testkit::support::{TEST_LIMIT, acquire, acquire_with_retries, eventually, renewed_claim};
use lock_testkit::tier::quick_or_full;
use tokio::time::{sleep, timeout};
use zookeeper_client::Client;

use crate::fixture::{
    Fixture, LONG_SESSION, SHORT_SESSION, claim, connector, locks, make_path, millis, nodes, open, patient,
};

/// Another client with the same session id and password closes the session while the holder is cut off.
#[tokio::test(flavor = "multi_thread")]
async fn a_session_closed_by_another_client_is_an_immediate_loss() {
    // The deadline is far away and nothing renews the lease, so only the server's answer can report the loss.
    let fixture = Fixture::new().await;
    let proxy = &fixture.proxy;
    let twin = connector().with_detached().connect(&fixture.hosts()).await.unwrap().into_session();
    let options = patient().with_connector(connector().with_session(twin.clone()));
    let ours = open(&fixture.proxy_hosts(), options).await;
    let lock = locks(&ours).lock("twin").unwrap().with_lease(Lease::fixed(LONG_SESSION / 2));
    let guard = lock.acquire().await.unwrap();

    proxy.refuse_connections();
    proxy.cut_connections();
    let twin = connector().with_session(twin).connect(&fixture.hosts()).await.unwrap();
    let mut states = twin.state_watcher();
    drop(twin);
    while !states.peek_state().is_terminated() {
        states.changed().await;
    }
    proxy.accept_connections().unwrap();
    assert_eq!(timeout(TEST_LIMIT, guard.lost()).await.unwrap(), LossReason::NotHeld);
    assert!(!guard.is_held());
}

/// The client library would keep the request for the next connection.
#[tokio::test(flavor = "multi_thread")]
async fn requests_without_a_connection_are_never_sent() {
    let fixture = Fixture::new().await;
    let admin = fixture.admin().await;
    let config = patient().with_request_limit(millis(300));
    let ours = open(&fixture.proxy_hosts(), config).await;
    make_path(&fixture.direct().await, "never").await;
    fixture.proxy.refuse_connections();
    fixture.proxy.cut_connections();
    // The first request may be in flight when the connection breaks.
    let is_noticed = async || ours.try_acquire(&claim("noticed")).await.unwrap_err().effect() == Effect::None;
    eventually("the client notices", is_noticed).await;
    let error = ours.try_acquire(&claim("never")).await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::None));
    assert!(error.to_string().contains("for 300ms"), "{error}");
    fixture.proxy.accept_connections().unwrap();
    // This uses the same session, so an earlier request would have arrived before it.
    let back = claim("back");
    eventually("the client is connected again", async || {
        ours.try_acquire(&back).await.is_ok_and(|grant| grant.is_some())
    })
    .await;
    assert!(nodes(&admin, "/hasp/never").await.is_empty());
}

/// A silence that is shorter than the lease loses no lock.
#[tokio::test(flavor = "multi_thread")]
async fn a_silence_of_a_quarter_of_the_timeout_loses_no_lock() {
    let fixture = Fixture::new().await;
    let (ours, theirs) = (fixture.expiring().await, fixture.direct().await);
    let guard = locks(&ours).lock("quarter").unwrap().acquire().await.unwrap();
    fixture.proxy.black_hole();
    sleep(SHORT_SESSION / 4).await;
    fixture.proxy.heal();
    let before = guard.deadline();
    eventually("the lock is renewed", async || guard.deadline() > before).await;
    assert!(guard.is_held());
    assert!(theirs.try_acquire(&claim("quarter")).await.unwrap().is_none());
    assert_eq!(guard.release().await.unwrap(), Release::Released);
}

/// A lease is at most half the session's timeout. So the lock is lost on time, by the holder's own clock. The session
/// lives on and keeps the node until the keeper releases the lock.
#[tokio::test(flavor = "multi_thread")]
async fn a_silence_of_half_the_timeout_is_a_loss_on_time_and_the_session_survives() {
    let fixture = Fixture::new().await;
    let (ours, theirs, admin) = (fixture.expiring().await, fixture.direct().await, fixture.admin().await);
    let guard = locks(&ours).lock("half").unwrap().acquire().await.unwrap();
    let session = owner(&admin, "half").await;
    fixture.proxy.black_hole();
    let loss = timeout(TEST_LIMIT, guard.lost()).await.unwrap();
    assert!(Moment::now() >= guard.deadline());
    assert_eq!(loss, LossReason::Expired);
    assert_eq!(nodes(&admin, "/hasp/half").await.len(), 1, "the session outlives the lease");
    fixture.proxy.heal();
    let (_, next) = take_when_free(&theirs, "half").await;
    assert!(next >= guard.deadline());
    drop(acquire(&ours, &claim("half-after")).await);
    assert_eq!(owner(&admin, "half-after").await, session, "a session that lives is used again");
}

/// Just after a silence, an answer proves little. A fixed lease is granted only when it is certain to last.
#[tokio::test(flavor = "multi_thread")]
async fn after_a_silence_a_grant_waits_for_a_second_proof() {
    let fixture = Fixture::new().await;
    let (ours, admin) = (fixture.expiring().await, fixture.admin().await);
    let mut long = claim("silence");
    long.lease = Lease::fixed(SHORT_SESSION / 2);
    let before = acquire(&ours, &claim("silence")).await;
    let session = owner(&admin, "silence").await;
    assert_eq!(ours.release(&before).await.unwrap(), Release::Released);
    fixture.proxy.black_hole();
    sleep(SHORT_SESSION * 5 / 8).await;
    let healed = Moment::now();
    fixture.proxy.heal();
    let grant = acquire_with_retries(&ours, &long).await;
    assert_eq!(owner(&admin, "silence").await, session, "the silence was shorter than the timeout");
    assert_eq!(grant.ttl, SHORT_SESSION / 2);
    assert!(grant.sent_at.saturating_duration_since(healed) >= SHORT_SESSION / 4, "granted on the first answer");
}

/// No caller used the session for longer than its timeout, but its heartbeats went on.
#[tokio::test(flavor = "multi_thread")]
async fn an_idle_session_grants_at_once() {
    let fixture = Fixture::new().await;
    let ours = fixture.expiring().await;
    make_path(&ours, "idle").await;
    sleep(SHORT_SESSION).await;
    acquire(&ours, &claim("idle")).await;
    assert_eq!(fixture.proxy.count("multi"), 0, "the grant waited for a second answer");
}

/// The server ends the session long after the holder has lost the lock, and later claims get a new session.
#[tokio::test(flavor = "multi_thread")]
async fn a_silence_beyond_the_timeout_is_a_loss_on_time_and_a_new_session_follows() {
    let fixture = Fixture::new().await;
    let (ours, theirs, admin) = (fixture.expiring().await, fixture.direct().await, fixture.admin().await);
    let locks = locks(&ours);
    let guard = locks.lock("twice").unwrap().acquire().await.unwrap();
    let session = owner(&admin, "twice").await;
    fixture.proxy.black_hole();
    let began = Moment::now();
    let (_, next) = take_when_free(&theirs, "twice").await;
    assert!(!guard.is_held() && next >= guard.deadline(), "granted to another before the holder's deadline");
    assert_eq!(guard.lost().await, LossReason::Expired);
    // After the shorter silence the server reports the end. After the longer one the client has assumed it.
    sleep(began.saturating_add(SHORT_SESSION * quick_or_full(1, 2)).remaining()).await;
    fixture.proxy.heal();

    let later = locks.lock("later").unwrap().acquire().await.unwrap();
    assert!(later.is_held());
    assert_ne!(owner(&admin, "later").await, session);
    assert_eq!(guard.release().await.unwrap(), Release::NotHeld);
    assert_eq!(later.release().await.unwrap(), Release::Released);
    // The late release did not affect the new holder.
    assert_eq!(nodes(&admin, "/hasp/twice").await.len(), 1);
}

/// The server ends the session of a waiter, and with it the waiter's node. The waiter must enter the queue again and
/// get the lock only when it is the first.
#[tokio::test(flavor = "multi_thread")]
async fn a_waiter_whose_session_has_ended_enters_the_queue_again() {
    let fixture = Fixture::new().await;
    let (ours, theirs, admin) = (fixture.expiring().await, fixture.direct().await, fixture.admin().await);
    let held = acquire(&theirs, &claim("outlived")).await;
    let queued = async || nodes(&admin, "/hasp/outlived").await.len();
    let lock = locks(&ours).lock("outlived").unwrap();
    let waiter = tokio::spawn(async move { lock.acquire().await });
    eventually("the claim waits", async || queued().await == 2).await;
    fixture.proxy.black_hole();
    eventually("its node ends with its session", async || queued().await == 1).await;
    fixture.proxy.heal();
    eventually("the claim waits again", async || queued().await == 2).await;
    assert!(!waiter.is_finished(), "granted although the lock is held");
    assert_eq!(theirs.release(&held).await.unwrap(), Release::Released);
    let guard = timeout(TEST_LIMIT, waiter).await.unwrap().unwrap().unwrap();
    assert_eq!(guard.release().await.unwrap(), Release::Released);
    eventually("the queue is empty", async || queued().await == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_restart_with_its_data_loses_no_lock() {
    let fixture = Fixture::private(1);
    let (ours, theirs) = (fixture.direct().await, fixture.direct().await);
    let held = acquire(&ours, &claim("restart")).await;
    fixture.ensemble.restart(0).unwrap();
    let seen = async || theirs.inspect(&held.claim.key).await.is_ok_and(|seen| seen.held);
    eventually("the lock is seen again", seen).await;
    let renewed = async || ours.renew(&[lock_core::backend::Renew::new(&held, held.ttl)]).await[0].is_ok();
    eventually("the lock is renewed", renewed).await;
    assert_eq!(ours.release(&held).await.unwrap(), Release::Released);
}

/// A process drops its backend while other clients wait. The session must end at once and not after its timeout.
#[tokio::test(flavor = "multi_thread")]
async fn a_backend_that_is_dropped_ends_its_session() {
    let fixture = Fixture::new().await;
    let (ours, admin) = (fixture.direct().await, fixture.admin().await);
    let held = acquire(&ours, &claim("dropped")).await;
    drop((held, ours));
    eventually("the node is deleted", async || nodes(&admin, "/hasp/dropped").await.is_empty()).await;
}

/// Another user of the backend closes it. The session ends after its last use: a grant, a waiter, and then the grant of
/// that waiter.
#[tokio::test(flavor = "multi_thread")]
async fn a_session_that_is_in_use_when_the_backend_is_closed_ends_with_its_last_use() {
    let fixture = Fixture::new().await;
    let (ours, theirs, admin) = (fixture.proxied().await, fixture.direct().await, fixture.admin().await);
    let held = acquire(&ours, &claim("held")).await;
    let wanted = acquire(&theirs, &claim("wanted")).await;
    let session = owner(&admin, "held").await;
    let stop = Stop::new();
    let waiter = tokio::spawn({
        let (ours, stop) = (Arc::clone(&ours), stop.clone());
        async move { ours.acquire(&claim("wanted"), &stop).await }
    });
    eventually("the claim waits", async || stop.is_waiting()).await;
    ours.close().await.unwrap();
    let before = fixture.proxy.count("sync");
    eventually("its heartbeats go on", async || fixture.proxy.count("sync") > before).await;
    assert!(ours.renew(&[lock_core::backend::Renew::new(&held, held.ttl)]).await[0].is_ok());
    assert_eq!(owner(&admin, "held").await, session);
    assert_eq!(ours.release(&held).await.unwrap(), Release::Released);
    assert_eq!(sessions(&fixture), 1);
    assert_eq!(theirs.release(&wanted).await.unwrap(), Release::Released);
    let next = timeout(TEST_LIMIT, waiter).await.unwrap().unwrap().unwrap().expect("the wait was not stopped");
    assert_eq!(owner(&admin, "wanted").await, session);
    // A new claim gets a new session, which ends when the backend is closed again.
    let again = acquire(&ours, &claim("again")).await;
    assert_eq!(sessions(&fixture), 2);
    assert_eq!(ours.release(&next).await.unwrap(), Release::Released);
    eventually("the session ends", async || sessions(&fixture) == 1).await;
    assert_eq!(ours.release(&again).await.unwrap(), Release::Released);
    ours.close().await.unwrap();
    assert_eq!(sessions(&fixture), 0);
}

/// After a shutdown, a guard may be released late and a lock may be inspected.
#[tokio::test(flavor = "multi_thread")]
async fn a_call_on_a_closed_backend_leaves_no_session_behind() {
    let fixture = Fixture::new().await;
    let ours = fixture.proxied().await;
    let held = acquire(&ours, &claim("late")).await;
    assert_eq!(ours.release(&held).await.unwrap(), Release::Released);
    ours.close().await.unwrap();
    assert_eq!(ours.release(&held).await.unwrap(), Release::NotHeld);
    assert!(!ours.inspect(&held.claim.key).await.unwrap().held);
    assert!(ours.list("").await.unwrap().is_empty());
    assert_eq!(ours.force_release(&held.claim.key).await.unwrap(), Release::NotHeld);
    ours.abandon(&held.claim).await.unwrap();
    drop(held);
    eventually("the sessions end", async || sessions(&fixture) == 0).await;
    // A claim gets a session that stays open.
    let again = acquire(&ours, &claim("again")).await;
    assert_eq!(ours.release(&again).await.unwrap(), Release::Released);
    drop(again);
    assert!(!ours.inspect(&claim("late").key).await.unwrap().held);
    assert_eq!(sessions(&fixture), 1);
}

/// The number of open sessions behind the proxy, if none has reconnected.
fn sessions(fixture: &Fixture) -> u64 {
    let closed = fixture.proxy.count("closeSession");
    fixture.proxy.count("connect") - closed
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renewed_lease_is_half_the_session_and_a_longer_fixed_one_is_refused() {
    let fixture = Fixture::new().await;
    let ours = fixture.direct().await;
    let grant = acquire(&ours, &renewed_claim("renewed", LONG_SESSION)).await;
    assert_eq!(grant.ttl, LONG_SESSION / 2);
    for (ttl, granted) in [(LONG_SESSION / 2, true), (LONG_SESSION / 2 + millis(1), false)] {
        let mut claim = claim("fixed");
        claim.lease = Lease::fixed(ttl);
        match ours.try_acquire(&claim).await {
            Ok(grant) => assert!(granted && ours.release(&grant.unwrap()).await.unwrap() == Release::Released),
            Err(error) => {
                assert!(!granted, "{error}");
                assert_eq!(error.kind(), ErrorKind::InvalidInput);
                assert!(error.to_string().contains("half of the session's timeout"), "{error}");
            }
        }
    }
    // An extension cannot exceed half of the timeout either.
    let locks = locks(&ours);
    let guard = locks.lock("extended").unwrap().with_lease(Lease::fixed(LONG_SESSION / 4)).acquire().await.unwrap();
    let error = guard.extend(LONG_SESSION).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidInput, "{error}");
    let guard =
        locks.lock("extended-less").unwrap().with_lease(Lease::fixed(LONG_SESSION / 4)).acquire().await.unwrap();
    let before = guard.deadline();
    guard.extend(LONG_SESSION / 2).await.unwrap();
    assert!(guard.deadline() > before);
}

/// Waits for a lock. Also returns when it was granted.
async fn take_when_free(backend: &Arc<dyn Backend>, name: &str) -> (lock_core::backend::Grant, Moment) {
    let stop = Stop::new();
    let grant = timeout(TEST_LIMIT, backend.acquire(&claim(name), &stop)).await.expect("the lock becomes free");
    (grant.expect("the server runs").expect("the wait was not stopped"), Moment::now())
}

/// The session that owns the first node of a lock.
async fn owner(admin: &Client, name: &str) -> i64 {
    let path = format!("/hasp/{name}");
    let first = nodes(admin, &path).await.into_iter().min().expect("the lock is held");
    admin
        .check_stat(&format!("{path}/{first}"))
        .await
        .expect("the server runs")
        .expect("the lock is held")
        .ephemeral_owner
}
