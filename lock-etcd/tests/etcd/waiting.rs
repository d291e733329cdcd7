//! Waiting: what wakes a waiter, and what a wait leaves behind when it ends.

use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::{Backend, Claim, Stop};
use lock_core::{Effect, ErrorKind, Lease, Locks, Mode, Moment, Options, Release};
use lock_etcd::Etcd;
use lock_testkit::fault::{Proxy, Request};
use lock_testkit::support::{TEST_LIMIT, Waiter, acquire, eventually, fixed_claim, renewed_claim, soon};
use lock_testkit::tier::quick_or_full;

use crate::fixture::{
    FROZEN, admin, answered, count, etcd, etcd_at, keys, locks, one, patient, provided, proxy, revoke, secs, url,
    wait_without_timers, watch_of_a,
};

/// S57: B's lease is revoked while B waits, C enters the queue, and A releases. B must not get the lock.
#[tokio::test]
async fn a_waiter_whose_lease_ended_does_not_get_the_lock() {
    let cluster = one();
    let (a, b, c) = (etcd(&cluster).await, etcd(&cluster).await, etcd(&cluster).await);
    let admin = admin(&cluster).await;
    for claim in [renewed_claim("a", secs(30)), fixed_claim("a", secs(30))] {
        let held = acquire(&a, &renewed_claim("a", secs(30))).await;
        let b_waits = Waiter::start(Arc::clone(&b), claim).await;
        let queue = keys(&admin, "hasp/a/").await;
        revoke(&admin, queue[1].1).await;
        let c_waits = Waiter::start(Arc::clone(&c), renewed_claim("a", secs(30))).await;
        assert_eq!(a.release(&held).await.unwrap(), Release::Released);
        let error = b_waits.ended().await.expect_err("its queue entry is gone");
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::None), "{error}");
        let next = c_waits.granted().await;
        assert_eq!(keys(&admin, "hasp/a/").await.len(), 1);
        assert_eq!(c.release(&next).await.unwrap(), Release::Released);
    }
}

/// The same through `Locks`: the claim enters the queue again, behind the claims that came in the meantime.
#[tokio::test]
async fn a_waiter_that_lost_its_queue_entry_enters_again() {
    let cluster = one();
    let (a, c) = (etcd(&cluster).await, etcd(&cluster).await);
    let admin = admin(&cluster).await;
    let held = acquire(&a, &renewed_claim("a", secs(30))).await;
    let locks = locks(etcd(&cluster).await);
    let waiting = tokio::spawn({
        let lock = locks.lock("a").unwrap();
        async move { lock.acquire().await }
    });
    eventually("the claim waits", async || keys(&admin, "hasp/a/").await.len() == 2).await;
    let first = keys(&admin, "hasp/a/").await.remove(1);
    revoke(&admin, first.1).await;
    eventually("the claim waits again", async || {
        let queue = keys(&admin, "hasp/a/").await;
        queue.len() == 2 && queue[1] != first
    })
    .await;
    assert!(!waiting.is_finished());
    assert_eq!(a.release(&held).await.unwrap(), Release::Released);
    let guard = tokio::time::timeout(TEST_LIMIT, waiting).await.unwrap().unwrap().unwrap();
    assert!(guard.is_held() && c.try_acquire(&renewed_claim("a", secs(30))).await.unwrap().is_none());
    assert_eq!(guard.release().await.unwrap(), Release::Released);
}

/// The keeper renews only grants, so a wait beyond the ttl needs its own keep-alives.
#[tokio::test]
async fn a_waiter_keeps_its_own_lease_alive() {
    const TTL: Duration = secs(6);

    let cluster = one();
    let (a, b) = (etcd(&cluster).await, etcd(&cluster).await);
    let admin = admin(&cluster).await;
    let play = async |claim: Claim| {
        let queue = format!("hasp/{}/", claim.key);
        let held = acquire(&a, &renewed_claim(claim.key.as_str(), secs(600))).await;
        let waiter = Waiter::start(Arc::clone(&b), claim).await;
        let before = keys(&admin, &queue).await;
        tokio::time::sleep(quick_or_full(TTL * 3 / 2, TTL * 3)).await;
        assert_eq!(keys(&admin, &queue).await, before, "the queue entry was lost");
        let released = Moment::now();
        assert_eq!(a.release(&held).await.unwrap(), Release::Released);
        let grant = waiter.granted().await;
        if !grant.claim.lease.is_renewed() {
            assert!(grant.sent_at >= released, "a fixed lease has its full ttl from the grant on");
        }
        assert!(grant.sent_at.saturating_add(grant.ttl) > released);
        assert_eq!(b.release(&grant).await.unwrap(), Release::Released);
    };
    tokio::join!(play(renewed_claim("renewed", TTL)), play(fixed_claim("fixed", TTL)));
}

