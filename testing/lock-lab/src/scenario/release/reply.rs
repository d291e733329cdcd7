use std::sync::Arc;

use futures_util::FutureExt;
use lock_testkit::fault::{Armed, Proxy, Request};
use lock_testkit::history::Anomaly;

use crate::contender::Contender;
use crate::contender::handles::RemoteHold;
use crate::failure::Failure;
use crate::scenario::Expected::{Breaks, CannotApply, Holds};
use crate::scenario::case::Case;
use crate::scenario::requests::ends_the_release;
use crate::scenario::steps::{OWNER, acquire_repeatedly, take_if_free, warm_up};
use crate::scenario::{Scenario, need};
use crate::strategy::kind::Kind;

/// Redisson solves this with a latch in Redis for each release (`redisson_unlock_latch`), Hasp with the set of counted
/// claims.
pub(super) const LOST_REPLY: Scenario = Scenario {
    id: "S23",
    name: "lost reply to a release",
    title: "the reply to the release is lost, and the client tries again",
    steps: &[
        "A acquires the lock with a long lease (twice, if one owner may hold a lock more than once).",
        "A releases the lock once. The store applies the release, but the reply is lost with its connection.",
        "A sends the release again, and the network delays it. Meanwhile B acquires the lock, unless A still holds it.",
        "The second release arrives, and A gets the result.",
        "C tries to acquire the lock, which B holds. (If A still holds it, the lab reads A's count in the store.)",
    ],
    breaks_by: &[Anomaly::Stolen, Anomaly::InLeaseOverlap, Anomaly::CountCorruption],
    tolerated: &[Anomaly::RawOverlap],
    needs: &[need::SERVER],
    expected: &[
        (Kind::BLIND_RELEASE, Breaks("the second DEL deletes B's entry")),
        (Kind::ADVISORY, CannotApply("the lock ends with the connection that lost the reply, so there is no retry")),
        (
            |kind| kind == Kind::Reentrant,
            Holds(
                "the store keeps the set of the claims that it has counted, and a claim can leave this set only once",
            ),
        ),
        (Kind::CONSENSUS, Holds("the second release names A's own entry, and finds that it is gone")),
        (Kind::ANY, Holds("the second release finds another owner, so the first one must have released the lock")),
    ],
    play: |case| lost_reply(case).boxed(),
};

async fn lost_reply(case: &Case<'_>) -> Result<(), Failure> {
    let a = case.contender("a").await?;
    // Uses another lock, so that its requests are not mistaken for the release.
    warm_up(case, &a.on(&case.unrelated_key())).await?;
    let holds = acquire_repeatedly(case, &a).await?;
    match &*holds {
        [held] => lost_once(case, &a, held).await,
        [first, second] => lost_count(case, &a, first, second).await,
        _ => Err("A must hold the lock once or twice".into()),
    }
}

async fn lost_once(case: &Case<'_>, a: &Contender, held: &RemoteHold) -> Result<(), Failure> {
    let (b, c) = (case.contender("b").await?, case.contender("c").await?);
    let other = release_twice(case, a, held, async || b.acquire(case.long()).await).await?;
    take_if_free(case, &c).await?;
    other.release().await?;
    Ok(())
}

async fn lost_count(case: &Case<'_>, a: &Contender, first: &RemoteHold, second: &RemoteHold) -> Result<(), Failure> {
    release_twice(case, a, first, async || Ok(())).await?;
    let counts = case.lab.redis()?.holds(&case.key)?;
    case.history.found_count(case.key.as_str(), OWNER.to_string(), counts.iter().sum());
    second.release().await?;
    Ok(())
}

/// Releases the lock and loses the reply. Delays the second release until `meanwhile` has completed.
async fn release_twice<T>(
    case: &Case<'_>,
    a: &Contender,
    held: &RemoteHold,
    meanwhile: impl AsyncFnOnce() -> Result<T, Failure>,
) -> Result<T, Failure> {
    let faults: Vec<_> = a.proxies().iter().map(|proxy| lose_and_hold(case, proxy)).collect();
    let releasing = held.releasing()?;
    for (lost, repeated) in &faults {
        lost.seen().await;
        repeated.seen().await;
    }
    let result = meanwhile().await?;
    faults.iter().for_each(|(_, repeated)| repeated.release());
    releasing.answer().await?;
    Ok(result)
}

/// Loses the reply to the last request of a release, and delays the next request that names the lock.
fn lose_and_hold(case: &Case<'_>, proxy: &Proxy) -> (Arc<Armed>, Armed) {
    let lost = Arc::new(proxy.when(ends_the_release(case)).lose_reply());
    let is_lost = Arc::clone(&lost);
    let repeated = Request::matching(move |_| is_lost.times_seen() > 0).with_part(&case.key);
    (lost, proxy.when(repeated).hold_request())
}
