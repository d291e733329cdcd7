//! Fencing tokens with nodes that restart, fail or lose their data.

use std::sync::Arc;

use lock_core::backend::{Backend, Claim, Grant, Renew};
use lock_core::{ErrorKind, Release};
use lock_redlock::Redlock;
use lock_testkit::fault::Request;
use lock_testkit::support::{acquire, eventually, fixed_claim, soon};
use lock_testkit::tier::quick_or_full;

use crate::fixture::{Fixture, NEVER, SHORT_TIMEOUT, millis};

/// A token greater than every clock, so that only the stored tokens decide.
const BASE: u64 = 1 << 52;

const FENCE: &str = "hasp-redlock-fence:{hasp:a}";

fn set_fences(fixture: &Fixture, name: &str) {
    for node in fixture.nodes.iter() {
        let fence = format!("{BASE} {:032x}", 7);
        node.command::<()>(&["SET", &format!("hasp-redlock-fence:{{hasp:{name}}}"), &fence, "PX", "86400000"]).unwrap();
    }
}

/// Matches the requests that store a token for a lock. They have fewer arguments than requests for a vote.
fn minting(name: &str) -> Request {
    let fence = format!("hasp-redlock-fence:{{hasp:{name}}}");
    Request::matching(move |arguments| {
        arguments[0] == "EVALSHA" && arguments.len() == 9 && arguments[4] == fence.as_bytes()
    })
}

#[tokio::test]
async fn tokens_grow_if_a_minority_restarts_empty_between_two_grants() {
    for (count, lost) in [(3, 1), (5, 2)] {
        let fixture = Fixture::new(count);
        let redlock = fixture.fenced(NEVER).await;
        set_fences(&fixture, "a");
        let mut last = BASE;
        for round in 0..quick_or_full(count + 1, 24) {
            fixture.all_vote(&redlock).await;
            let grant = acquire(&redlock, &fixed_claim("a", millis(30_000))).await;
            let token = grant.fencing_token.unwrap().value();
            assert!(token > last, "{token} after {last} in round {round} of {count} nodes");
            last = token;
            eventually("every node has the token", async || {
                fixture.nodes.iter().all(|node| {
                    let fence: Option<String> = node.command(&["GET", FENCE]).unwrap();
                    fence.is_some_and(|fence| fence.starts_with(&token.to_string()))
                })
            })
            .await;
            assert_eq!(redlock.release(&grant).await.unwrap(), Release::Released);
            eventually("every node is free", async || fixture.holding("a") == 0).await;
            for at in 0..lost {
                fixture.nodes[(round + at) % count].restart().unwrap();
            }
        }
        // The tokens came from the stored tokens and not from the clocks.
        assert!(last < BASE + 1_000);
    }
}

/// If only two of three nodes have stored a token, every majority still includes one of them.
#[tokio::test]
async fn tokens_grow_if_each_grant_has_a_different_majority() {
    let fixture = Fixture::new(3);
    let redlock = fixture.fenced(NEVER).await;
    set_fences(&fixture, "a");
    let mut last = BASE;
    for round in 0..9 {
        let away = &fixture.proxies[round % 3];
        away.refuse_connections();
        away.cut_connections();
        let grant = loop {
            match redlock.try_acquire(&fixed_claim("a", millis(30_000))).await {
                Ok(Some(grant)) => break grant,
                Ok(None) => {}
                Err(error) => assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}"),
            }
        };
        let token = grant.fencing_token.unwrap().value();
        assert!(token > last, "{token} after {last}");
        last = token;
        assert_eq!(redlock.release(&grant).await.unwrap(), Release::Released);
        away.accept_connections().unwrap();
    }
}

