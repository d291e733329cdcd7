//! Rounds with split votes, late votes, cancelled callers, and votes that arrive after the lease.

use std::sync::Arc;

use lock_core::backend::{Backend, Stop};
use lock_core::{Effect, ErrorKind, Lease, Release};
use lock_testkit::fault::{Direction, Request};
use lock_testkit::support::{acquire, eventually, fixed_claim, soon};

use crate::fixture::{Fixture, NEVER, SHORT_TIMEOUT, about, locks, millis};

/// S44 with an even number of nodes: each of two contenders gets one half of the votes.
#[tokio::test]
async fn contenders_with_half_of_the_votes_each_both_get_the_lock_in_turn() {
    for count in [2, 4] {
        let ours = Fixture::new(count);
        let theirs = Fixture::on(Arc::clone(&ours.nodes));
        let clients = [ours.redlock(NEVER).await, theirs.redlock(NEVER).await];
        let half = count / 2;
        let held: Vec<_> = (0..count)
            .map(|node| if node < half { &theirs.proxies[node] } else { &ours.proxies[node] })
            .map(|proxy| proxy.when(about("a")).hold_request())
            .collect();
        let contenders: Vec<_> = clients
            .into_iter()
            .map(|client| {
                let lock = locks(client, Lease::fixed(millis(30_000))).lock("a").unwrap();
                tokio::spawn(async move {
                    let guard = lock.acquire().await.unwrap();
                    assert!(guard.is_held());
                    guard.release().await.unwrap()
                })
            })
            .collect();
        eventually("every node has voted", async || ours.holding("a") == count).await;
        let claims: Vec<_> = (0..count).map(|node| ours.value(node, "a").unwrap()[..32].to_owned()).collect();
        assert!(claims[..half].iter().all(|claim| *claim == claims[0]), "{claims:?}");
        assert!(claims[half..].iter().all(|claim| *claim == claims[half] && *claim != claims[0]), "{claims:?}");
        held.iter().for_each(lock_testkit::fault::Armed::release);
        for contender in contenders {
            assert_eq!(soon(contender).await.unwrap(), Release::Released);
        }
        eventually("no vote is left", async || ours.holding("a") == 0).await;
    }
}

/// S45: A reaches nodes 1 to 3, B reaches nodes 3 to 5.
#[tokio::test]
async fn the_node_that_two_majorities_share_decides() {
    let ours = Fixture::new(5);
    let theirs = Fixture::on(Arc::clone(&ours.nodes));
    let (a, b) = (ours.redlock(NEVER).await, theirs.redlock(NEVER).await);
    for (fixture, nodes) in [(&ours, [3, 4]), (&theirs, [0, 1])] {
        for proxy in nodes.map(|node| &fixture.proxies[node]) {
            proxy.refuse_connections();
            proxy.cut_connections();
        }
    }
    let held = acquire(&a, &fixed_claim("a", millis(30_000))).await;
    let answer = soon(b.try_acquire(&fixed_claim("a", millis(30_000)))).await;
    // A majority answered, so this is contention and not an outage.
    assert!(answer.unwrap().is_none());
    eventually("B's votes are undone", async || ours.holding("a") == 3).await;
    assert_eq!(a.release(&held).await.unwrap(), Release::Released);
    acquire(&b, &fixed_claim("a", millis(30_000))).await;
}

/// S49: the caller drops the future when two of five nodes have voted.
#[tokio::test]
async fn an_acquisition_that_is_cancelled_after_two_of_five_votes_leaves_no_vote() {
    let fixture = Fixture::new(5);
    let locks = locks(fixture.redlock(SHORT_TIMEOUT).await, Lease::fixed(millis(60_000)));
    // The late votes arrive after the verdict, when the round is lost; or right after the cancellation, when they can
    // still win the round although no caller waits for it.
    for late in [true, false] {
        let held: Vec<_> = (2..5).map(|node| fixture.proxies[node].when(about("a")).hold_request()).collect();
        let lock = locks.lock("a").unwrap();
        let acquiring = tokio::spawn(async move { lock.acquire().await.map(drop) });
        eventually("two nodes have voted", async || fixture.holding("a") == 2).await;
        for held in &held {
            soon(held.seen()).await;
        }
        acquiring.abort();
        assert!(acquiring.await.unwrap_err().is_cancelled());
        if late {
            eventually("the first votes are undone", async || fixture.holding("a") == 0).await;
        }
        drop(held);
        // The nodes have processed the held requests when they answer requests that were sent after them.
        let other = soon(locks.lock("other").unwrap().acquire()).await.unwrap();
        eventually("the nodes have answered again", async || fixture.holding("other") == 5).await;
        assert_eq!(other.release().await.unwrap(), Release::Released);
        eventually("no vote is left", async || fixture.holding("a") == 0).await;
    }
    soon(locks.shutdown()).await.unwrap();
    assert_eq!(fixture.holding("a"), 0);
}

