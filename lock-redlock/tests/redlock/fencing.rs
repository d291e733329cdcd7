//! Fencing tokens with nodes that restart, fail or lose their data.

use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::{Backend, Renew};
use lock_core::{ErrorKind, FencingToken, Release};
use lock_testkit::fault::Request;
use lock_testkit::support::{acquire, eventually, fixed_claim, soon};
use lock_testkit::tier::quick_or_full;

use crate::fixture::{Fixture, NEVER, SHORT_TIMEOUT, about, millis};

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

/// Leaves only nodes 1 and 2 to vote, so that a grant needs both.
fn occupy_node_0(fixture: &Fixture) {
    fixture.nodes[0].command::<()>(&["SET", "hasp:a", "another claim"]).unwrap();
}

/// Lets a rival hold the lock on nodes 0 and 2, and then empties node 2. A majority of nodes 1 and 2 does not know the
/// rival's token, so only the clocks can make the next one greater.
async fn forgotten_token_of_a_rival(fixture: &Fixture) -> Option<FencingToken> {
    let redlock = fixture.fenced(NEVER).await;
    fixture.delete(0, "a");
    let grant = acquire(&redlock, &fixed_claim("a", NEVER)).await;
    soon(redlock.close()).await.unwrap();
    occupy_node_0(fixture);
    fixture.nodes[2].command::<()>(&["FLUSHALL"]).unwrap();
    grant.fencing_token
}

#[tokio::test]
async fn a_claim_does_not_keep_the_token_of_a_failed_attempt() {
    let fixture = Fixture::new(3);
    let (redlock, claim) = (fixture.fenced(NEVER).await, fixed_claim("a", NEVER));
    occupy_node_0(&fixture);
    let held = fixture.proxies[2].when(minting("a")).hold_request();
    let lose_a_vote = async {
        eventually("node 1 has the token", async || fixture.nodes[1].command(&["EXISTS", FENCE]).unwrap()).await;
        let vote = fixture.value(1, "a").unwrap();
        fixture.delete(2, "a");
        held.release();
        vote
    };
    let (attempt, vote) = tokio::join!(soon(redlock.try_acquire(&claim)), lose_a_vote);
    assert_eq!(attempt.unwrap_err().kind(), ErrorKind::Unavailable);
    soon(redlock.close()).await.unwrap();
    // This is the state if the request to undo the vote is lost.
    fixture.nodes[1].command::<()>(&["SET", "hasp:a", &vote]).unwrap();

    let theirs = forgotten_token_of_a_rival(&fixture).await;
    let ours = acquire(&redlock, &claim).await.fencing_token;
    assert!(ours > theirs, "{ours:?} after {theirs:?}");
}

#[tokio::test]
async fn a_claim_does_not_keep_its_token_if_a_forced_release_has_missed_a_node() {
    let fixture = Fixture::new(3);
    let (redlock, claim) = (fixture.fenced(NEVER).await, fixed_claim("a", NEVER));
    occupy_node_0(&fixture);
    acquire(&redlock, &claim).await;
    soon(redlock.close()).await.unwrap();
    fixture.delete(2, "a");

    let theirs = forgotten_token_of_a_rival(&fixture).await;
    // The late vote of a lost round proves nothing.
    fixture.nodes[2].command::<()>(&["SET", "hasp:a", &format!("{:032x}:1", claim.id.bits())]).unwrap();
    let ours = acquire(&redlock, &claim).await.fencing_token;
    assert!(ours > theirs, "{ours:?} after {theirs:?}");
}

#[tokio::test]
async fn a_claim_keeps_its_token_after_a_repeat_that_has_changed_nothing() {
    let fixture = Fixture::new(3);
    let (redlock, claim) = (fixture.fenced(NEVER).await, fixed_claim("a", NEVER));
    let first = acquire(&redlock, &claim).await;
    let limit_memory = async |limit| {
        soon(redlock.close()).await.unwrap();
        fixture.nodes.iter().for_each(|node| node.command::<()>(&["CONFIG", "SET", "maxmemory", limit]).unwrap());
    };
    limit_memory("1").await;
    redlock.try_acquire(&claim).await.unwrap_err();
    limit_memory("0").await;
    assert_eq!(acquire(&redlock, &claim).await.fencing_token, first.fencing_token);
    assert_eq!(redlock.release(&first).await.unwrap(), Release::Released);
}

/// Advances only the client's clock, so that votes outlast their lease.
async fn advance(time: Duration) {
    tokio::time::pause();
    tokio::time::advance(time).await;
    tokio::time::resume();
}

#[tokio::test]
async fn a_claim_keeps_its_token_until_its_renewed_lease_ends() {
    let fixture = Fixture::new(3);
    let (redlock, claim) = (fixture.fenced(NEVER).await, fixed_claim("a", NEVER));
    let first = acquire(&redlock, &claim).await;
    redlock.renew(&[Renew::new(&first, NEVER * 5)]).await.remove(0).unwrap();
    let token_after = async |time| {
        soon(redlock.close()).await.unwrap();
        advance(time).await;
        acquire(&redlock, &claim).await.fencing_token
    };
    for _ in 0..2 {
        assert_eq!(token_after(NEVER * 2).await, first.fencing_token);
    }
    assert!(token_after(NEVER * 2).await > first.fencing_token);
}

#[tokio::test]
async fn a_claim_does_not_keep_its_token_if_its_lease_ends_during_the_repeat() {
    let fixture = Fixture::new(3);
    let (redlock, claim) = (fixture.fenced(NEVER).await, fixed_claim("a", NEVER));
    occupy_node_0(&fixture);
    let first = acquire(&redlock, &claim).await;
    soon(redlock.close()).await.unwrap();
    advance(NEVER / 2).await;
    let confirmation = fixture.proxies[2].when(about("a")).hold_reply();
    let end_the_lease = async {
        soon(confirmation.seen()).await;
        advance(NEVER / 2).await;
        confirmation.release();
    };
    let (repeat, ()) = tokio::join!(redlock.try_acquire(&claim), end_the_lease);
    assert!(repeat.unwrap().unwrap().fencing_token > first.fencing_token);
}

#[tokio::test]
async fn a_claim_does_not_keep_a_token_that_an_overlapping_repeat_has_replaced() {
    let fixture = Fixture::new(3);
    let (redlock, claim) = (fixture.fenced(NEVER).await, fixed_claim("a", NEVER));
    occupy_node_0(&fixture);
    acquire(&redlock, &claim).await;
    // Loads the script that confirms a token.
    redlock.inspect(&claim.key).await.unwrap();
    soon(redlock.close()).await.unwrap();
    advance(NEVER / 2).await;
    let [quick, confirmation] = [1, 2].map(|node| fixture.proxies[node].when(about("a")).hold_reply());
    let overtake = async {
        soon(quick.seen()).await;
        quick.release();
        soon(confirmation.seen()).await;
        advance(NEVER / 2).await;
        fixture.delete(0, "a");
        let second = acquire(&redlock, &claim).await;
        // So only the client knows the new token.
        fixture.nodes.iter().for_each(|node| node.command::<()>(&["FLUSHALL"]).unwrap());
        confirmation.release();
        second
    };
    let (slow, second) = tokio::join!(redlock.try_acquire(&claim), overtake);
    assert!(slow.unwrap().unwrap().fencing_token >= second.fencing_token);
}
