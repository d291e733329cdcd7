//! Readers and permits whose messages are lost or late, or whose nodes end while they wait.

use std::sync::Arc;

use lock_core::backend::{Backend, Undone};
use lock_core::{Effect, ErrorKind, Lease, Mode, Moment, Release};
use lock_testkit::fault::Request;
use lock_testkit::support::{Waiter, acquire, eventually, soon};

use crate::fixture::{Fixture, claim, claim_in, locks, millis, permit, queue};

/// The modes of a holder and of its waiter, for both ways to wait: for a writer, and for room.
fn waits() -> [(Mode, Mode); 2] {
    [(Mode::Exclusive, Mode::Shared), (permit(1), permit(1))]
}

/// The request that sets a waiter's watch. Its last byte asks for it.
fn watching() -> Request {
    Request::matching(|request| (request[0] == "exists" || request[0] == "getChildren") && request[2].ends_with(&[1]))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiter_whose_node_is_gone_is_not_granted() {
    let fixture = Fixture::new().await;
    let (theirs, ours, admin) = (fixture.direct().await, fixture.proxied().await, fixture.admin().await);
    for (holding, waiting) in waits() {
        for deletes_path in [false, true] {
            let held = acquire(&theirs, &claim_in("gone", holding)).await;
            let late = fixture.proxy.when(watching()).hold_request();
            let waiter = Waiter::start(Arc::clone(&ours), claim_in("gone", waiting)).await;
            soon(late.seen()).await;
            admin.delete(&queue(&admin, "gone").await[1], None).await.unwrap();
            assert_eq!(theirs.release(&held).await.unwrap(), Release::Released);
            if deletes_path {
                admin.delete("/hasp/gone", None).await.unwrap();
            }
            late.release();
            let error = waiter.ended().await.unwrap_err();
            assert!(error.kind() == ErrorKind::Unavailable && error.to_string().contains("node is gone"), "{error}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_release_is_noticed_before_the_watch_and_without_its_event() {
    let fixture = Fixture::new().await;
    let (theirs, ours) = (fixture.direct().await, fixture.proxied().await);
    for (holding, waiting) in waits() {
        for is_before_the_watch in [true, false] {
            let held = acquire(&theirs, &claim_in("missed", holding)).await;
            let watch = fixture.proxy.when(watching());
            let watch = if is_before_the_watch { watch.hold_request() } else { watch.hold_reply() };
            let events = fixture.proxy.when_pushed(Request::any()).every_time().discard();
            let waiter = Waiter::start(Arc::clone(&ours), claim_in("missed", waiting)).await;
            soon(watch.seen()).await;
            assert_eq!(theirs.release(&held).await.unwrap(), Release::Released);
            watch.release();
            let hold = waiter.granted().await;
            assert!(is_before_the_watch || events.times_seen() > 0);
            events.release();
            assert_eq!(ours.release(&hold).await.unwrap(), Release::Released);
        }
    }
}

/// A replaced leader answers reads and `sync`, but no write. Its answers may show a node whose session has ended.
#[tokio::test(flavor = "multi_thread")]
async fn reads_alone_grant_nothing() {
    let fixture = Fixture::new().await;
    let (theirs, ours) = (fixture.direct().await, fixture.expiring().await);
    for (holding, waiting) in waits() {
        for is_answered in [true, false] {
            let mut waiting = claim_in("proof", waiting);
            let held = acquire(&theirs, &claim_in("proof", holding)).await;
            if !is_answered {
                waiting.lease = Lease::fixed(millis(500));
            }
            let waiter = Waiter::start(Arc::clone(&ours), waiting.clone()).await;
            if is_answered {
                // A renewed lease could count from the create, while that is recent.
                let before = fixture.proxy.count("sync");
                eventually("heartbeats were sent", async || fixture.proxy.count("sync") >= before + 3).await;
            }
            let write = fixture.proxy.when(Request::command("multi"));
            let write = if is_answered { write.hold_request() } else { write.cut() };
            let released = Moment::now();
            assert_eq!(theirs.release(&held).await.unwrap(), Release::Released);
            soon(write.seen()).await;
            write.release();
            if is_answered {
                assert!(waiter.granted().await.sent_at > released);
            } else {
                assert_eq!(waiter.ended().await.unwrap_err().effect(), Effect::Unknown);
            }
            eventually("the claim is undone", async || ours.abandon(&waiting).await.is_ok()).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_create_with_a_lost_reply_takes_one_place_or_none() {
    let fixture = Fixture::new().await;
    let (ours, theirs, admin) = (fixture.proxied().await, fixture.direct().await, fixture.admin().await);
    let lose_the_create = || fixture.proxy.when(Request::command("create2")).lose_reply();
    for (name, mode) in [("read", Mode::Shared), ("permit", permit(2))] {
        let _held = acquire(&ours, &claim_in(name, mode)).await;
        let before = queue(&admin, name).await;

        let (undone, _lost) = (claim_in(name, mode), lose_the_create());
        assert_eq!(ours.try_acquire(&undone).await.unwrap_err().effect(), Effect::Unknown);
        assert_eq!(queue(&admin, name).await.len(), 2);
        assert_eq!(ours.abandon(&undone).await.unwrap(), Undone::Settled);
        assert_eq!(queue(&admin, name).await, before);

        let lock = locks(&ours).lock(name).unwrap().with_mode(mode);
        let reply = fixture.proxy.when(Request::command("create2")).hold_reply();
        let cancelled = tokio::spawn(async move { lock.acquire().await.map(drop) });
        soon(reply.seen()).await;
        cancelled.abort();
        fixture.proxy.cut_connections();
        eventually("the cancelled claim has no node", async || queue(&admin, name).await == before).await;

        // The repetition keeps the first node, so a writer that has come meanwhile does not hold it up.
        let (repeated, _lost) = (claim_in(name, mode), lose_the_create());
        assert_eq!(ours.try_acquire(&repeated).await.unwrap_err().effect(), Effect::Unknown);
        let _writer = Waiter::start(Arc::clone(&theirs), claim(name)).await;
        let with_writer = queue(&admin, name).await;
        acquire(&ours, &repeated).await;
        assert_eq!((queue(&admin, name).await, with_writer.len()), (with_writer.clone(), 3));
    }
}
