//! Renewals: they need a majority of all nodes within the validity, and a failed renewal deletes no vote.

use lock_core::backend::{Backend, Grant, Renew, Renewal};
use lock_core::{ErrorKind, Result};
use lock_redlock::Redlock;
use lock_testkit::fault::Direction;
use lock_testkit::support::{acquire, eventually, fixed_claim, soon};

use crate::fixture::{Fixture, NEVER, SHORT_TIMEOUT, millis};

async fn renew(redlock: &Redlock, grant: &Grant, ttl: std::time::Duration) -> Result<Renewal> {
    soon(redlock.renew(&[Renew::new(grant, ttl)])).await.remove(0)
}

#[tokio::test]
async fn a_renewal_without_a_majority_deletes_nothing_and_can_be_repeated() {
    let fixture = Fixture::new(3);
    let redlock = fixture.redlock(SHORT_TIMEOUT).await;
    let grant = acquire(&redlock, &fixed_claim("a", millis(60_000))).await;
    eventually("every node has voted", async || fixture.holding("a") == 3).await;
    for proxy in &fixture.proxies[1..] {
        proxy.black_hole();
    }
    let error = renew(&redlock, &grant, millis(60_000)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    assert_eq!(fixture.holding("a"), 3);
    for proxy in &fixture.proxies[1..] {
        proxy.heal();
    }
    let renewed = renew(&redlock, &grant, millis(90_000)).await.unwrap();
    assert!(renewed.sent_at > grant.sent_at);
    assert_eq!(fixture.holding("a"), 3);
    for node in fixture.nodes.iter() {
        eventually("it is renewed", async || node.command::<u64>(&["PTTL", "hasp:a"]).unwrap() > 60_000).await;
    }
}

/// A renewal needs a majority of all nodes, not only of those that voted for the grant.
#[tokio::test]
async fn two_of_five_nodes_are_no_majority_even_if_only_three_voted_for_the_grant() {
    let fixture = Fixture::new(5);
    let redlock = fixture.redlock(NEVER).await;
    for node in [3, 4] {
        fixture.nodes[node].kill().unwrap();
    }
    let grant = acquire(&redlock, &fixed_claim("a", millis(60_000))).await;
    fixture.delete(0, "a");
    let error = renew(&redlock, &grant, millis(60_000)).await.unwrap_err();
    // Nodes 3 and 4 did not answer and may hold the lock.
    assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
    for node in [3, 4] {
        fixture.nodes[node].restart().unwrap();
    }
    // They do not hold it. (A call that started while they were down may still fail.)
    let error = loop {
        let error = renew(&redlock, &grant, millis(60_000)).await.unwrap_err();
        if error.kind() != ErrorKind::Unavailable {
            break error;
        }
    };
    assert_eq!(error.kind(), ErrorKind::Lost, "{error}");
    // The failed renewal did not delete the votes of nodes 1 and 2.
    assert!(fixture.value(1, "a").is_some() && fixture.value(2, "a").is_some());
}

#[tokio::test]
async fn a_renewal_does_not_recreate_the_votes_of_a_lost_lock() {
    let fixture = Fixture::new(3);
    let redlock = fixture.redlock(NEVER).await;
    let grant = acquire(&redlock, &fixed_claim("a", millis(60_000))).await;
    eventually("every node has voted", async || fixture.holding("a") == 3).await;
    fixture.delete(2, "a");
    fixture.delete(1, "a");
    assert_eq!(renew(&redlock, &grant, millis(60_000)).await.unwrap_err().kind(), ErrorKind::Lost);
    soon(redlock.close()).await.unwrap();
    assert_eq!(fixture.holding("a"), 1);
    // The remaining vote ends with its ttl, and a majority of the nodes is free.
    acquire(&redlock, &fixed_claim("a", millis(60_000))).await;
}

/// S32: the client checks the time again when the replies have arrived.
#[tokio::test]
async fn a_renewal_that_is_answered_after_its_validity_does_not_count() {
    let fixture = Fixture::new(3);
    let redlock = fixture.redlock(NEVER).await;
    let grant = acquire(&redlock, &fixed_claim("a", millis(60_000))).await;
    eventually("every node has voted", async || fixture.holding("a") == 3).await;
    for proxy in &fixture.proxies {
        proxy.set_delay(Direction::ToClient, millis(130));
    }
    let error = renew(&redlock, &grant, millis(100)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    assert!(error.to_string().contains("a majority answered after the lease of 100ms had ended"), "{error}");
    assert_eq!(fixture.holding("a"), 3);
}

#[tokio::test]
async fn each_lock_of_a_batch_has_its_own_result_while_a_node_is_down() {
    let fixture = Fixture::new(3);
    let redlock = fixture.redlock(NEVER).await;
    let mut grants = Vec::new();
    for name in ["a", "b", "c"] {
        grants.push(acquire(&redlock, &fixed_claim(name, millis(60_000))).await);
    }
    eventually("every node has voted", async || ["a", "b", "c"].iter().all(|name| fixture.holding(name) == 3)).await;
    fixture.nodes[2].stop().unwrap();
    fixture.delete(0, "b");
    fixture.delete(1, "b");
    let never = Grant::new(fixed_claim("d", millis(60_000)), grants[0].sent_at, millis(60_000));
    grants.push(never);
    let batch: Vec<_> = grants.iter().map(|grant| Renew::new(grant, millis(60_000))).collect();
    let answers = soon(redlock.renew(&batch)).await;
    let kinds: Vec<_> = answers.iter().map(|answer| answer.as_ref().err().map(lock_core::Error::kind)).collect();
    assert_eq!(kinds, [None, Some(ErrorKind::Lost), None, Some(ErrorKind::Lost)]);
    fixture.nodes[2].cont().unwrap();
}
