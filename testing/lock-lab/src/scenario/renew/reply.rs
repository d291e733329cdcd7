use std::time::Duration;

use futures_util::FutureExt;
use lock_core::Lease;
use lock_testkit::fault::Armed;
use lock_testkit::history::Anomaly;

use crate::contender::Contender;
use crate::contender::client::RemoteClient;
use crate::contender::protocol::Answer;
use crate::contender::setup::STEP_LIMIT;
use crate::failure::Failure;
use crate::scenario::Expected::{CannotApply, Holds};
use crate::scenario::case::Case;
use crate::scenario::steps::{all_seen, other_lock};
use crate::scenario::{Scenario, need};
use crate::strategy::kind::Kind;

/// Every strategy can grant this ttl, and it is long enough for late replies.
const TTL: Duration = Duration::from_secs(1);

pub(super) const LATE_REPLY: Scenario = Scenario {
    id: "S30",
    name: "lost or late renewal",
    title: "a renewal is lost, or its reply is late",
    steps: &[
        "A acquires the lock with a fixed lease of one second, and renews it for one second. The reply is delayed.",
        "The reply arrives after a third of the lease. The new deadline must count from the request.",
        "B waits, and gets the lock when the entry ends in the store. A's deadline must have passed by then.",
        "On another lock, A does the same, but the renewal is lost with its connection. The old deadline must stay.",
        "B gets that lock when the first lease ends. A acts if its guard says \"held\".",
    ],
    breaks_by: &[Anomaly::InLeaseOverlap],
    tolerated: &[Anomaly::RawOverlap],
    needs: &[need::SERVER],
    expected: &[
        (Kind::ADVISORY, CannotApply("the lock ends with the connection that loses the renewal; see S56")),
        (
            Kind::ANY,
            Holds("the deadline moves only when the reply arrives, and counts from before the request was sent"),
        ),
    ],
    play: |case| late_or_lost(case).boxed(),
};

async fn late_or_lost(case: &Case<'_>) -> Result<(), Failure> {
    let (a, b) = (case.with_short_session("a").await?, case.contender("b").await?);
    // The second pair has its own connections, so that faults on one pair do not affect the other.
    let (a2, b2) = (a.client("a2").await?, b.client("b2").await?);
    tokio::try_join!(late(case, &a, &a, &b), lost(case, &a, &a2, &b2))?;
    Ok(())
}

async fn late(case: &Case<'_>, proxies: &Contender, a: &RemoteClient, b: &RemoteClient) -> Result<(), Failure> {
    let (key, renewal) = other_lock(case, "late");
    let (a, b) = (a.on(&key), b.on(&key));
    let held = a.acquire(Lease::fixed(TTL)).await?;
    let replies: Vec<_> = proxies.proxies().iter().map(|proxy| proxy.when(renewal.clone()).hold_reply()).collect();
    let extending = held.extending(TTL)?;
    all_seen(&replies).await;
    let waiting = b.acquiring(case.long(), STEP_LIMIT)?;
    while held.remaining().await?.is_some_and(|remaining| remaining > TTL * 2 / 3) {
        tokio::time::sleep(Duration::from_millis(3)).await;
    }
    replies.iter().for_each(Armed::release);
    match extending.answer().await? {
        Answer::Renewed { .. } => {}
        answer => return Err(format!("A's renewal was answered too late to count: {answer:?}").into()),
    }
    let other = waiting.held().await?;
    held.is_held().await?;
    other.release().await?;
    Ok(())
}

async fn lost(case: &Case<'_>, proxies: &Contender, a: &RemoteClient, b: &RemoteClient) -> Result<(), Failure> {
    let (key, renewal) = other_lock(case, "lost");
    let (a, b) = (a.on(&key), b.on(&key));
    let held = a.acquire(Lease::fixed(TTL)).await?;
    let requests: Vec<_> = proxies.proxies().iter().map(|proxy| proxy.when(renewal.clone()).cut()).collect();
    let extending = held.extending(TTL)?;
    all_seen(&requests).await;
    extending.answer().await?;
    let other = b.acquire(case.long()).await?;
    held.is_held().await?;
    other.release().await?;
    Ok(())
}
