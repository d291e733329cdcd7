//! Waiting: what wakes a waiter, and what a wait leaves behind when it ends.

use std::sync::Arc;
use std::time::Duration;

use etcd_client::{Txn, TxnOp};
use lock_core::backend::{Backend, Stop};
use lock_core::{Effect, ErrorKind, Lease, Locks, Moment, Options, Release};
use lock_testkit::fault::{Direction, Proxy, Request};
use lock_testkit::support::{TEST_LIMIT, Waiter, acquire, eventually, fixed_claim, renewed_claim};

use crate::fixture::{admin, etcd, keys, one, revoke, secs};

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
    let locks = Locks::new(lock_etcd::Etcd::connect(cluster.urls()).await.unwrap());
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

/// The keeper renews only grants, so a wait of several ttls needs its own keep-alives.
#[tokio::test]
async fn a_waiter_keeps_its_own_lease_alive() {
    let cluster = one();
    let (a, b) = (etcd(&cluster).await, etcd(&cluster).await);
    let admin = admin(&cluster).await;
    for claim in [renewed_claim("a", secs(2)), fixed_claim("a", secs(2))] {
        let held = acquire(&a, &renewed_claim("a", secs(60))).await;
        let waiter = Waiter::start(Arc::clone(&b), claim).await;
        let before = keys(&admin, "hasp/a/").await;
        tokio::time::sleep(Duration::from_secs(6)).await;
        assert_eq!(keys(&admin, "hasp/a/").await, before, "the queue entry was lost");
        let released = Moment::now();
        assert_eq!(a.release(&held).await.unwrap(), Release::Released);
        let grant = waiter.granted().await;
        if !grant.claim.lease.is_renewed() {
            assert!(grant.sent_at >= released, "a fixed lease has its full ttl from the grant on");
        }
        assert!(grant.sent_at.saturating_add(grant.ttl) > Moment::now());
        assert_eq!(b.release(&grant).await.unwrap(), Release::Released);
    }
}

