//! A holder restores the votes that it lacks, and a lost lock stays lost.

use lock_core::backend::{Backend, Grant, Renew, Renewal};
use lock_core::{ErrorKind, Release, Result};
use lock_redlock::Redlock;
use lock_testkit::fault::Request;
use lock_testkit::support::{acquire, eventually, fixed_claim, soon};

use crate::fixture::{Fixture, NEVER, SHORT_TIMEOUT, millis};

const TTL: std::time::Duration = millis(300_000);

async fn renew(redlock: &Redlock, grant: &Grant) -> Result<Renewal> {
    soon(redlock.renew(&[Renew::new(grant, TTL)])).await.remove(0)
}

/// Matches the first restoration on a node, which does not know the script yet.
fn restoration() -> Request {
    Request::command("EVAL").with_part("-- Restores")
}

/// A grant that has lost the vote of node 2.
async fn without_one_vote(fixture: &Fixture) -> (Redlock, Grant) {
    let redlock = fixture.redlock(NEVER).await;
    let grant = acquire(&redlock, &fixed_claim("a", TTL)).await;
    eventually("every node has voted", async || fixture.holding("a") == 3).await;
    fixture.delete(2, "a");
    (redlock, grant)
}

/// This is the case of a woken waiter: the release of the former holder has not reached every node yet.
#[tokio::test]
async fn a_refused_vote_is_restored_before_the_first_renewal() {
    let play = async |fenced: bool| {
        let fixture = Fixture::new(3);
        let redlock = if fenced { fixture.fenced(SHORT_TIMEOUT).await } else { fixture.redlock(SHORT_TIMEOUT).await };
        fixture.nodes[2].command::<()>(&["SET", "hasp:a", "the former holder"]).unwrap();
        let refusal = fixture.proxies[2].when(Request::command("EVALSHA").with_argument("hasp:a")).hold_reply();
        let grant = acquire(&redlock, &fixed_claim("a", TTL).with_label("host:1")).await;
        soon(refusal.seen()).await;
        fixture.delete(2, "a");
        refusal.release();
        eventually("the vote is restored", async || fixture.holding("a") == 3).await;
        soon(redlock.close()).await.unwrap();
        assert!(fixture.value(2, "a").unwrap().ends_with(":host:1"));
        let left: u64 = fixture.nodes[2].command(&["PTTL", "hasp:a"]).unwrap();
        assert!(millis(left) <= TTL - SHORT_TIMEOUT / 2, "the vote outlives the lease: {left}");

        fixture.nodes[0].kill().unwrap();
        renew(&redlock, &grant).await.unwrap();
        assert_eq!(redlock.release(&grant).await.unwrap(), Release::Released);
    };
    tokio::join!(play(false), play(true));
}

#[tokio::test]
async fn a_lock_and_its_token_survive_if_all_nodes_restart_empty_in_turn() {
    let fixture = Fixture::new(3);
    let redlock = fixture.fenced(NEVER).await;
    let grant = acquire(&redlock, &fixed_claim("a", TTL)).await;
    eventually("every node has voted", async || fixture.holding("a") == 3).await;
    for node in fixture.nodes.iter() {
        node.restart().unwrap();
        eventually("the vote is restored", async || {
            renew(&redlock, &grant).await.unwrap();
            soon(redlock.close()).await.unwrap();
            fixture.holding("a") == 3
        })
        .await;
        soon(redlock.close()).await.unwrap();
    }
    renew(&redlock, &grant).await.unwrap();
    let found = redlock.inspect(&grant.claim.key).await.unwrap();
    assert_eq!((found.held, found.fencing_token), (true, grant.fencing_token));
}

#[tokio::test]
async fn a_vote_that_is_restored_after_a_forced_release_does_not_revive_the_lock() {
    let fixture = Fixture::new(3);
    let (redlock, grant) = without_one_vote(&fixture).await;
    let late = fixture.proxies[2].when(restoration()).hold_request();
    renew(&redlock, &grant).await.unwrap();
    soon(late.seen()).await;
    // As a forced release that does not reach node 1. With the late vote, the claim is on a majority again.
    fixture.delete(0, "a");
    late.release();
    soon(redlock.close()).await.unwrap();
    eventually("the late vote is undone", async || fixture.value(2, "a").is_none()).await;
    assert_eq!(renew(&redlock, &grant).await.unwrap_err().kind(), ErrorKind::Lost);
    acquire(&redlock, &fixed_claim("a", TTL)).await;
}

#[tokio::test]
async fn a_restored_vote_counts_only_after_a_majority_has_confirmed_the_lock() {
    for is_confirmed in [false, true] {
        let fixture = Fixture::new(3);
        let (redlock, grant) = without_one_vote(&fixture).await;
        let lost = fixture.proxies[2].when(restoration()).lose_reply();
        renew(&redlock, &grant).await.unwrap();
        soon(lost.seen()).await;
        eventually("the vote is restored", async || fixture.holding("a") == 3).await;
        fixture.all_vote(&redlock).await;
        if is_confirmed {
            renew(&redlock, &grant).await.unwrap();
            soon(redlock.close()).await.unwrap();
        }
        fixture.delete(0, "a");
        let answer = renew(&redlock, &grant).await.map(drop).map_err(|error| error.kind());
        assert_eq!(answer, if is_confirmed { Ok(()) } else { Err(ErrorKind::Lost) });
    }
}

#[tokio::test]
async fn a_vote_that_is_restored_after_the_release_is_undone() {
    let fixture = Fixture::new(3);
    let (redlock, grant) = without_one_vote(&fixture).await;
    let reply = fixture.proxies[2].when(restoration()).hold_reply();
    renew(&redlock, &grant).await.unwrap();
    eventually("the vote is restored", async || fixture.holding("a") == 3).await;
    let value = fixture.value(2, "a").unwrap();
    assert_eq!(redlock.release(&grant).await.unwrap(), Release::Released);
    eventually("the release has reached every node", async || fixture.holding("a") == 0).await;
    // Node 2 behaves as if the release had overtaken the restoration.
    fixture.nodes[2].command::<()>(&["SET", "hasp:a", &value]).unwrap();
    reply.release();
    eventually("the late vote is undone", async || fixture.holding("a") == 0).await;
}

#[tokio::test]
async fn a_delayed_release_restores_a_vote_for_its_delay() {
    let fixture = Fixture::new(3);
    let (redlock, grant) = without_one_vote(&fixture).await;
    soon(redlock.renew(&[Renew::last(&grant, TTL / 2)])).await.remove(0).unwrap();
    soon(redlock.close()).await.unwrap();
    assert_eq!(fixture.holding("a"), 3);
    assert!(millis(fixture.nodes[2].command(&["PTTL", "hasp:a"]).unwrap()) <= TTL / 2);
}
