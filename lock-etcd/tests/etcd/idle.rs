//! What idle waiters cost, and what they do when an event is lost.

use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::Backend;
use lock_core::backend::wait::{FLOOR, MAX_FLOOR, PROOF_INTERVAL};
use lock_core::{Moment, Release};
use lock_testkit::fault::Request;
use lock_testkit::support::{Waiter, acquire, eventually, renewed_claim, soon};
use lock_testkit::tier::quick_or_full;

use crate::fixture::{SHORT_TIMEOUT, count, etcd, etcd_at, one, proxy, secs, url, watch_of_a, with_timeout};

/// The requests of a client's start: two reads in `connect`, and one by the watch on its leases.
const FIRST_READS: u64 = 3;

/// How many regular checks a waiter with a proven connection can make in this time.
fn most_checks(mut time: Duration) -> u64 {
    let (mut floor, mut checks) = (FLOOR, 0);
    while let Some(left) = time.checked_sub(floor * 3 / 4) {
        (time, floor, checks) = (left, MAX_FLOOR.min(floor * 2), checks + 1);
    }
    checks
}

/// The bounds grow with the time that the test takes, so a slow machine cannot exceed them.
#[tokio::test]
async fn idle_waiters_send_few_requests() {
    let (count, heartbeats) = quick_or_full((10, 2), (50, 6));
    let cluster = one();
    let (proxy, holder) = (proxy(&cluster), etcd(&cluster).await);
    let _held = acquire(&holder, &renewed_claim("a", secs(600))).await;
    // In the full tier, a proof with this timeout expires unless another one follows.
    let waiting = with_timeout(&[url(&proxy)], secs(8)).await;
    let (began, mut waiters) = (Moment::now(), Vec::new());
    for _ in 0..count {
        // The session is kept alive as often as the connection is proven.
        waiters.push(Waiter::start(Arc::clone(&waiting), renewed_claim("a", PROOF_INTERVAL * 3)).await);
    }
    eventually("the waiters have been idle", async || {
        proxy.count("Range") >= FIRST_READS + 2 * heartbeats && proxy.count("LeaseKeepAlive") > 0
    })
    .await;
    let [checks, reads, kept] = ["Txn", "Range", "LeaseKeepAlive"].map(|command| proxy.count(command));
    let time = Moment::now().saturating_duration_since(began);
    let intervals = time.as_secs() / PROOF_INTERVAL.as_secs() + 1;
    // A waiter also enters the queue, and may check at the start of its watch. One check follows each keep-alive.
    assert!(checks <= count * (2 + most_checks(time)) + intervals, "{checks} checks in {time:?}");
    // Each heartbeat and each keep-alive has one read.
    assert!(reads <= FIRST_READS + 2 * intervals, "{reads} reads in {time:?} for one connection");
    assert!(kept <= 2 * intervals, "{kept} messages in {time:?} keep one session alive");
    for waiter in waiters {
        waiter.stop();
        assert!(waiter.ended().await.unwrap().is_none());
    }
}

#[tokio::test]
async fn a_client_without_waiters_sends_no_heartbeats() {
    let cluster = one();
    let proxy = proxy(&cluster);
    let (a, b) = (etcd(&cluster).await, etcd_at(url(&proxy)).await);
    let held = acquire(&a, &renewed_claim("a", secs(600))).await;
    let waiter = Waiter::start(Arc::clone(&b), renewed_claim("a", secs(600))).await;
    eventually("the leases are watched", async || proxy.count("Range") >= FIRST_READS).await;
    assert_eq!(a.release(&held).await.unwrap(), Release::Released);
    let _held = waiter.granted().await;
    let before = proxy.count("Range");
    tokio::time::sleep(PROOF_INTERVAL * 2 + Duration::from_millis(500)).await;
    // One heartbeat of the wait may have been on its way.
    assert!(proxy.count("Range") <= before + 1);
}

#[tokio::test]
async fn a_regular_check_finds_a_release_whose_event_was_lost() {
    let cluster = one();
    let (proxy, holder) = (proxy(&cluster), etcd(&cluster).await);
    let held = acquire(&holder, &renewed_claim("a", secs(600))).await;
    let waiter = Waiter::start(etcd_at(url(&proxy)).await, renewed_claim("a", secs(600))).await;
    // Each client also watches its leases.
    let watches = || cluster.member(0).metric("etcd_debugging_mvcc_watcher_total").unwrap();
    eventually("the server has the waiter's watch", async || watches() >= 3.0).await;
    // While this check waits for its reply, no other can overtake the event.
    let check = proxy.when(Request::command("Txn")).hold_reply();
    soon(check.seen()).await;
    let lost = proxy.when_pushed(watch_of_a()).discard();
    assert_eq!(holder.release(&held).await.unwrap(), Release::Released);
    soon(lost.seen()).await;
    check.release();
    waiter.granted().await;
}

/// Its own checks are answered, so only the heartbeat can make the waiter doubt its watch.
#[tokio::test]
async fn a_waiter_watches_again_after_an_unanswered_heartbeat() {
    let cluster = one();
    let (proxy, holder) = (proxy(&cluster), etcd(&cluster).await);
    let held = acquire(&holder, &renewed_claim("a", secs(600))).await;
    let waiter = Waiter::start(with_timeout(&[url(&proxy)], SHORT_TIMEOUT).await, renewed_claim("a", secs(600))).await;
    eventually("it watches", async || count(&proxy, &watch_of_a()) > 0 && proxy.count("Range") >= FIRST_READS).await;
    let heartbeat = proxy.when(Request::command("Range")).hold_reply();
    let watch = proxy.when(watch_of_a()).hold_request();
    soon(watch.seen()).await;
    assert_eq!(heartbeat.times_seen(), 1);
    watch.release();
    assert_eq!(holder.release(&held).await.unwrap(), Release::Released);
    waiter.granted().await;
}

mod full {
    use super::*;

    #[tokio::test]
    async fn a_check_that_falls_due_does_not_repeat_a_slow_keep_alive() {
        let cluster = one();
        let (proxy, holder) = (proxy(&cluster), etcd(&cluster).await);
        let held = acquire(&holder, &renewed_claim("a", secs(600))).await;
        let slow = proxy.when(Request::command("LeaseKeepAlive")).hold_reply();
        // The keep-alive is due after 8 s, and the lease outlasts the longest sleep after that.
        let waiter = Waiter::start(etcd_at(url(&proxy)).await, renewed_claim("a", secs(24))).await;
        soon(slow.seen()).await;
        tokio::time::sleep(MAX_FLOOR).await;
        assert_eq!(proxy.count("LeaseKeepAlive"), 1);

        // A release does not wait for the keep-alive.
        assert_eq!(holder.release(&held).await.unwrap(), Release::Released);
        waiter.granted().await;
    }
}