/// A has its votes, but has not stored its token yet. The nodes lose the votes, and B acquires the lock. A then gets no
/// token.
#[tokio::test]
async fn a_claim_that_loses_its_votes_before_its_token_is_stored_gets_no_grant() {
    let ours = Fixture::new(3);
    let theirs = Fixture::on(Arc::clone(&ours.nodes));
    let (a, b) = (Arc::new(ours.fenced(NEVER).await), theirs.fenced(NEVER).await);
    set_fences(&ours, "a");
    let held: Vec<_> = ours.proxies.iter().map(|proxy| proxy.when(minting("a")).hold_request()).collect();
    let acquiring = tokio::spawn({
        let a = Arc::clone(&a);
        async move { a.try_acquire(&fixed_claim("a", millis(30_000))).await }
    });
    for held in &held {
        soon(held.seen()).await;
    }
    (0..3).for_each(|node| ours.delete(node, "a"));
    let newer = acquire(&b, &fixed_claim("a", millis(30_000))).await;
    assert_eq!(newer.fencing_token.unwrap().value(), BASE + 1);
    drop(held);
    let error = soon(acquiring).await.unwrap().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
    assert!(error.to_string().contains("before this claim's token was stored"), "{error}");
    soon(a.close()).await.unwrap();
    eventually("B holds the lock on every node", async || (0..3).all(|node| ours.value(node, "a").is_some())).await;
    assert_eq!(b.release(&newer).await.unwrap(), Release::Released);
}

/// S36: if nodes lose their data, two clients can hold the lock at the same time. The test must reproduce this
/// documented weakness. The later holder has the greater token.
#[tokio::test]
async fn the_later_of_two_simultaneous_holders_has_the_greater_token() {
    let fixture = Fixture::new(5);
    for _ in 0..quick_or_full(2, 10) {
        let redlock = fixture.fenced(NEVER).await;
        set_fences(&fixture, "a");
        let older = acquire(&redlock, &fixed_claim("a", millis(30_000))).await;
        eventually("every node has voted", async || fixture.holding("a") == 5).await;
        soon(redlock.close()).await.unwrap();
        // This is the state after nodes 1 to 3 have granted the lock to A, no request has reached nodes 4 and 5, and
        // node 3 has lost its data.
        (2..5).for_each(|node| fixture.delete(node, "a"));
        let newer = acquire(&redlock, &fixed_claim("a", millis(30_000))).await;
        assert!(newer.fencing_token > older.fencing_token, "{newer:?} after {older:?}");
        let inspection = redlock.inspect(&newer.claim.key).await.unwrap();
        assert_eq!(inspection.fencing_token, newer.fencing_token);
        assert_eq!(redlock.release(&older).await.unwrap(), Release::NotHeld);
        assert_eq!(redlock.release(&newer).await.unwrap(), Release::Released);
        eventually("no vote is left", async || fixture.holding("a") == 0).await;
    }
}

#[tokio::test]
async fn a_grant_whose_token_cannot_be_stored_is_undone() {
    let fixture = Fixture::new(3);
    let redlock = fixture.fenced(SHORT_TIMEOUT).await;
    let held: Vec<_> = fixture.proxies[1..].iter().map(|proxy| proxy.when(minting("a")).hold_request()).collect();
    let error = redlock.try_acquire(&fixed_claim("a", millis(60_000))).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    drop(held);
    eventually("no vote is left", async || fixture.holding("a") == 0).await;
    soon(redlock.close()).await.unwrap();
    assert_eq!(fixture.holding("a"), 0);
}

/// Leaves only nodes 1 and 2 to vote, and empties node 2.
fn leave_one_node_with_data(fixture: &Fixture) {
    fixture.nodes[0].command::<()>(&["SET", "hasp:a", "another claim"]).unwrap();
    fixture.nodes[2].command::<()>(&["FLUSHALL"]).unwrap();
}