/// The network is down for a moment. The repeated claim finds its old queue entry and does not add a second one.
#[tokio::test]
async fn a_repeated_wait_finds_its_queue_entry_again() {
    let cluster = one();
    let proxy = Proxy::start_opaque(cluster.member(0).addr()).unwrap();
    let etcd = etcd_at(url(&proxy)).await;
    let admin = admin(&cluster).await;
    let held = acquire(&etcd, &renewed_claim("a", secs(30))).await;
    let claim = renewed_claim("a", secs(30));
    let waiter = Waiter::start(Arc::clone(&etcd), claim.clone()).await;
    let before = keys(&admin, "hasp/a/").await;
    proxy.refuse_connections();
    proxy.cut_connections();
    let error = waiter.ended().await.expect_err("the network is down");
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::Unknown), "{error}");
    proxy.accept_connections().unwrap();
    eventually("released", async || etcd.release(&held).await.is_ok()).await;
    let again = tokio::time::timeout(TEST_LIMIT, etcd.acquire(&claim, &Stop::new())).await;
    let grant = again.expect("no other claim is in the queue").unwrap().unwrap();
    assert_eq!(keys(&admin, "hasp/a/").await, before[1..]);
    assert_eq!(etcd.release(&grant).await.unwrap(), Release::Released);
}

/// S54: the wait is dropped at different moments.
#[tokio::test]
async fn a_cancelled_waiter_leaves_no_key() {
    let cluster = one();
    let a = etcd(&cluster).await;
    let admin = admin(&cluster).await;
    let held = acquire(&a, &renewed_claim("a", secs(600))).await;
    for lease in [Lease::renewed(Duration::from_secs(600)), Lease::fixed(Duration::from_secs(600))] {
        let locks = Locks::with_options(etcd(&cluster).await, Options::new().with_lease(lease));
        let lock = locks.lock("a").unwrap();
        for millis in 0..25 {
            let wait = tokio::time::timeout(Duration::from_micros(millis * 300), lock.acquire()).await;
            assert!(wait.is_err(), "the lock is held");
        }
        eventually("only the holder is in the queue", async || keys(&admin, "hasp/a/").await.len() == 1).await;
        locks.shutdown().await.unwrap();
        assert_eq!(keys(&admin, "hasp/a/").await.len(), 1);
    }
    assert_eq!(a.release(&held).await.unwrap(), Release::Released);
    eventually("only the session of the holder is left", async || {
        let leases = admin.lease_client().leases().await.unwrap();
        keys(&admin, "hasp/a/").await.is_empty() && leases.leases().len() == 1
    })
    .await;
}

/// S55: a running watch survives a compaction.
#[tokio::test]
async fn a_compaction_does_not_affect_a_waiter() {
    let cluster = one();
    let (a, b) = (etcd(&cluster).await, etcd(&cluster).await);
    let admin = admin(&cluster).await;
    let held = acquire(&a, &renewed_claim("a", secs(600))).await;
    let waiter = Waiter::start(Arc::clone(&b), renewed_claim("a", secs(600))).await;
    tokio::time::sleep(Duration::from_millis(200)).await;
    write_and_compact(&admin).await;
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert!(!waiter.is_finished());
    assert_eq!(a.release(&held).await.unwrap(), Release::Released);
    let grant = waiter.granted().await;
    assert_eq!(b.release(&grant).await.unwrap(), Release::Released);
}

