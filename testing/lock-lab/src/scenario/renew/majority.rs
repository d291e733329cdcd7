use futures_util::FutureExt;
use lock_testkit::fault::Armed;
use lock_testkit::history::Anomaly;

use crate::contender::Contender;
use crate::contender::client::RemoteClient;
use crate::failure::Failure;
use crate::scenario::Expected::Holds;
use crate::scenario::case::Case;
use crate::scenario::steps::{all_seen, harmful_ttl, other_lock};
use crate::scenario::{Scenario, need};
use crate::strategy::kind::Kind;

/// redis.io, "Distributed Locks with Redis": a lock is extended only with "the majority of instances, and within the
/// validity time". redsync counted only the successes, and not the time (pull request 71).
pub(super) const EXTEND: Scenario = Scenario {
    id: "S32",
    name: "renewal by a minority",
    title: "a minority extends the lock, or a majority answers too late",
    steps: &[
        "With the backend alone, A acquires the lock with a short lease, and renews it with a long ttl.",
        "The renewal reaches two of five nodes. The lease ends on the other three, and B acquires the lock there.",
        "On another lock, all nodes renew in time. Their replies are delayed until that lease has ended too.",
        "B acquires the other lock as well. A acts on each renewal that was reported as successful.",
    ],
    breaks_by: &[Anomaly::InLeaseOverlap],
    tolerated: &[Anomaly::RawOverlap],
    needs: &[need::MAJORITY.or("this strategy does not use a majority; S30 delays its single reply")],
    expected: &[(
        Kind::REDLOCKS,
        Holds("a renewal needs a majority, and its new deadline counts from the first request"),
    )],
    play: |case| extend(case).boxed(),
};

async fn extend(case: &Case<'_>) -> Result<(), Failure> {
    let (a, b) = (case.contender("a").await?, case.contender("b").await?);
    // The second pair has its own connections, so that delays on one pair do not affect the other.
    let (a2, b2) = (a.client("a2").await?, b.client("b2").await?);
    tokio::try_join!(by_minority(case, &a, &a, &b), too_late(case, &a, &a2, &b2))?;
    Ok(())
}

async fn by_minority(case: &Case<'_>, proxies: &Contender, a: &RemoteClient, b: &RemoteClient) -> Result<(), Failure> {
    let (key, renewal) = other_lock(case, "minority");
    let claim = a.on(&key).claim(case.short());
    claim.try_acquire().await?;
    let delayed: Vec<_> =
        proxies.proxies()[2..].iter().map(|proxy| proxy.when(renewal.clone()).hold_request()).collect();
    claim.renew(harmful_ttl(case)).await?;
    let other = b.on(&key).acquire(case.long()).await?;
    delayed.iter().for_each(Armed::release);
    other.release().await?;
    Ok(())
}

async fn too_late(case: &Case<'_>, proxies: &Contender, a: &RemoteClient, b: &RemoteClient) -> Result<(), Failure> {
    let (key, renewal) = other_lock(case, "late");
    let claim = a.on(&key).claim(case.short());
    claim.try_acquire().await?;
    let late: Vec<_> = proxies.proxies().iter().map(|proxy| proxy.when(renewal.clone()).hold_reply()).collect();
    let renewing = claim.renewing(case.short_ttl())?;
    all_seen(&late).await;
    let other = b.on(&key).acquire(case.long()).await?;
    late.iter().for_each(Armed::release);
    renewing.answer().await?;
    other.release().await?;
    Ok(())
}
