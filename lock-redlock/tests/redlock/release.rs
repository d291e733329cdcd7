//! Releases go to all nodes. On a node that a release does not reach, the vote stays until its ttl ends.

use lock_core::backend::Backend;
use lock_core::{Moment, Release};
use lock_testkit::support::{acquire, eventually, fixed_claim, soon};

use crate::fixture::{Fixture, LIMIT, millis, timed};

/// S25: a release does not reach one node. Its vote stays until the ttl ends, and other claims have one node less until
/// then.
#[tokio::test]
async fn a_vote_that_a_release_does_not_reach_ends_with_its_ttl() {
    let fixture = Fixture::new(5);
    let redlock = fixture.redlock(LIMIT).await;
    let ttl = millis(6_000);
    let grant = acquire(&redlock, &fixed_claim("a", ttl)).await;
    eventually("every node has voted", async || fixture.holding("a") == 5).await;
    // Wait for the replies to all votes. The round would undo a vote whose reply is lost, before its ttl ends.
    soon(redlock.close()).await.unwrap();
    fixture.proxies[4].refuse_connections();
    fixture.proxies[4].cut_connections();
    let (answer, took) = timed(redlock.release(&grant)).await;
    assert_eq!(answer.unwrap(), Release::Released);
    assert!(took < LIMIT, "{took:?}");
    eventually("the others are free", async || fixture.holding("a") == 1).await;
    assert!(fixture.value(4, "a").is_some());
    fixture.proxies[4].accept_connections().unwrap();

    // The other four nodes are enough, and the remaining vote does not count as a held lock.
    assert!(!redlock.inspect(&grant.claim.key).await.unwrap().held);
    let next = acquire(&redlock, &fixed_claim("a", millis(60_000))).await;
    assert_eq!(redlock.release(&next).await.unwrap(), Release::Released);
    eventually("the remaining vote has ended", async || fixture.holding("a") == 0).await;
    assert!(grant.sent_at.saturating_add(ttl) <= Moment::now().saturating_add(millis(5)), "it ended before its ttl");
}

/// S25: if votes remain on so many nodes that no majority is free, no client can acquire the lock until the ttl ends.
#[tokio::test]
async fn remaining_votes_on_a_majority_block_the_lock_until_their_ttl_ends() {
    let fixture = Fixture::new(3);
    let redlock = fixture.redlock(LIMIT).await;
    let ttl = millis(5_000);
    let grant = acquire(&redlock, &fixed_claim("a", ttl)).await;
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
    eventually("the lock is free", async || matches!(redlock.try_acquire(&next).await, Ok(Some(_)))).await;
    assert!(
        grant.sent_at.saturating_add(ttl) <= Moment::now().saturating_add(millis(5)),
        "granted before the ttl ended"
    );
}

#[tokio::test]
async fn releasing_a_lock_that_a_majority_has_lost_returns_not_held() {
    let fixture = Fixture::new(3);
    let redlock = fixture.redlock(LIMIT).await;
    let grant = acquire(&redlock, &fixed_claim("a", millis(60_000))).await;
    eventually("every node has voted", async || fixture.holding("a") == 3).await;
    fixture.delete(0, "a");
    fixture.delete(2, "a");
    assert_eq!(redlock.release(&grant).await.unwrap(), Release::NotHeld);
    eventually("the remaining vote is released as well", async || fixture.holding("a") == 0).await;
}

/// A process that was stopped or busy for longer than the limit finds the replies in its sockets and uses them.
#[tokio::test]
async fn a_busy_process_reads_replies_that_have_arrived_before_it_counts_nodes_as_silent() {
    let fixture = Fixture::new(3);
    let limit = millis(100);
    let redlock = fixture.redlock(limit).await;
    for turns in 0..20 {
        let grant = acquire(&redlock, &fixed_claim("a", millis(60_000))).await;
        let busy = async {
            for _ in 0..turns {
                tokio::task::yield_now().await;
            }
            std::thread::sleep(limit * 2);
        };
        let (release, ()) = tokio::join!(redlock.release(&grant), busy);
        assert_eq!(release.unwrap(), Release::Released, "busy after {turns} turns");
    }
}
