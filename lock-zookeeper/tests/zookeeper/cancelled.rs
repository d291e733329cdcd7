//! Dropped acquisitions (S54) leave no node behind that would block all later claims.

use std::time::Duration;

use lock_core::{ErrorKind, Release};
use lock_testkit::fault::Direction;
use lock_testkit::support::{acquire, eventually};

use crate::fixture::{Fixture, claim, locks, make_path, millis, nodes};

#[tokio::test(flavor = "multi_thread")]
async fn an_acquisition_dropped_at_any_moment_leaves_no_node() {
    let fixture = Fixture::new().await;
    let (ours, admin) = (fixture.direct().await, fixture.admin().await);
    let locks = locks(&ours);
    for round in 0..100 {
        let lock = locks.lock("free").unwrap();
        // The timeouts are spread over the steps of an acquire.
        let limit = Duration::from_micros(40 * round);
        drop(tokio::time::timeout(limit, lock.acquire()).await);
    }
    eventually("no node is left", async || nodes(&admin, "/hasp/free").await.is_empty()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wait_that_is_dropped_or_times_out_leaves_no_node() {
    let fixture = Fixture::new().await;
    let (ours, theirs, admin) = (fixture.direct().await, fixture.direct().await, fixture.admin().await);
    let held = acquire(&theirs, &claim("busy")).await;
    let locks = locks(&ours);
    let mut waits = Vec::new();
    for round in 0..40 {
        let lock = locks.lock("busy").unwrap();
        waits.push(tokio::spawn(async move {
            drop(tokio::time::timeout(Duration::from_micros(500 * round), lock.acquire()).await);
            lock.acquire_within(millis(round)).await.map(drop).unwrap_err().kind()
        }));
    }
    for wait in waits {
        let kind = wait.await.unwrap();
        assert!(matches!(kind, ErrorKind::TimedOut | ErrorKind::Unavailable), "{kind:?}");
    }
    eventually("only the holder's node is left", async || nodes(&admin, "/hasp/busy").await.len() == 1).await;
    assert_eq!(theirs.release(&held).await.unwrap(), Release::Released);
    // A dropped wait may still be running to its end.
    eventually("no node is left", async || nodes(&admin, "/hasp/busy").await.is_empty()).await;
}

/// The node is created, the caller is dropped before the reply arrives, and the connection breaks.
#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_acquisition_whose_reply_is_lost_leaves_no_node() {
    let fixture = Fixture::new().await;
    let (ours, admin) = (fixture.proxied().await, fixture.admin().await);
    make_path(&ours, "gone").await;
    let locks = locks(&ours);

    fixture.proxy.set_delay(Direction::ToClient, Duration::from_secs(600));
    let lock = locks.lock("gone").unwrap();
    let acquiring = tokio::spawn(async move { lock.acquire().await.map(drop) });
    eventually("the node exists", async || !nodes(&admin, "/hasp/gone").await.is_empty()).await;
    acquiring.abort();
    fixture.lose_delayed_replies();
    eventually("no node is left", async || nodes(&admin, "/hasp/gone").await.is_empty()).await;
}
