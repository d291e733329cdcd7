//! Nodes that restart without their data: the documented weakness, and how to prevent it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use lock_core::backend::{Backend, Grant, Renew};
use lock_core::{ErrorKind, Lease, Locks, LossReason, Moment, Release};
use lock_redis::ConnectionOptions;
use lock_redlock::Redlock;
use lock_testkit::support::{TEST_LIMIT, acquire, acquire_with_retries, eventually, fixed_claim, soon};
use lock_testkit::{RedisNodes, RedisServer};

use crate::fixture::{Fixture, NEVER, SHORT_TIMEOUT, millis, options};

/// A holds the lock on nodes 0 and 1, and A's request has not reached node 2. B reaches all three nodes.
async fn held_by_a_bare_majority(ours: &Fixture, theirs: &Fixture, ttl: Duration) -> (Redlock, Grant, Redlock) {
    let (a, b) = (ours.redlock(NEVER).await, theirs.redlock(NEVER).await);
    ours.proxies[2].refuse_connections();
    ours.proxies[2].cut_connections();
    let held = acquire(&a, &fixed_claim("a", ttl)).await;
    (a, held, b)
}

/// S36. A node whose clock jumps also loses its votes (S15). A cannot confirm its lock and so cannot prevent this,
/// so if the test does not reproduce it, the test is wrong.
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

/// A client with the lock delay.
async fn with_lock_delay(nodes: &RedisNodes) -> Arc<Redlock> {
    let connection = ConnectionOptions::new().with_request_limit(NEVER);
    Arc::new(Redlock::connect_with(nodes.urls(), options(SHORT_TIMEOUT).with_connection(connection)).await.unwrap())
}

#[tokio::test]
async fn after_a_majority_has_lost_its_data_the_holder_stops_and_other_clients_wait() {
    let restart = |node: &RedisServer| node.restart().unwrap();
    let flush = |node: &RedisServer| node.command::<()>(&["FLUSHALL"]).unwrap();
    let events: [fn(&RedisServer); 2] = [restart, flush];
    join_all(events.map(async |event| {
        let nodes = RedisNodes::start(3).unwrap();
        let (a, b) = tokio::join!(with_lock_delay(&nodes), with_lock_delay(&nodes));
        let guard = Locks::new(a).lock("a").unwrap().with_lease(Lease::renewed(millis(600_000)));
        let guard = guard.acquire().await.unwrap();
        let end_of_delay = Moment::now().saturating_add(millis(1_998));
        // This thread is blocked meanwhile, so the holder restores no vote.
        nodes.iter().for_each(event);
        let running = async {
            acquire_with_retries(&b, &fixed_claim("a", NEVER)).await;
            Moment::now()
        };
        let new = async {
            assert_eq!(soon(guard.lost()).await, LossReason::NotHeld);
            let shows_loss = |node: &&RedisServer| {
                node.log().unwrap().matches("Ready to accept").count() > 1
                    || node.command::<bool>(&["EXISTS", "hasp-redlock-fence:data-loss"]).unwrap()
            };
            eventually("each node shows its loss", async || nodes.iter().filter(shows_loss).count() == 3).await;
            with_lock_delay(&nodes).await;
            Moment::now()
        };
        let (running, new) = tokio::join!(running, new);
        assert!(running >= end_of_delay && new >= end_of_delay);
    }))
    .await;
}

#[tokio::test]
async fn one_node_that_loses_its_data_delays_no_grant_and_gets_its_vote_back_at_once() {
    let fixture = Fixture::new(3);
    let (nodes, redlock) = (&fixture.nodes, with_lock_delay(&fixture.nodes).await);
    let guard = Locks::new(Arc::clone(&redlock)).lock("held").unwrap().with_lease(Lease::renewed(millis(600_000)));
    let guard = guard.acquire().await.unwrap();
    eventually("each node has a vote", async || fixture.holding("held") == 3).await;
    nodes[0].command::<()>(&["FLUSHALL"]).unwrap();
    eventually("the vote is restored", async || fixture.holding("held") == 3).await;
    assert!(guard.is_held());
    // A machine that stalls gets another try.
    eventually("a grant is not delayed", async || {
        nodes[0].command::<()>(&["FLUSHALL"]).unwrap();
        let end_of_delay = Moment::now().saturating_add(millis(1_998));
        for _ in 0..20 {
            let grant = acquire_with_retries(&redlock, &fixed_claim("a", NEVER)).await;
            redlock.release(&grant).await.unwrap();
        }
        Moment::now() < end_of_delay
    })
    .await;
}
