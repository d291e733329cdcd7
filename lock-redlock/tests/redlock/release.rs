//! Releases go to all nodes. On a node that a release does not reach, the vote stays until its ttl ends.

use futures_util::future::join_all;
use lock_core::Release;
use lock_core::backend::{Backend, Grant};
use lock_redlock::Redlock;
use lock_testkit::RedisNodes;
use lock_testkit::support::{acquire, eventually, fixed_claim, soon};

use crate::fixture::{Fixture, NEVER, SHORT_TIMEOUT, millis, options};

/// S25: a release does not reach one node. Its vote stays until the ttl ends, and other claims have one node less until
/// then.
#[tokio::test]
async fn a_vote_that_a_release_does_not_reach_ends_with_its_ttl() {
    let fixture = Fixture::new(5);
    let redlock = fixture.redlock(NEVER).await;
    let grant = acquire(&redlock, &fixed_claim("a", NEVER)).await;
    eventually("every node has voted", async || fixture.holding("a") == 5).await;
    // Wait for the replies to all votes. The round would undo a vote whose reply is lost, before its ttl ends.
    soon(redlock.close()).await.unwrap();
    fixture.proxies[4].refuse_connections();
    fixture.proxies[4].cut_connections();
    assert_eq!(soon(redlock.release(&grant)).await.unwrap(), Release::Released);
    eventually("the others are free", async || fixture.holding("a") == 1).await;
    assert!(fixture.value(4, "a").is_some());
    fixture.proxies[4].accept_connections().unwrap();

    // The other four nodes are enough, and the remaining vote does not count as a held lock.
    assert!(!redlock.inspect(&grant.claim.key).await.unwrap().held);
    let next = acquire(&redlock, &fixed_claim("a", millis(60_000))).await;
    assert_eq!(redlock.release(&next).await.unwrap(), Release::Released);
    soon(redlock.close()).await.unwrap();
    assert_ends_with_its_ttl(&fixture, 4, &grant);
}

/// S25: if votes remain on so many nodes that no majority is free, no client can acquire the lock until the ttl ends.
#[tokio::test]
async fn remaining_votes_on_a_majority_block_the_lock_until_their_ttl_ends() {
    let fixture = Fixture::new(3);
    let redlock = fixture.redlock(NEVER).await;
    let grant = acquire(&redlock, &fixed_claim("a", NEVER)).await;
    eventually("every node has voted", async || fixture.holding("a") == 3).await;
    // Wait for the replies to all votes. The round would undo a vote whose reply is lost, before its ttl ends.
    soon(redlock.close()).await.unwrap();
    for proxy in &fixture.proxies[1..] {
        proxy.refuse_connections();
        proxy.cut_connections();
    }
    // One node's answer does not show whether the lock was still held.
    assert!(soon(redlock.release(&grant)).await.is_err());
    for proxy in &fixture.proxies[1..] {
        proxy.accept_connections().unwrap();
    }
    let next = fixed_claim("a", millis(60_000));
    eventually("a majority answers", async || {
        redlock.try_acquire(&next).await.inspect(|grant| assert!(grant.is_none())).is_ok()
    })
    .await;
    for node in [1, 2] {
        assert_ends_with_its_ttl(&fixture, node, &grant);
        fixture.delete(node, "a");
    }
    acquire(&redlock, &next).await;
}

fn assert_ends_with_its_ttl(fixture: &Fixture, node: usize, grant: &Grant) {
    let left = millis(fixture.nodes[node].command(&["PTTL", "hasp:a"]).unwrap());
    // Redis counts in whole milliseconds.
    let least = grant.sent_at.saturating_add(grant.ttl - millis(5)).remaining();
    assert!((least..=grant.ttl).contains(&left), "{left:?}");
}

#[tokio::test]
async fn releasing_a_lock_that_a_majority_has_lost_returns_not_held() {
    let fixture = Fixture::new(3);
    let redlock = fixture.redlock(NEVER).await;
    let grant = acquire(&redlock, &fixed_claim("a", millis(60_000))).await;
    eventually("every node has voted", async || fixture.holding("a") == 3).await;
    fixture.delete(0, "a");
    fixture.delete(2, "a");
    assert_eq!(redlock.release(&grant).await.unwrap(), Release::NotHeld);
    eventually("the remaining vote is released as well", async || fixture.holding("a") == 0).await;
}

/// A process that was stopped or busy for longer than the timeout finds the replies in its sockets and uses them.
#[tokio::test]
async fn a_busy_process_reads_replies_that_have_arrived_before_it_counts_nodes_as_silent() {
    const TURNS: usize = 20;
    let nodes = RedisNodes::start(3).unwrap();
    let redlock = Redlock::connect_with(nodes.urls(), options(SHORT_TIMEOUT)).await.unwrap();
    let grants =
        join_all((0..=TURNS).map(async |at| acquire(&redlock, &fixed_claim(&at.to_string(), NEVER)).await)).await;
    let pause = async |turns: usize| {
        for _ in 0..turns {
            tokio::task::yield_now().await;
        }
    };
    // Each release has had another number of turns when the process becomes busy.
    let releases = join_all(grants.iter().enumerate().map(async |(turns, grant)| {
        pause(turns).await;
        assert_eq!(redlock.release(grant).await.unwrap(), Release::Released, "begun after {turns} turns");
    }));
    tokio::join!(releases, async {
        pause(TURNS).await;
        std::thread::sleep(SHORT_TIMEOUT * 2);
    });
}