#[tokio::test]
async fn late_votes_are_undone_after_a_lost_round_and_count_after_a_won_round() {
    let fixture = Fixture::new(3);
    let redlock = fixture.redlock(SHORT_TIMEOUT).await;

    // One vote of three, then two more after the verdict.
    let held = [1, 2].map(|node| fixture.proxies[node].when(about("lost")).hold_request());
    let error = redlock.try_acquire(&fixed_claim("lost", millis(60_000))).await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::Unknown));
    assert!(error.to_string().contains("1 of 3 nodes answered and 2 are needed: "), "{error}");
    for node in [1, 2] {
        let silent = format!("{} did not answer within {SHORT_TIMEOUT:?}", fixture.proxies[node].addr());
        assert!(error.to_string().contains(&silent), "{error}");
    }
    eventually("the first vote is undone", async || fixture.holding("lost") == 0).await;
    let undone_before = fixture.proxies[1].count("EVALSHA");
    drop(held);
    eventually("the late vote is undone", async || fixture.proxies[1].count("EVALSHA") > undone_before).await;
    soon(redlock.close()).await.unwrap();
    assert_eq!(fixture.holding("lost"), 0);

    // Two votes of three, then the third.
    let held = fixture.proxies[2].when(about("won")).hold_request();
    let grant = acquire(&redlock, &fixed_claim("won", millis(60_000))).await;
    assert_eq!(fixture.holding("won"), 2);
    held.release();
    eventually("the late vote counts", async || fixture.holding("won") == 3).await;
    soon(redlock.close()).await.unwrap();
    assert_eq!(fixture.holding("won"), 3);
    assert_eq!(redlock.release(&grant).await.unwrap(), Release::Released);
    eventually("all votes are released", async || fixture.holding("won") == 0).await;
}

/// The network delays the request that undoes a round, until the same claim has won another round over a new
/// connection.
#[tokio::test]
async fn a_late_undo_keeps_the_votes_of_the_next_round() {
    let fixture = Fixture::new(3);
    let redlock = fixture.redlock(SHORT_TIMEOUT).await;
    let claim = fixed_claim("a", millis(60_000));
    for node in [0, 2] {
        fixture.nodes[node].command::<()>(&["SET", "hasp:a", "another's"]).unwrap();
    }
    // A release has the arguments claim and round; a request for a vote has two more.
    let undoing = Request::matching(|arguments| arguments[0] == "EVALSHA" && arguments.len() == 6);
    let held = fixture.proxies[1].when(undoing).hold_request();
    assert!(redlock.try_acquire(&claim).await.unwrap().is_none());
    soon(held.seen()).await;
    let connections = fixture.proxies[1].connections();
    eventually("the connection without an answer is replaced", async || {
        drop(redlock.inspect(&claim.key).await);
        fixture.proxies[1].connections() > connections
    })
    .await;
    assert_eq!(fixture.value(1, "a"), Some(format!("{:032x}:2", claim.id.bits())));

    for node in [0, 2] {
        fixture.delete(node, "a");
    }
    let _silent = fixture.proxies[2].when(about("a")).hold_request();
    let grant =
        redlock.try_acquire(&claim).await.unwrap().expect("two of three nodes are free or hold this claim's vote");
    held.release();
    tokio::time::sleep(millis(200)).await;
    assert_eq!(fixture.holding("a"), 2, "a vote of the won round was released");
    assert_eq!(redlock.release(&grant).await.unwrap(), Release::Released);
}

