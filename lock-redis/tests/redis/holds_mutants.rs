//! Each rule of a group holds with our scripts, and is broken by a copy of them with one flaw.

use std::sync::Arc;

use lock_core::backend::{Backend, Grant, Stop};
use lock_redis::Fair;
use lock_redis::lab::{self, HOLD_SCRIPTS, HoldScripts};
use lock_testkit::RedisServer;
use lock_testkit::support::{Waiter, acquire, eventually};

use crate::holds::{HOLDS, LOCK, end_of, fair, permit, reader, renew, writer};

/// Asserts that `is_kept` is true, unless `flaw` replaces `line`.
async fn assert_detects(line: &str, flaw: &str, is_kept: impl AsyncFn(&RedisServer, Arc<Fair>) -> bool) {
    let HoldScripts { acquire, renew, release } = HOLD_SCRIPTS;
    assert!([acquire, renew, release].iter().any(|text| text.contains(line)), "no script has `{line}`");
    let flawed = HOLD_SCRIPTS.map(|text| &*text.replace(line, flaw).leak());
    let server = RedisServer::start().unwrap();
    for (scripts, is_ours) in [(HOLD_SCRIPTS, true), (flawed, false)] {
        let fair = Arc::new(lab::fair_with_hold_scripts(fair(&server.url()).await, scripts));
        assert_eq!(is_kept(&server, fair).await, is_ours);
        server.command::<()>(&["FLUSHALL"]).unwrap();
    }
}

#[tokio::test]
async fn a_renewal_extends_no_other_hold() {
    let flaw = "for _, hold in ipairs(redis.call('ZRANGE', holds, 0, -1)) do prolong(hold, now + ttl) end end";
    assert_detects("prolong(value, now + ttl)\nend", flaw, async |server, fair| {
        let (live, dead) = (acquire(&*fair, &reader()).await, acquire(&*fair, &reader()).await);
        let end = end_of(server, &dead.claim);
        renew(&*fair, &live, 900_000).await.unwrap();
        end_of(server, &dead.claim) == end
    })
    .await;
}

#[tokio::test]
async fn a_renewal_revives_no_hold_that_has_ended() {
    assert_detects("or 0) >= now", "or 0) > 0", async |server, fair| {
        let (ended, _live) = (acquire(&*fair, &reader()).await, acquire(&*fair, &reader()).await);
        server.command::<()>(&["ZADD", HOLDS, "1", &lab::value_of(&ended.claim)]).unwrap();
        renew(&*fair, &ended, 600_000).await.is_err()
    })
    .await;
}

#[tokio::test]
async fn a_renewal_extends_the_group() {
    assert_detects("settle(now)\nreturn 1", "return 1", async |server, fair| {
        renew(&*fair, &acquire(&*fair, &reader()).await, 900_000).await.unwrap();
        [LOCK, HOLDS].iter().all(|key| server.command::<u64>(&["PTTL", key]).unwrap() > 700_000)
    })
    .await;
}

#[tokio::test]
async fn a_late_request_shortens_no_hold() {
    assert_detects("holds, 'GT',", "holds,", async |server, fair| {
        let held = acquire(&*fair, &reader()).await;
        renew(&*fair, &held, 900_000).await.unwrap();
        let end = end_of(server, &held.claim);
        renew(&*fair, &held, 600_000).await.unwrap();
        acquire(&*fair, &held.claim).await;
        end_of(server, &held.claim) == end
    })
    .await;
}

#[tokio::test]
async fn a_release_ends_no_other_hold() {
    assert_detects(" and not latest[2]", "", async |_, fair| {
        let (_other, latest) = (acquire(&*fair, &reader()).await, acquire(&*fair, &reader()).await);
        renew(&*fair, &latest, 900_000).await.unwrap();
        fair.release(&latest).await.unwrap();
        fair.try_acquire(&writer()).await.unwrap().is_none()
    })
    .await;
}

/// A hold after a forced release that leaves the set behind. It has no token, which would reveal the loss, too.
async fn hold_without_its_lock(server: &RedisServer, fair: &Fair) -> Grant {
    let mut grant = acquire(fair, &reader()).await;
    grant.fencing_token = None;
    server.command::<()>(&["DEL", LOCK]).unwrap();
    grant
}

#[tokio::test]
async fn a_hold_does_not_return_with_the_next_group() {
    assert_detects("redis.call('DEL', holds) -- A forced", "-- A forced", async |server, fair| {
        let forced = hold_without_its_lock(server, &fair).await;
        acquire(&*fair, &reader()).await;
        renew(&*fair, &forced, 600_000).await.is_err()
    })
    .await;
}

#[tokio::test]
async fn a_hold_does_not_return_beside_a_writer() {
    assert_detects("held ~= GROUP or ", "", async |server, fair| {
        let forced = hold_without_its_lock(server, &fair).await;
        acquire(&*fair, &writer()).await;
        renew(&*fair, &forced, 600_000).await.is_err()
    })
    .await;
}

#[tokio::test]
async fn a_reader_overtakes_no_writer() {
    assert_detects("elseif has_waiters or not", "elseif not", async |_, fair| {
        acquire(&*fair, &reader()).await;
        let waiter = Waiter::start(Arc::clone(&fair), writer()).await;
        let is_refused = fair.try_acquire(&reader()).await.unwrap().is_none();
        waiter.cancel();
        is_refused
    })
    .await;
}

#[tokio::test]
async fn a_waiter_is_admitted_only_if_it_fits() {
    assert_detects("if not fits(claim .. rest, now) then return 0 end", "", async |server, fair| {
        acquire(&*fair, &permit(1)).await;
        let (claim, stop) = (permit(1), Stop::new());
        tokio::select! {
            _ = fair.acquire(&claim, &stop) => {}
            () = eventually("the claim waits", async || stop.is_waiting()) => {}
        }
        end_of(server, &claim).is_none()
    })
    .await;
}