/// S55: while the waiter has no connection, its predecessor's key is deleted and that revision is compacted. So no
/// watch can report the deletion.
#[tokio::test]
async fn a_waiter_notices_a_release_and_a_compaction_after_a_reconnect() {
    let cluster = one();
    let proxy = Proxy::start_opaque(cluster.member(0).addr()).unwrap();
    let a = etcd(&cluster).await;
    let b = etcd_at(url(&proxy)).await;
    let admin = admin(&cluster).await;
    let held = acquire(&a, &renewed_claim("a", secs(600))).await;
    let locks = Locks::with_options(b, Options::new());
    let waiting = tokio::spawn({
        let lock = locks.lock("a").unwrap();
        async move { lock.acquire_within(TEST_LIMIT).await }
    });
    eventually("the claim waits", async || keys(&admin, "hasp/a/").await.len() == 2).await;
    proxy.black_hole();
    assert_eq!(a.release(&held).await.unwrap(), Release::Released);
    write_and_compact(&admin).await;
    proxy.cut_connections();
    proxy.heal();
    let guard = waiting.await.unwrap().unwrap();
    assert!(guard.is_held());
}

async fn write_and_compact(admin: &etcd_client::Client) {
    let mut kv = admin.kv_client();
    let mut revision = 0;
    for _ in 0..10 {
        revision = kv.put("other", "x", None).await.unwrap().header().unwrap().revision();
    }
    kv.compact(revision, None).await.unwrap();
}

/// S53: each of the waiters watches the key before its own, so one release is one event for one waiter.
#[tokio::test]
async fn one_release_wakes_one_of_many_waiters() {
    let count = quick_or_full(20, 100);
    let cluster = one();
    let clients = futures_util::future::join_all((0..10).map(|_| etcd(&cluster))).await;
    let admin = admin(&cluster).await;
    let member = cluster.member(0);
    let mut held = acquire(&clients[0], &renewed_claim("herd", secs(600))).await;
    let mut waiters = Vec::new();
    for index in 0..count {
        waiters.push(Waiter::start(Arc::clone(&clients[index % 10]), renewed_claim("herd", secs(600))).await);
    }
    eventually("all of them watch", async || {
        member.metric("etcd_debugging_mvcc_watcher_total").unwrap() >= (count + clients.len()) as f64
    })
    .await;
    assert_eq!(keys(&admin, "hasp/herd/").await.len(), count + 1);
    let events = || member.metric("etcd_debugging_mvcc_events_total").unwrap();
    let mut waiters = waiters.into_iter();
    for round in 0..10 {
        // The holder belongs to the client of the previous round.
        let holder = &clients[round.max(1) - 1];
        assert_eq!(holder.release(&held).await.unwrap(), Release::Released);
        held = waiters.next().unwrap().granted().await;
        assert!(waiters.as_slice().iter().all(|waiter| !waiter.is_finished()));
    }
    // There is no event if the next waiter checked its position at that moment.
    assert!((1.0..=10.0).contains(&events()), "{} events for 10 releases", events());
}

/// The claim has entered the queue, but its reply was lost. The session was replaced in the meantime, and stays alive
/// for another lock.
#[tokio::test]
async fn a_claim_repeated_in_another_session_does_not_wait_for_itself() {
    let cluster = one();
    let proxy = Proxy::start_etcd(cluster.member(0).addr()).unwrap();
    let ours = etcd_at(url(&proxy)).await;
    let _other = acquire(&ours, &renewed_claim("other", secs(600))).await;
    let held = acquire(&ours, &renewed_claim("a", secs(600))).await;
    let claim = renewed_claim("a", secs(600));
    let lost = proxy.when(Request::command("Txn").with_part("hasp/a/")).lose_reply();
    ours.acquire(&claim, &Stop::new()).await.expect_err("the reply is lost");
    drop(lost);
    ours.close().await.unwrap();
    assert_eq!(ours.release(&held).await.unwrap(), Release::Released);
    let next = tokio::time::timeout(TEST_LIMIT, ours.acquire(&claim, &Stop::new())).await;
    let next = next.expect("no other claim is in the queue").unwrap().unwrap();
    assert_eq!(ours.release(&next).await.unwrap(), Release::Released);
}

