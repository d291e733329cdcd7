//! The order of the queue, and which waiter a release wakes (S53).

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lock_core::backend::{Backend, Stop};
use lock_core::{Moment, Release};
use lock_testkit::fault::Message;
use lock_testkit::support::{TEST_LIMIT, Waiter, acquire, eventually, renewed_claim};
use lock_testkit::tier::{is_full, quick_or_full};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::fixture::{Fixture, LONG_SESSION, claim, nodes};

/// The token is the transaction that created the holder's node. So if the tokens grow, the locks were granted in the
/// order of the queue.
#[tokio::test(flavor = "multi_thread")]
async fn three_contenders_are_served_in_order() {
    let (fixture, rounds) = if is_full() { (Fixture::private(3), 500) } else { (Fixture::new().await, 50) };
    let entered = Arc::new(AtomicBool::new(false));
    let turns = Arc::new(Mutex::new(Vec::new()));
    let mut contenders = JoinSet::new();
    for contender in 0..3 {
        let backend = fixture.direct().await;
        let (entered, turns) = (Arc::clone(&entered), Arc::clone(&turns));
        contenders.spawn(async move {
            for _ in 0..rounds {
                let grant = backend.acquire(&claim("fifo"), &Stop::new()).await.unwrap().unwrap();
                assert!(!entered.swap(true, Ordering::SeqCst), "two holders at once");
                turns.lock().unwrap().push((grant.fencing_token.unwrap().value(), contender));
                entered.store(false, Ordering::SeqCst);
                assert_eq!(backend.release(&grant).await.unwrap(), Release::Released);
            }
        });
    }
    while let Some(ended) = contenders.join_next().await {
        ended.unwrap();
    }
    let turns = turns.lock().unwrap();
    assert_eq!(turns.len(), 3 * rounds);
    assert!(turns.is_sorted_by(|before, after| before.0 < after.0));
}

#[tokio::test(flavor = "multi_thread")]
async fn one_release_wakes_one_of_many_waiters() {
    let count = quick_or_full(20, 100);
    let fixture = Fixture::new().await;
    let (sender, events) = channel();
    fixture.proxy.on_message(move |message| {
        if let Message::Push(event) = message {
            // The receiver is gone when the test is over.
            let _ = sender.send(event.clone());
        }
    });
    let ours = fixture.proxied().await;
    let mut held = acquire(&ours, &claim("herd")).await;
    let mut waiters = Vec::new();
    for _ in 0..count {
        waiters.push(Waiter::start(Arc::clone(&ours), claim("herd")).await);
    }
    // A waiter first watches the lock's path for a moment, so only the nodes below it count.
    eventually("each waiter watches another node", async || fixture.watched_below("/hasp/herd") == count).await;
    for waiter in waiters {
        assert_eq!(ours.release(&held).await.unwrap(), Release::Released);
        held = waiter.granted().await;
        // The server sends the events of a deletion before any later reply.
        assert_eq!(events.try_iter().count(), 1);
    }
    assert_eq!(ours.release(&held).await.unwrap(), Release::Released);
    assert_eq!(fixture.watched_below("/hasp"), 0);
    assert!(nodes(&fixture.admin().await, "/hasp/herd").await.is_empty());
}

/// The node of a waiter in the middle is deleted. The waiter behind it must now wait for the one before, and must not
/// get the lock.
#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_node_in_the_queue_grants_no_lock_early() {
    let fixture = Fixture::new().await;
    let (holder, admin) = (fixture.direct().await, fixture.admin().await);
    let held = acquire(&holder, &claim("gap")).await;
    let (middle, last) = (claim("gap"), claim("gap"));
    let mut waits = Vec::new();
    for claim in [&middle, &last] {
        let (backend, claim, stop) = (fixture.direct().await, claim.clone(), Stop::new());
        let waiting = stop.clone();
        waits.push(tokio::spawn(async move { backend.acquire(&claim, &stop).await }));
        eventually("the claim waits", async || waiting.is_waiting()).await;
    }
    // Delete its node, as an operator might.
    let mut children = nodes(&admin, "/hasp/gap").await;
    children.sort_by_key(|name| name.rsplit('-').next().map(ToOwned::to_owned));
    admin.delete(&format!("/hasp/gap/{}", children[1]), None).await.unwrap();
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert!(!waits[1].is_finished(), "granted although the lock is held");
    assert_eq!(holder.release(&held).await.unwrap(), Release::Released);
    let grant = timeout(TEST_LIMIT, waits.remove(1)).await.unwrap().unwrap().unwrap().unwrap();
    assert_eq!(grant.claim.id, last.id);
}

