use futures_util::FutureExt;
use lock_testkit::fault::Request;
use lock_testkit::history::Anomaly;

use crate::failure::Failure;
use crate::scenario::Expected::Holds;
use crate::scenario::case::Case;
use crate::scenario::steps::all_seen;
use crate::scenario::{Scenario, need};
use crate::strategy::kind::Kind;

/// A client must unlock "even the instances it believed it was not able to lock" (redis.io, "Distributed Locks with
/// Redis").
pub(super) const LEFT_BEHIND: Scenario = Scenario {
    id: "S25",
    name: "release that misses some nodes",
    title: "a release and a failed acquire do not reach every node",
    steps: &[
        "A acquires the lock with a short lease, and releases it. On two of five nodes, the release never arrives.",
        "B cannot reach a third node. It tries to acquire the lock, but two free nodes are not a majority.",
        "The two entries that the release missed end with A's lease. B gets the lock, and releases it.",
        "A tries to acquire the lock with a long lease. Three of five replies are lost, so the acquire fails.",
        "A must undo the acquire on all five nodes, so that a new client soon gets the lock.",
    ],
    breaks_by: &[Anomaly::Stuck],
    tolerated: &[],
    needs: &[need::MAJORITY.or("this strategy releases in one place; S23 and S26 are about such releases")],
    expected: &[(
        Kind::REDLOCKS,
        Holds("an entry that a release missed ends with its lease; a failed acquire is undone on every node"),
    )],
    play: |case| left_behind(case).boxed(),
};

async fn left_behind(case: &Case<'_>) -> Result<(), Failure> {
    let (a, b) = (case.contender("a").await?, case.contender("b").await?);
    let of_the_lock = || Request::any().with_part(&case.key);

    let held = a.acquire(case.short()).await?;
    let missed: Vec<_> = a.proxies()[3..].iter().map(|proxy| proxy.when(of_the_lock()).every_time().cut()).collect();
    b.proxies()[2].refuse_connections();
    b.proxies()[2].cut_connections();
    held.release().await?;
    b.probe(case.short(), case.bound()).await?;
    drop(missed);

    let lost: Vec<_> = a.proxies()[2..].iter().map(|proxy| proxy.when(of_the_lock()).lose_reply()).collect();
    let failed = a.trying(case.long())?.outcome().await?;
    all_seen(&lost).await;
    if failed.is_ok() {
        return Err("A got the lock, although three of five replies were lost".into());
    }
    case.probe().await
}