/// Another client writes between the waiter's read and its watch. With a start revision, the server would treat the
/// watch as a late one and serve it in a pass every 100 ms.
#[tokio::test]
async fn a_hand_over_in_a_busy_store_takes_one_watch_without_a_start_revision() {
    /// The field `filters` of a `WatchCreateRequest`, with `NOPUT`. A start revision would stand between it and the
    /// key.
    const FILTERS: &[u8] = &[0x2a, 1, 0];

    let cluster = one();
    let (proxy, holder, mut admin) = (proxy(&cluster), etcd(&cluster).await, admin(&cluster).await);
    let held = acquire(&holder, &renewed_claim("a", secs(600))).await;
    let (key, _) = keys(&admin, "hasp/a/").await.remove(0);
    let watch = proxy.when(watch_of_a()).hold_request();
    let waiter = wait_without_timers(&proxy, renewed_claim("a", secs(600))).await;
    soon(watch.seen()).await;
    assert_eq!(count(&proxy, &watch_of_a().with_part([key.as_bytes(), FILTERS].concat())), 1);

    admin.put("other", "x", None).await.unwrap();
    let check = proxy.when(Request::command("Txn")).hold_reply();
    watch.release();
    soon(check.seen()).await;
    check.release();
    assert_eq!(holder.release(&held).await.unwrap(), Release::Released);
    soon(waiter).await.unwrap();
    // The entry, the check after the write, and the check after the event.
    assert_eq!((count(&proxy, &watch_of_a()), proxy.count("Txn")), (1, 3));
}

/// A watch does not report events from before its start.
#[tokio::test]
async fn a_release_between_the_read_and_the_watch_is_noticed_at_once() {
    let cluster = one();
    let (proxy, holder) = (proxy(&cluster), etcd(&cluster).await);
    let held = acquire(&holder, &renewed_claim("a", secs(600))).await;
    let watch = proxy.when(watch_of_a()).hold_request();
    let waiter = wait_without_timers(&proxy, renewed_claim("a", secs(600))).await;
    soon(watch.seen()).await;
    assert_eq!(holder.release(&held).await.unwrap(), Release::Released);
    watch.release();
    soon(waiter).await.unwrap();
}

/// The watch has reported the release to another waiter, before this one joins it.
#[tokio::test]
async fn a_waiter_that_joins_a_watch_notices_the_release_that_it_has_missed() {
    let cluster = one();
    let (proxy, holder) = (proxy(&cluster), etcd(&cluster).await);
    let permit = |of| renewed_claim("a", secs(600)).with_mode(Mode::permit(of).unwrap());
    let held = [acquire(&holder, &permit(2)).await, acquire(&holder, &permit(2)).await];
    let (etcd, watch) = (provided(&proxy).await, proxy.when(watch_of_a()).hold_reply());
    let wait = |claim: Claim| {
        let etcd = Arc::clone(&etcd);
        FROZEN.spawn(async move { etcd.acquire(&claim, &Stop::new()).await.unwrap().unwrap() })
    };
    let first = wait(permit(1));
    soon(watch.seen()).await;
    watch.release();
    let entry = proxy.when(Request::command("Txn").with_part("~3.")).hold_reply();
    let second = wait(permit(3));
    soon(entry.seen()).await;
    let event = proxy.when_pushed(watch_of_a()).hold();
    holder.release(&held[0]).await.unwrap();
    soon(event.seen()).await;
    event.release();
    // A round trip in which the event arrives.
    etcd.inspect(&held[0].claim.key).await.unwrap();
    entry.release();
    soon(second).await.unwrap();
    assert_eq!(count(&proxy, &watch_of_a()), 1);
    first.abort();
}

/// The connection of a provided client cannot be replaced.
#[tokio::test]
async fn a_stream_that_leaves_a_watch_unanswered_is_replaced() {
    let cluster = one();
    let (proxy, holder) = (proxy(&cluster), etcd(&cluster).await);
    let held = acquire(&holder, &renewed_claim("a", secs(600))).await;
    let client = etcd_client::Client::connect([url(&proxy)], None).await.unwrap();
    let etcd = answered(|| Etcd::from_client(client.clone(), patient().with_request_limit(secs(1)))).await;
    let _lost = proxy.when(watch_of_a()).hold_request();
    let lock = locks(Arc::new(etcd)).lock("a").unwrap();
    let (guard, ()) = tokio::join!(lock.acquire(), async {
        eventually("another watch arrives", async || count(&proxy, &watch_of_a()) > 1).await;
        holder.release(&held).await.unwrap();
    });
    assert!(guard.unwrap().is_held());
}