/// A node that is created and deleted for nothing costs the ensemble two writes.
#[tokio::test(flavor = "multi_thread")]
async fn a_try_of_a_recently_held_lock_writes_only_if_it_is_free() {
    let fixture = Fixture::new().await;
    let (holder, ours) = (fixture.direct().await, fixture.proxied().await);
    let held = acquire(&holder, &claim("tried")).await;
    assert!(ours.try_acquire(&claim("tried")).await.unwrap().is_none());
    let writes = || ["create2", "delete", "multi"].map(|write| fixture.proxy.count(write));
    let before = writes();
    for _ in 0..10 {
        assert!(ours.try_acquire(&claim("tried")).await.unwrap().is_none());
    }
    assert_eq!(writes(), before);
    assert_eq!(holder.release(&held).await.unwrap(), Release::Released);
    acquire(&ours, &claim("tried")).await;
}

/// After a short wait, the lease counts from the waiter's create.
#[tokio::test(flavor = "multi_thread")]
async fn a_hand_over_takes_one_list_and_no_write() {
    const ROUNDS: u64 = 20;

    let fixture = Fixture::new().await;
    let (holder, waiting, proxy) = (fixture.direct().await, fixture.proxied().await, &fixture.proxy);
    for _ in 0..ROUNDS {
        let held = acquire(&holder, &claim("next")).await;
        let waiter = Waiter::start(Arc::clone(&waiting), renewed_claim("next", LONG_SESSION / 2)).await;
        assert_eq!(holder.release(&held).await.unwrap(), Release::Released);
        let grant = waiter.granted().await;
        assert_eq!(waiting.release(&grant).await.unwrap(), Release::Released);
    }
    assert_eq!(proxy.count("multi"), 0);
    // One when a claim enters the queue, and one after the release.
    assert!(proxy.count("getChildren") <= 2 * ROUNDS + 2);

    // A short lease does not count from a write that is older than a quarter of it.
    const BRIEF: Duration = Duration::from_secs(1);
    let held = acquire(&holder, &claim("next")).await;
    let waiter = Waiter::start(Arc::clone(&waiting), renewed_claim("next", BRIEF)).await;
    tokio::time::sleep(BRIEF / 4).await;
    let released = Moment::now();
    assert_eq!(holder.release(&held).await.unwrap(), Release::Released);
    assert!(waiter.granted().await.sent_at > released);
}

/// A heartbeat is a `sync`, which a replaced leader answers too. So no lease may count from it.
#[tokio::test(flavor = "multi_thread")]
async fn after_a_long_wait_the_lease_counts_from_a_new_write() {
    let fixture = Fixture::new().await;
    let (holder, waiting, proxy) = (fixture.direct().await, fixture.expiring().await, &fixture.proxy);
    let held = acquire(&holder, &claim("next")).await;
    let waiter = Waiter::start(Arc::clone(&waiting), claim("next")).await;
    let before = proxy.count("sync");
    eventually("the waiter has sent heartbeats", async || proxy.count("sync") >= before + 3).await;
    assert_eq!(proxy.count("multi"), 0, "an idle waiter writes nothing");

    let released = Moment::now();
    assert_eq!(holder.release(&held).await.unwrap(), Release::Released);
    assert!(waiter.granted().await.sent_at > released);
    assert!(proxy.count("multi") > 0);
}
