//! `ZooKeeper`'s nodes: one whose client does not know its name, and one whose counter starts again.

use std::time::Duration;

use futures_util::FutureExt;
use lock_testkit::fault::Request;
use lock_testkit::history::Anomaly;

use super::store::delete_path;
use crate::failure::Failure;
use crate::scenario::Expected::Holds;
use crate::scenario::case::Case;
use crate::scenario::steps::warm_up;
use crate::scenario::{Scenario, need};
use crate::strategy::kind::Kind;

/// How long a client may need to reconnect. Its session lasts for thirty seconds.
const BOUND: Duration = Duration::from_secs(8);

/// `ZooKeeper` Recipes, "Recoverable Errors and the GUID".
pub(super) const LOST_CREATE: Scenario = Scenario {
    id: "S60",
    name: "lost reply to a create",
    title: "a node is created, but its client does not learn the node's name",
    steps: &[
        "A acquires the free lock. Its node is created, and the reply is lost with the connection; the session lives.",
        "A reconnects and tries again. It must find its own node, and not wait behind it. A releases the lock.",
        "A tries once more, and the reply is lost again. A gives up after the error.",
        "C must get the lock, although A's session lives on.",
    ],
    breaks_by: &[Anomaly::Stuck],
    tolerated: &[],
    needs: &[need::ZOOKEEPER.or("the store does not choose the name of the entry; S04 loses the reply")],
    expected: &[(Kind::ZOOKEEPER, Holds("the node's name contains the GUID of the claim, so A finds its node again"))],
    play: |case| lost_create(case).boxed(),
};

async fn lost_create(case: &Case<'_>) -> Result<(), Failure> {
    let (a, c) = (case.contender("a").await?, case.contender("c").await?);
    warm_up(case, &a).await?;
    let creates_node =
        || Request::matching(|arguments| arguments[0] == "create" || arguments[0] == "create2").with_part(&case.key);
    let lost = a.proxy().when(creates_node()).lose_reply();
    a.probe(case.long(), BOUND).await?;
    if lost.times_seen() == 0 {
        return Err("A got the lock without creating a node".into());
    }
    let lost = a.proxy().when(creates_node()).lose_reply();
    let trying = a.trying(case.long())?;
    lost.seen().await;
    if let Ok(held) = trying.outcome().await? {
        held.release().await?;
    }
    c.probe(case.long(), BOUND).await
}

/// `ZooKeeper` Programmer's Guide, "Sequence Nodes": the counter belongs to the parent, and is a signed 32-bit number.
pub(super) const PARENT_DELETED: Scenario = Scenario {
    id: "S61",
    name: "lock path created again",
    title: "the lock's path is deleted, which resets the counter of its nodes",
    steps: &[
        "A acquires and releases the lock three times.",
        "The empty path is deleted, as the server does with unused containers. Its counter is deleted with it.",
        "B acquires the lock. Its fencing token must be greater than all of A's.",
    ],
    breaks_by: &[Anomaly::TokenRegression],
    tolerated: &[],
    needs: &[need::ZOOKEEPER.or("a path's counter is not the source of this strategy's tokens; S43 resets that source")],
    expected: &[(
        Kind::ZOOKEEPER,
        Holds("the token is the number of the transaction, which grows for the whole store"),
    )],
    play: |case| parent_deleted(case).boxed(),
};

async fn parent_deleted(case: &Case<'_>) -> Result<(), Failure> {
    let (a, b) = (case.contender("a").await?, case.contender("b").await?);
    for _ in 0..3 {
        a.acquire(case.long()).await?.release().await?;
    }
    delete_path(case).await?;
    b.acquire(case.long()).await?.release().await?;
    Ok(())
}
