//! Nodes that restart without their data: the documented weakness, and how to prevent it.

use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::{Backend, Grant, Renew};
use lock_core::{ErrorKind, Moment, Release};
use lock_redlock::Redlock;
use lock_testkit::support::{TEST_LIMIT, acquire, fixed_claim};

use crate::fixture::{Fixture, NEVER, SHORT_TIMEOUT, millis};

/// A holds the lock on nodes 0 and 1, and A's request has not reached node 2. B reaches all three nodes.
async fn held_by_a_bare_majority(ours: &Fixture, theirs: &Fixture, ttl: Duration) -> (Redlock, Grant, Redlock) {
    let (a, b) = (ours.redlock(NEVER).await, theirs.redlock(NEVER).await);
    ours.proxies[2].refuse_connections();
    ours.proxies[2].cut_connections();
    let held = acquire(&a, &fixed_claim("a", ttl)).await;
    (a, held, b)
}

/// S36. A node whose clock jumps also loses its votes (S15). The algorithm cannot prevent this, so if the test does not
/// reproduce it, the test is wrong.
#[tokio::test]
async fn a_node_that_restarts_empty_can_vote_twice() {
    let ours = Fixture::new(3);
    let theirs = Fixture::on(Arc::clone(&ours.nodes));
    let (a, held, b) = held_by_a_bare_majority(&ours, &theirs, NEVER).await;
    ours.nodes[1].restart().unwrap();
    let limit = Moment::now().saturating_add(TEST_LIMIT);
    let second = loop {
        // A round may fail because of a connection that was lost with its node.
        if let Ok(Some(grant)) = b.try_acquire(&fixed_claim("a", millis(30_000))).await {
            break grant;
        }
        assert!(Moment::now() < limit);
    };
    assert!(
        second.sent_at < held.sent_at.saturating_add(held.ttl),
        "A's lease had already ended when B acquired, so this run proves nothing"
    );
    // A notices the loss at its next renewal that a majority answers.
    ours.proxies[2].accept_connections().unwrap();
    let lost = loop {
        let answer = a.renew(&[Renew::new(&held, held.ttl)]).await.remove(0);
        match answer.expect_err("B holds two of three nodes").kind() {
            ErrorKind::Unavailable => assert!(Moment::now() < limit),
            kind => break kind,
        }
    };
    assert_eq!(lost, ErrorKind::Lost);
    assert_eq!(b.release(&second).await.unwrap(), Release::Released);
}

/// S38: redis.io's "delayed restart".
#[tokio::test]
async fn a_node_that_restarts_after_the_ttl_cannot_vote_twice() {
    let ours = Fixture::new(3);
    let theirs = Fixture::on(Arc::clone(&ours.nodes));
    let (_a, held, b) = held_by_a_bare_majority(&ours, &theirs, SHORT_TIMEOUT).await;
    ours.nodes[1].kill().unwrap();
    let limit = Moment::now().saturating_add(TEST_LIMIT);
    let mut restarted = false;
    let second = loop {
        if let Ok(Some(grant)) = b.try_acquire(&fixed_claim("a", millis(30_000))).await {
            break grant;
        }
        assert!(Moment::now() < limit);
        if !restarted && held.sent_at.saturating_add(held.ttl).remaining().is_zero() {
            ours.nodes[1].restart().unwrap();
            restarted = true;
        }
        tokio::time::sleep(millis(20)).await;
    };
    // Allow for half of the drift, because Redis counts in whole milliseconds.
    assert!(Moment::now() >= held.sent_at.saturating_add(held.ttl - millis(11)), "B got the lock within A's lease");
    assert_eq!(b.release(&second).await.unwrap(), Release::Released);
}