#[tokio::test]
async fn close_waits_until_all_lost_votes_are_undone() {
    let fixture = Fixture::new(3);
    let redlock = Arc::new(fixture.redlock(NEVER).await);
    for node in [0, 1] {
        fixture.nodes[node].command::<()>(&["SET", "hasp:a", "another's"]).unwrap();
    }
    let held = fixture.proxies[2].when(about("a")).hold_request();
    assert!(redlock.try_acquire(&fixed_claim("a", millis(60_000))).await.unwrap().is_none());
    let closing = tokio::spawn({
        let redlock = Arc::clone(&redlock);
        async move { redlock.close().await }
    });
    tokio::time::sleep(millis(50)).await;
    assert!(!closing.is_finished());
    drop(held);
    soon(closing).await.unwrap().unwrap();
    assert_eq!(fixture.value(2, "a"), None);
}

#[tokio::test]
async fn a_vote_that_arrives_after_the_release_is_undone() {
    let fixture = Fixture::new(3);
    let redlock = fixture.redlock(NEVER).await;
    let reply = fixture.proxies[2].when(about("a")).hold_reply();
    let grant = acquire(&redlock, &fixed_claim("a", millis(60_000))).await;
    soon(reply.seen()).await;
    assert_eq!(fixture.holding("a"), 3);
    // Node 2 behaves as if the vote arrived after the release: the release finds none, and then there is one.
    fixture.delete(2, "a");
    let released_before = fixture.proxies[2].count("EVALSHA");
    assert_eq!(redlock.release(&grant).await.unwrap(), Release::Released);
    eventually("the release has reached every node", async || {
        fixture.holding("a") == 0 && fixture.proxies[2].count("EVALSHA") > released_before
    })
    .await;
    let value = format!("{:032x}:1", grant.claim.id.bits());
    fixture.nodes[2].command::<()>(&["SET", "hasp:a", &value, "PX", "60000"]).unwrap();
    reply.release();
    eventually("the late vote is undone", async || fixture.holding("a") == 0).await;
}

/// With one task, each release overtakes the replies to one or two votes of five.
#[tokio::test]
async fn a_vote_that_the_release_has_deleted_is_not_undone_again() {
    let fixture = Fixture::new(3);
    let redlock = fixture.redlock(NEVER).await;
    let reply = fixture.proxies[2].when(about("a")).hold_reply();
    let grant = acquire(&redlock, &fixed_claim("a", millis(60_000))).await;
    soon(reply.seen()).await;
    let released_before = fixture.proxies[2].count("EVALSHA");
    assert_eq!(redlock.release(&grant).await.unwrap(), Release::Released);
    reply.release();
    soon(redlock.close()).await.unwrap();
    assert_eq!(fixture.holding("a"), 0);
    assert_eq!(fixture.proxies[2].count("EVALSHA"), released_before + 1);
}

/// Votes that arrive after the lease has ended do not grant the lock.
#[tokio::test]
async fn a_majority_after_the_end_of_the_lease_is_no_grant() {
    let fixture = Fixture::new(3);
    let redlock = fixture.redlock(NEVER).await;
    for proxy in &fixture.proxies {
        proxy.set_delay(Direction::ToClient, millis(130));
    }
    for _ in 0..3 {
        let error = redlock.try_acquire(&fixed_claim("a", millis(100))).await.unwrap_err();
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::Unknown));
        assert!(error.to_string().contains("a majority answered after the lease of 100ms had ended"), "{error}");
    }
    // With a longer lease, the same delay only shortens the remaining time.
    let guard = soon(locks(redlock, Lease::fixed(millis(5_000))).lock("a").unwrap().acquire()).await.unwrap();
    assert!(guard.remaining() <= millis(5_000 - 52 - 130), "{:?}", guard.remaining());
}

#[tokio::test]
async fn a_stopped_wait_returns_a_grant_that_is_already_on_its_way() {
    let fixture = Fixture::new(3);
    let redlock = Arc::new(fixture.redlock(NEVER).await);
    let held: Vec<_> = fixture.proxies.iter().map(|proxy| proxy.when(about("a")).hold_reply()).collect();
    let stop = Stop::new();
    let wait = tokio::spawn({
        let (redlock, stop) = (Arc::clone(&redlock), stop.clone());
        async move { redlock.acquire(&fixed_claim("a", millis(30_000)), &stop).await }
    });
    for held in &held {
        soon(held.seen()).await;
    }
    stop.fire();
    drop(held);
    let grant = soon(wait).await.unwrap().unwrap().expect("the nodes granted the lock before the stop");
    assert_eq!(redlock.release(&grant).await.unwrap(), Release::Released);
}