/// `first_attempt` stores a token on node 1, which also keeps its vote. A rival then holds the lock on the other nodes.
/// No node of the claim's next majority knows the rival's token, so only the clocks can make the token grow.
async fn assert_new_token_after(first_attempt: impl AsyncFnOnce(&Fixture, &Redlock, &Claim)) {
    let fixture = Fixture::new(3);
    let (ours, theirs) = (fixture.fenced(NEVER).await, fixture.fenced(NEVER).await);
    let claim = fixed_claim("a", NEVER);
    first_attempt(&fixture, &ours, &claim).await;
    soon(ours.close()).await.unwrap();
    let id = format!("{:032x}", claim.id.bits());
    assert!(fixture.nodes[1].command::<String>(&["GET", FENCE]).unwrap().ends_with(&id));
    (0..3).for_each(|node| fixture.delete(node, "a"));
    fixture.nodes[1].command::<()>(&["SET", "hasp:a", &format!("{id}:1")]).unwrap();

    let rival = acquire(&theirs, &fixed_claim("a", NEVER)).await;
    assert_eq!(theirs.release(&rival).await.unwrap(), Release::Released);
    soon(theirs.close()).await.unwrap();
    leave_one_node_with_data(&fixture);
    let token = acquire(&ours, &claim).await.fencing_token;
    assert!(token > rival.fencing_token, "{token:?} after {:?}", rival.fencing_token);
}

/// Acquires the lock on nodes 1 and 2, so that both have stored the token.
async fn acquire_on_two_nodes(fixture: &Fixture, redlock: &Redlock, claim: &Claim) -> Grant {
    leave_one_node_with_data(fixture);
    acquire(redlock, claim).await
}

#[tokio::test]
async fn a_claim_does_not_keep_the_token_of_a_failed_attempt() {
    assert_new_token_after(async |fixture, redlock, claim| {
        leave_one_node_with_data(fixture);
        let held = fixture.proxies[2].when(minting("a")).hold_request();
        let lose_a_vote = async move {
            eventually("node 1 has the token", async || fixture.nodes[1].command(&["EXISTS", FENCE]).unwrap()).await;
            fixture.delete(2, "a");
            drop(held);
        };
        let (attempt, ()) = tokio::join!(soon(redlock.try_acquire(claim)), soon(lose_a_vote));
        assert_eq!(attempt.unwrap_err().kind(), ErrorKind::Unavailable);
    })
    .await;
}

#[tokio::test]
async fn a_claim_does_not_keep_its_token_after_a_release() {
    assert_new_token_after(async |fixture, redlock, claim| {
        let grant = acquire_on_two_nodes(fixture, redlock, claim).await;
        assert_eq!(redlock.release(&grant).await.unwrap(), Release::Released);
    })
    .await;
}

#[tokio::test]
async fn a_claim_does_not_keep_its_token_after_its_last_renewal() {
    assert_new_token_after(async |fixture, redlock, claim| {
        let grant = acquire_on_two_nodes(fixture, redlock, claim).await;
        redlock.renew(&[Renew::last(&grant, NEVER)]).await.remove(0).unwrap();
    })
    .await;
}

#[tokio::test]
async fn a_claim_does_not_keep_its_token_after_a_loss() {
    assert_new_token_after(async |fixture, redlock, claim| {
        let grant = acquire_on_two_nodes(fixture, redlock, claim).await;
        fixture.delete(2, "a");
        let error = redlock.renew(&[Renew::new(&grant, NEVER)]).await.remove(0).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Lost);
    })
    .await;
}

#[tokio::test]
async fn a_claim_keeps_its_token_until_its_renewed_lease_ends() {
    let fixture = Fixture::new(3);
    let redlock = fixture.fenced(NEVER).await;
    let claim = fixed_claim("a", NEVER);
    let first = acquire_on_two_nodes(&fixture, &redlock, &claim).await;
    redlock.renew(&[Renew::new(&first, NEVER * 3)]).await.remove(0).unwrap();
    // Only the client's clock advances, so node 1 keeps its vote beyond the lease.
    let token_after = async |time| {
        soon(redlock.close()).await.unwrap();
        tokio::time::pause();
        tokio::time::advance(time).await;
        tokio::time::resume();
        acquire_on_two_nodes(&fixture, &redlock, &claim).await.fencing_token
    };
    assert_eq!(token_after(NEVER * 2).await, first.fencing_token);
    assert!(token_after(NEVER * 2).await > first.fencing_token);
}
