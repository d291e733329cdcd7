//! What idle waiters cost, and what they do when an event is lost.

use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::wait::{FLOOR, MAX_FLOOR, PROOF_INTERVAL};
use lock_core::{Moment, Release};
use lock_testkit::fault::Request;
use lock_testkit::support::{Waiter, acquire, eventually, soon};
use lock_testkit::tier::quick_or_full;

use crate::fixture::{Fixture, SHORT_TIMEOUT, claim, open, patient};

/// The requests have a lower bound on their time, so a slow machine cannot fail the test.
#[tokio::test(flavor = "multi_thread")]
async fn idle_waiters_send_few_requests() {
    let (count, checks) = quick_or_full((10, 3), (50, 5));
    let (fixture, began) = (Fixture::new().await, Moment::now());
    // In the full tier, a proof with this timeout expires unless another one follows.
    let backend = open(&fixture.proxy_hosts(), patient().with_request_limit(SHORT_TIMEOUT * 2)).await;
    let _held = acquire(&backend, &claim("idle")).await;
    let (entered, mut waiters) = (Moment::now(), Vec::new());
    for _ in 0..count {
        waiters.push(Waiter::start(Arc::clone(&backend), claim("idle")).await);
    }
    let before = fixture.requests();
    // A waiter's first `exists` sets its watch.
    eventually("the waiters have checked", async || fixture.proxy.count("exists") >= count * (1 + checks)).await;
    let (requests, heartbeats) = (fixture.requests() - before, fixture.proxy.count("sync"));
    let time = Moment::now().saturating_duration_since(began);
    let least: Duration = (0..checks).map(|check| MAX_FLOOR.min(FLOOR * (1 << check)) * 3 / 4).sum();
    assert!(Moment::now() >= entered.saturating_add(least), "{checks} checks of each waiter within {least:?}");
    assert!(requests <= fixture.proxy.count("exists"), "they do more than check: {:?}", fixture.proxy.counts());
    assert!(heartbeats <= time.as_secs() / PROOF_INTERVAL.as_secs() + 2, "{heartbeats} heartbeats in {time:?}");
    for waiter in waiters {
        waiter.stop();
        assert!(waiter.ended().await.unwrap().is_none());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_regular_check_finds_a_release_whose_event_was_lost() {
    let fixture = Fixture::new().await;
    let holder = fixture.direct().await;
    let held = acquire(&holder, &claim("lost")).await;
    let lost = fixture.proxy.when_pushed(Request::command("notification").with_part("/hasp/lost/")).discard();
    let watch = fixture.proxy.when(Request::command("exists")).hold_reply();
    let waiter = Waiter::start(fixture.proxied().await, claim("lost")).await;
    soon(watch.seen()).await;
    watch.release();
    assert_eq!(holder.release(&held).await.unwrap(), Release::Released);
    soon(lost.seen()).await;
    waiter.granted().await;
}
