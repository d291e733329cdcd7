//! A renewal arrives when its client no longer holds the lock.

use std::time::Duration;

use futures_util::FutureExt;
use lock_core::backend::OwnerCheck;
use lock_testkit::history::Anomaly;

use crate::contender::Contender;
use crate::contender::client::RemoteClient;
use crate::contender::protocol::Answer;
use crate::failure::Failure;
use crate::scenario::Expected::{Breaks, Holds, Stuck};
use crate::scenario::Scenario;
use crate::scenario::case::Case;
use crate::scenario::steps::{harmful_ttl, other_lock};
use crate::strategy::kind::{Kind, Store};

pub(super) const ANOTHERS: Scenario = Scenario {
    id: "S29",
    name: "renewal after a hand-over",
    title: "another client holds the lock when the renewal arrives",
    steps: &[
        "With the backend alone, A acquires the lock with a short lease. A is paused.",
        "The lease ends. B acquires the lock with a short lease, and never releases it.",
        "A resumes, and renews with a long ttl.",
        "B's lease ends, and a new client must get the lock.",
    ],
    breaks_by: &[Anomaly::Stuck, Anomaly::InLeaseOverlap],
    tolerated: &[Anomaly::RawOverlap],
    needs: &[],
    expected: &[
        (|kind| kind == Kind::GetSet, Breaks("the renewal replaces B's expiry time with A's")),
        (Kind::ADVISORY, Holds("the renewal finds that A's session has ended, and changes nothing")),
        (
            |kind| kind.guarantees().renew_check == OwnerCheck::None,
            Breaks("the renewal does not check the owner: it extends B's lock, and reports success to A"),
        ),
        (Kind::CONSENSUS, Holds("A renews its own lease or session, and B's entry belongs to another one")),
        (Kind::ANY, Holds("the renewal checks the owner in the same step")),
    ],
    play: |case| anothers(case).boxed(),
};

async fn anothers(case: &Case<'_>) -> Result<(), Failure> {
    let a = case.with_short_session("a").await?;
    let (b, prober) = (case.separate_client(&a, "b").await?, case.separate_client(&a, "prober").await?);
    let claim = a.claim(case.short());
    claim.try_acquire().await?;
    while_paused(case, &a, async || b.acquire(case.short()).await).await?;
    claim.renew(harmful_ttl(case)).await?;
    prober.probe(case.short(), end_of_short_lease(case)).await
}

/// etcd's server reported a revoked lease as alive, up to 3.4.37, 3.5.22 and 3.6.4 (#20615).
///
/// The lab cannot force that race in the server, so the scenario does not reproduce it.
pub(super) const EXPIRED: Scenario = Scenario {
    id: "S31",
    name: "renewal of an expired lock",
    title: "the lock is gone when the renewal arrives",
    steps: &[
        "A acquires the lock with a renewed lease, and an administrator removes the entry.",
        "A renewal must report the loss. B acquires the lock. A acts if its guard says \"held\".",
        "With the backend alone, A acquires the lock with a short lease. A is paused, and the lease ends.",
        "A resumes, and renews with a long ttl. The renewal must neither recreate the entry nor report success.",
        "B tries to acquire the lock. Then A is killed, and a new client must get the lock.",
    ],
    breaks_by: &[Anomaly::Stuck, Anomaly::InLeaseOverlap, Anomaly::UnjustifiedBusy],
    tolerated: &[Anomaly::RawOverlap],
    needs: &[],
    expected: &[
        (
            |kind| kind == Kind::GetSet,
            Stuck("an expired entry stays in Redis, and a renewal revives it; only Hasp knows the deadline"),
        ),
        (Kind::ADVISORY, Holds("the renewal finds that its session has ended: `Lost`")),
        (Kind::NAIVE, Holds("EXPIRE and PEXPIRE return 0 for a missing key: `Lost`")),
        (Kind::ETCD, Holds("after the keep-alive, the renewal reads the key itself, which is gone: `Lost`")),
        (Kind::ZOOKEEPER, Holds("the renewal looks for its own node by the czxid, and does not find it: `Lost`")),
        (Kind::ANY, Holds("the renewal does not find its own entry: `Lost`")),
    ],
    play: |case| expired(case).boxed(),
};

async fn expired(case: &Case<'_>) -> Result<(), Failure> {
    let a = case.with_short_session("a").await?;
    let (b, prober) = (case.separate_client(&a, "b").await?, case.separate_client(&a, "prober").await?);
    entry_removed(case, &a, &b).await?;

    let claim = a.claim(case.short());
    claim.try_acquire().await?;
    while_paused(case, &a, async || b.wait_until_free().await).await?;
    claim.renew(harmful_ttl(case)).await?;
    if let Some(other) = b.try_acquire(case.short()).await? {
        other.release().await?;
    }
    if case.store() != Store::Process {
        a.kill()?;
    }
    prober.probe(case.short(), end_of_short_lease(case)).await
}

/// An administrator removes the entry while A holds the lock.
async fn entry_removed(case: &Case<'_>, a: &Contender, b: &RemoteClient) -> Result<(), Failure> {
    let (key, _) = other_lock(case, "removed");
    let (a, b) = (a.on(&key), b.on(&key));
    let held = a.acquire(case.renewed()).await?;
    match b.force_release().await? {
        Answer::Released => {}
        answer => return Err(format!("an administrator removed the entry, and got the answer {answer:?}").into()),
    }
    // If the guard never reports the loss, the steps below show it.
    if let Ok(lost) = tokio::time::timeout(case.short_ttl() * 3, held.lost()).await {
        lost?;
    }
    let other = b.acquire(case.long()).await?;
    held.is_held().await?;
    other.release().await?;
    Ok(())
}

/// Runs `meanwhile` while A is paused, so that A's session ends too. If all clients are in A's process, A is not
/// stopped, and only its lease ends.
async fn while_paused<T>(
    case: &Case<'_>,
    a: &Contender,
    meanwhile: impl AsyncFnOnce() -> Result<T, Failure>,
) -> Result<T, Failure> {
    if case.store() == Store::Process {
        return meanwhile().await;
    }
    a.stop()?;
    let result = meanwhile().await;
    a.cont()?;
    result
}

/// How long a short lease that has just started can take to end on a busy machine.
fn end_of_short_lease(case: &Case<'_>) -> Duration {
    case.short_ttl() + Duration::from_secs(2)
}
