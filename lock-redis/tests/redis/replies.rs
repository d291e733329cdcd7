//! Replies that are lost, late or mixed up, and requests that arrive late.

use futures_util::future::join;
use lock_core::backend::Backend;
use lock_core::{Effect, ErrorKind, LossReason, Moment, Release};
use lock_redis::{Connection, Token, TokenOptions};
use lock_testkit::support::{TEST_LIMIT, eventually, fixed_claim, soon};

use crate::batches::{acquire_all, claims, try_all};
use crate::fixture::{Fixture, SHORT_TTL, key_of, long_limit, manager, millis, renewed, requests, with_each_strategy};

#[tokio::test]
async fn an_acquire_whose_reply_was_lost_counts_once() {
    let fixture = Fixture::new();
    for backend in fixture.each(TEST_LIMIT).await {
        let lost = fixture.proxy.when(requests(&*backend).acquire).lose_reply();
        // With a ttl of a minute, the retry must find the first grant: it cannot wait until that has expired.
        let guard = soon(renewed(&backend, millis(60_000)).lock("a").unwrap().acquire()).await.unwrap();
        assert_eq!(lost.times_seen(), 1);
        if backend.name() == "redis-reentrant" {
            assert_eq!(fixture.server.holds("a").unwrap(), [1]);
        }
        assert_eq!(guard.release().await.unwrap(), Release::Released);
        // `Locks` also abandons the claim after the release, because a copy of the first request could still arrive.
        eventually("the lock is free", async || !fixture.exists(&key_of(&*backend, "a"))).await;
    }
}

#[tokio::test]
async fn a_failed_acquire_leaves_no_hold() {
    let fixture = Fixture::new();
    for backend in fixture.each(TEST_LIMIT).await {
        let claim = fixed_claim("a", millis(60_000));
        for _ in 0..3 {
            let lost = fixture.proxy.when(requests(&*backend).acquire).lose_reply();
            let error = backend.try_acquire(&claim).await.unwrap_err();
            assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::Unknown));
            assert_eq!(lost.times_seen(), 1);
        }
        eventually("the connection is back", async || fixture.exists(&key_of(&*backend, "a"))).await;
        backend.abandon(&claim).await.unwrap();
        assert!(!fixture.exists(&key_of(&*backend, "a")));
    }
}

#[tokio::test]
async fn a_release_whose_reply_was_lost_ends_one_hold() {
    let fixture = Fixture::new();
    for backend in fixture.each(TEST_LIMIT).await {
        let locks = renewed(&backend, millis(5_000));
        let guard = soon(locks.lock("a").unwrap().acquire()).await.unwrap();
        let lost = fixture.proxy.when(requests(&*backend).release).lose_reply();
        let released = soon(guard.release()).await;
        assert_eq!(lost.times_seen(), 1);
        // The release returns the result of the repeated request, or an error if the result is unknown. It never
        // reports the lock as lost.
        match released {
            Ok(release) => assert_eq!(release, Release::Released),
            Err(error) => assert_eq!(error.kind(), ErrorKind::Unavailable),
        }
        assert!(!fixture.exists(&key_of(&*backend, "a")));
    }
}

#[tokio::test]
async fn a_late_release_does_not_end_the_next_hold_of_the_same_owner() {
    let fixture = Fixture::new();
    let backend = fixture.reentrant(TEST_LIMIT).await;
    let first = fixed_claim("a", millis(60_000));
    let grant = backend.try_acquire(&first).await.unwrap().unwrap();
    assert_eq!(backend.release(&grant).await.unwrap(), Release::Released);
    let second = lock_core::backend::Claim::new(first.key.clone(), first.owner, first.lease);
    backend.try_acquire(&second).await.unwrap().unwrap();
    assert_eq!(backend.release(&grant).await.unwrap(), Release::NotHeld);
    assert_eq!(fixture.server.holds("a").unwrap(), [1]);
}

#[tokio::test]
async fn after_a_failed_release_renewal_stops_and_the_key_expires() {
    with_each_strategy(TEST_LIMIT, async |fixture, backend| {
        let ttl = millis(900);
        let locks = renewed(&backend, ttl);
        let guard = soon(locks.lock("a").unwrap().acquire()).await.unwrap();
        let requests = requests(&*backend);
        let renewals = fixture.proxy.when(requests.renew).every_time().cut();
        let releases = fixture.proxy.when(requests.release).every_time().cut();
        soon(guard.release()).await.unwrap_err();
        releases.seen().await;
        eventually("the key is gone", async || !fixture.exists(&key_of(&*backend, "a"))).await;
        assert_eq!(renewals.times_seen(), 0);
    })
    .await;
}

#[tokio::test]
async fn a_renewal_without_a_reply_does_not_move_the_deadline() {
    with_each_strategy(TEST_LIMIT, async |fixture, backend| {
        let held = fixture.proxy.when(requests(&*backend).renew).every_time().hold_reply();
        let guard = soon(renewed(&backend, SHORT_TTL).lock("a").unwrap().acquire()).await.unwrap();
        let deadline = guard.deadline();
        soon(held.seen()).await;
        assert_eq!(guard.deadline(), deadline);
        assert_eq!(soon(guard.lost()).await, LossReason::Expired);
        assert_eq!(guard.deadline(), deadline);
        assert!(Moment::now() >= deadline);
        held.release();
        // The loss is final, even if the reply arrives later.
        assert!(!guard.is_held());
    })
    .await;
}

#[tokio::test]
async fn a_manager_that_mixes_up_replies_grants_no_held_lock() {
    for permission in ["+ping", "-ping"] {
        let fixture = Fixture::new();
        fixture.server.command::<()>(&["ACL", "SETUSER", "default", permission]).unwrap();
        let mut manager = manager(&format!("{}?protocol=resp3", fixture.server.url())).await;
        let connection = Connection::from_manager(manager.clone(), long_limit()).await.unwrap();
        let token = Token::from_connection(connection, TokenOptions::new()).await.unwrap();
        acquire_all(&*fixture.direct().await, &claims(4)[3..]).await;
        let claims = claims(4);
        for channels in 2..6 {
            // The request of `set_automatic_resubscription`. The manager awaits only one of its confirmations.
            let mut resubscribe = redis::pipe();
            resubscribe.cmd("SUBSCRIBE").arg(Vec::from_iter(0..channels));
            let (subscribed, answers) = join(resubscribe.exec_async(&mut manager), try_all(&token, &claims)).await;
            subscribed.unwrap();
            assert!(!matches!(answers[3], Ok(Some(_))), "the lock has two holders");
            for error in answers.into_iter().map(Result::unwrap_err) {
                assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::Unknown), "{error}");
            }
            eventually("the replies are in order", async || matches!(token.try_acquire(&claims[3]).await, Ok(None)))
                .await;
        }
    }
}