/// The network is down for a moment. The repeated claim finds its old queue entry and does not add a second one.
#[tokio::test]
async fn a_repeated_wait_finds_its_queue_entry_again() {
    let cluster = one();
    let proxy = Proxy::start_opaque(cluster.member(0).addr()).unwrap();
    let etcd = Arc::new(lock_etcd::Etcd::connect([format!("http://{}", proxy.addr())]).await.unwrap());
    let admin = admin(&cluster).await;
    let held = acquire(&etcd, &renewed_claim("a", secs(30))).await;
    let claim = renewed_claim("a", secs(30));
    let waiter = Waiter::start(Arc::clone(&etcd), claim.clone()).await;
    let before = keys(&admin, "hasp/a/").await;
    proxy.black_hole();
    let error = waiter.ended().await.expect_err("the network is down");
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::Unknown), "{error}");
    proxy.heal();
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
    let held = acquire(&a, &renewed_claim("a", secs(60))).await;
    for lease in [Lease::renewed(Duration::from_secs(60)), Lease::fixed(Duration::from_secs(60))] {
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
    let held = acquire(&a, &renewed_claim("a", secs(60))).await;
    let waiter = Waiter::start(Arc::clone(&b), renewed_claim("a", secs(60))).await;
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
    let b = Arc::new(lock_etcd::Etcd::connect([format!("http://{}", proxy.addr())]).await.unwrap());
    let admin = admin(&cluster).await;
    let held = acquire(&a, &renewed_claim("a", secs(60))).await;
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

/// S53: each of a hundred waiters watches the key before its own, so one release is one event for one waiter.
#[tokio::test]
async fn one_release_wakes_one_of_a_hundred_waiters() {
    const WAITERS: usize = 100;

    let cluster = one();
    let clients = futures_util::future::join_all((0..10).map(|_| etcd(&cluster))).await;
    let admin = admin(&cluster).await;
    let member = cluster.member(0);
    let mut held = acquire(&clients[0], &renewed_claim("herd", secs(60))).await;
    let mut waiters = Vec::new();
    for index in 0..WAITERS {
        waiters.push(Waiter::start(Arc::clone(&clients[index % 10]), renewed_claim("herd", secs(60))).await);
    }
    eventually("all of them watch", async || {
        member.metric("etcd_debugging_mvcc_watcher_total").unwrap() >= (WAITERS + clients.len()) as f64
    })
    .await;
    assert_eq!(keys(&admin, "hasp/herd/").await.len(), WAITERS + 1);
    let mut total = 0.0;
    let mut waiters = waiters.into_iter();
    for round in 0..10 {
        let before = member.metric("etcd_debugging_mvcc_events_total").unwrap();
        // The holder belongs to the client of the previous round.
        let holder = &clients[round.max(1) - 1];
        assert_eq!(holder.release(&held).await.unwrap(), Release::Released);
        held = waiters.next().unwrap().granted().await;
        assert!(waiters.as_slice().iter().all(|waiter| !waiter.is_finished()));
        let events = member.metric("etcd_debugging_mvcc_events_total").unwrap() - before;
        // There is no event if the next waiter checked its position at that moment.
        assert!(events <= 1.0, "round {round}: {events} events");
        total += events;
    }
    assert!(total >= 5.0, "only {total} events for 10 releases");
}

/// The claim has entered the queue, but its reply was lost. The session was replaced in the meantime, and stays alive
/// for another lock.
#[tokio::test]
async fn a_claim_repeated_in_another_session_does_not_wait_for_itself() {
    let cluster = one();
    let proxy = Proxy::start_etcd(cluster.member(0).addr()).unwrap();
    let config = lock_etcd::EtcdOptions::new().with_request_limit(Duration::from_millis(300));
    let url = format!("http://{}", proxy.addr());
    let ours = lock_etcd::Etcd::connect_with([url], config).await.unwrap();
    let _other = acquire(&ours, &renewed_claim("other", secs(30))).await;
    let held = acquire(&ours, &renewed_claim("a", secs(30))).await;
    let claim = renewed_claim("a", secs(30));
    let lost = proxy.when(Request::command("Txn").with_part("hasp/a/")).lose_reply();
    ours.acquire(&claim, &Stop::new()).await.expect_err("the reply is lost");
    drop(lost);
    ours.close().await.unwrap();
    assert_eq!(ours.release(&held).await.unwrap(), Release::Released);
    let next = tokio::time::timeout(Duration::from_secs(10), ours.acquire(&claim, &Stop::new())).await;
    let next = next.expect("no other claim is in the queue").unwrap().unwrap();
    assert_eq!(ours.release(&next).await.unwrap(), Release::Released);
}

/// With a start revision, the server would treat the watch as a late one and serve it in a pass every 100 ms.
#[tokio::test]
async fn a_hand_over_is_prompt_after_any_pause() {
    let cluster = one();
    let (a, b) = (etcd(&cluster).await, etcd(&cluster).await);
    for pause in [0, 5, 20, 50, 99, 150] {
        let (mut times, mut releases) = (Vec::new(), Vec::new());
        for _ in 0..9 {
            let held = acquire(&a, &renewed_claim("a", secs(60))).await;
            let waiter = Waiter::start(Arc::clone(&b), renewed_claim("a", secs(60))).await;
            tokio::time::sleep(Duration::from_millis(pause)).await;
            let released = Moment::now();
            assert_eq!(a.release(&held).await.unwrap(), Release::Released);
            releases.push(Moment::now().saturating_duration_since(released));
            let grant = waiter.granted().await;
            times.push(Moment::now().saturating_duration_since(released));
            assert_eq!(b.release(&grant).await.unwrap(), Release::Released);
        }
        times.sort_unstable();
        println!("after {pause} ms: median {:?}, longest {:?}", times[4], times[8]);
        // A late watch would take half of the 100 ms on average. A busy machine also delays the release.
        releases.sort_unstable();
        assert!(times[4] < Duration::from_millis(35) + 3 * releases[4], "after {pause} ms: {times:?}, {releases:?}");
    }
}

/// Other clients write all the time and the way to the server is slow, so there is always a write between a waiter's
/// read and its watch. The bound is a multiple of raw transactions over the same proxy at the same time, because a busy
/// machine delays both alike. A hand-over takes one fast transaction, one event and one slow transaction, which is
/// about two slow transactions. With a late watch it would take anything up to 100 ms.
#[tokio::test]
async fn a_hand_over_is_prompt_in_a_busy_store() {
    const ROUNDS: usize = 31;

    let cluster = one();
    let proxy = Proxy::start_opaque(cluster.member(0).addr()).unwrap();
    proxy.set_delay(Direction::ToServer, Duration::from_millis(2));
    let url = format!("http://{}", proxy.addr());
    let (a, b) = (etcd(&cluster).await, Arc::new(lock_etcd::Etcd::connect([&url]).await.unwrap()));
    let far = etcd_client::Client::connect([&url], None).await.unwrap();
    let admin = admin(&cluster).await;
    let writers: Vec<_> = (0..2)
        .map(|_| {
            let mut kv = admin.kv_client();
            tokio::spawn(async move {
                loop {
                    kv.put("other", "x", None).await.unwrap();
                }
            })
        })
        .collect();
    let (mut raw, mut times) = (Vec::new(), Vec::new());
    for round in 0..ROUNDS {
        let sent = Moment::now();
        far.kv_client().txn(Txn::new().and_then([TxnOp::put("raw", "x", None)])).await.unwrap();
        raw.push(Moment::now().saturating_duration_since(sent));
        let held = acquire(&a, &renewed_claim("a", secs(60))).await;
        let waiter = Waiter::start(Arc::clone(&b), renewed_claim("a", secs(60))).await;
        // Long enough to start the watch again a few times, and shorter than the time until the next pass.
        tokio::time::sleep(7 * raw[round]).await;
        let released = Moment::now();
        assert_eq!(a.release(&held).await.unwrap(), Release::Released);
        let grant = waiter.granted().await;
        times.push(Moment::now().saturating_duration_since(released));
        assert_eq!(b.release(&grant).await.unwrap(), Release::Released);
    }
    assert!(writers.iter().all(|writer| !writer.is_finished()), "the writers did not stop");
    for writer in writers {
        writer.abort();
    }
    raw.sort_unstable();
    times.sort_unstable();
    let middle = ROUNDS / 2;
    println!("median {:?}, longest {:?}; a transaction {:?}", times[middle], times[ROUNDS - 1], raw[middle]);
    assert!(times[middle] < 4 * raw[middle], "{times:?}; a transaction {:?}", raw[middle]);
}

/// A watch does not report events from before its start, and the waiter's next regular check would come only after 600
/// ms.
#[tokio::test]
async fn a_release_between_the_read_and_the_watch_is_noticed_at_once() {
    let cluster = one();
    let proxy = Proxy::start_opaque(cluster.member(0).addr()).unwrap();
    let url = format!("http://{}", proxy.addr());
    let (a, b) = (etcd(&cluster).await, Arc::new(lock_etcd::Etcd::connect([&url]).await.unwrap()));
    let far = etcd_client::Client::connect([&url], None).await.unwrap();
    proxy.set_delay(Direction::ToServer, Duration::from_millis(50));
    let (mut raw, mut times) = (Vec::new(), Vec::new());
    for _ in 0..5 {
        let sent = Moment::now();
        far.kv_client().txn(Txn::new().and_then([TxnOp::put("raw", "x", None)])).await.unwrap();
        raw.push(Moment::now().saturating_duration_since(sent));
        let held = acquire(&a, &renewed_claim("a", secs(60))).await;
        let waiter = Waiter::start(Arc::clone(&b), renewed_claim("a", secs(60))).await;
        // The request for the watch is still in flight.
        let released = Moment::now();
        assert_eq!(a.release(&held).await.unwrap(), Release::Released);
        let grant = waiter.granted().await;
        times.push(Moment::now().saturating_duration_since(released));
        assert_eq!(b.release(&grant).await.unwrap(), Release::Released);
    }
    raw.sort_unstable();
    times.sort_unstable();
    println!("median {:?}; a transaction {:?}", times[2], raw[2]);
    assert!(times[2] < 6 * raw[2], "{times:?}; a transaction {:?}", raw[2]);
}
