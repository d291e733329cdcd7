use std::ops::Range;

use futures_util::FutureExt;
use futures_util::future::try_join_all;
use lock_testkit::RedisServer;
use lock_testkit::fault::{Armed, Proxy};
use lock_testkit::history::Anomaly;

use crate::contender::setup::STEP_LIMIT;
use crate::failure::Failure;
use crate::scenario::Expected::Holds;
use crate::scenario::case::Case;
use crate::scenario::requests::takes_the_lock;
use crate::scenario::steps::{all_seen, contender_with_scripts};
use crate::scenario::{Scenario, need};
use crate::strategy::kind::Kind;

/// redis.io, "Distributed Locks with Redis", "Retry on Failure".
pub(super) const SPLIT_VOTE: Scenario = Scenario {
    id: "S44",
    name: "split votes",
    title: "three clients split five votes, and none has a majority",
    steps: &[
        "A, B and C try at the same time. A reaches nodes 1 and 2 first, B reaches 3 and 4, and C reaches 5.",
        "Then each client reaches the other nodes, which refuse it.",
        "All three keep trying. Each must get the lock in turn.",
    ],
    breaks_by: &[Anomaly::InLeaseOverlap, Anomaly::Stuck],
    tolerated: &[Anomaly::RawOverlap],
    needs: &[need::MAJORITY.or("a single store decides which client is first, so there are no votes to split")],
    expected: &[(
        Kind::REDLOCKS,
        Holds("a client without a majority undoes its votes, and tries again after a random time"),
    )],
    play: |case| split_vote(case).boxed(),
};

async fn split_vote(case: &Case<'_>) -> Result<(), Failure> {
    const FIRST: [&[usize]; 3] = [&[0, 1], &[2, 3], &[4]];

    let clients = [
        contender_with_scripts(case, "a").await?,
        contender_with_scripts(case, "b").await?,
        contender_with_scripts(case, "c").await?,
    ];
    let late = clients.iter().zip(FIRST).flat_map(|(client, first)| {
        let others = client.proxies().iter().enumerate().filter(|(node, _)| !first.contains(node));
        others.map(|(_, proxy)| proxy.when(takes_the_lock(case)).hold_request())
    });
    let late: Vec<_> = late.collect();
    let trying = clients.iter().map(|client| client.trying(case.long())).collect::<Result<Vec<_>, _>>()?;
    all_seen(&late).await;
    until_voted(case, 0..5).await?;
    late.iter().for_each(Armed::release);
    for trying in trying {
        // A client that undid its votes early may have let another one get the lock.
        if let Ok(held) = trying.outcome().await? {
            held.release().await?;
        }
    }
    try_join_all(clients.iter().map(|client| client.probe(case.short(), case.bound()))).await?;
    Ok(())
}

pub(super) const MINORITY: Scenario = Scenario {
    id: "S44minority",
    name: "only a minority is reachable",
    title: "a client reaches only two of five nodes",
    steps: &[
        "The network drops everything between A and nodes 1, 2 and 3.",
        "A tries to acquire the lock with a long lease. The attempt must fail within A's timeouts.",
        "B reaches all five nodes. It acquires and releases the lock.",
        "The network recovers, and A's late requests arrive. A new client must soon get the lock.",
    ],
    breaks_by: &[Anomaly::InLeaseOverlap, Anomaly::Stuck],
    tolerated: &[Anomaly::RawOverlap],
    needs: &[need::MAJORITY],
    expected: &[(
        Kind::REDLOCKS,
        Holds("each node has a timeout, and a failed acquire is undone on every node, even on a silent one"),
    )],
    play: |case| minority(case).boxed(),
};

async fn minority(case: &Case<'_>) -> Result<(), Failure> {
    let (a, b) = (contender_with_scripts(case, "a").await?, case.contender("b").await?);
    a.proxies()[..3].iter().for_each(Proxy::black_hole);
    // A may or may not get the lock. The history shows whether that was right.
    drop(a.trying(case.long())?.outcome().await?);
    b.acquire(case.long()).await?.release().await?;
    a.proxies()[..3].iter().for_each(Proxy::heal);
    case.probe().await
}

/// This breaks only if the shared node loses its entry, as in S15 and S36.
pub(super) const SHARED_NODE: Scenario = Scenario {
    id: "S45",
    name: "majorities that share one node",
    title: "two clients reach majorities that share one node",
    steps: &[
        "Of five nodes, A reaches 1, 2 and 3, and B reaches 3, 4 and 5.",
        "A acquires the lock with a long lease on nodes 1, 2 and 3.",
        "B tries to acquire the lock. Nodes 4 and 5 grant it, and node 3 refuses it.",
        "A releases the lock, and B must get it.",
    ],
    breaks_by: &[Anomaly::InLeaseOverlap, Anomaly::Stuck],
    tolerated: &[Anomaly::RawOverlap],
    needs: &[need::MAJORITY],
    expected: &[(
        Kind::REDLOCKS,
        Holds("any two majorities share a node, and this node refuses B for as long as it remembers A"),
    )],
    play: |case| shared_node(case).boxed(),
};

async fn shared_node(case: &Case<'_>) -> Result<(), Failure> {
    let (a, b) = (case.contender("a").await?, case.contender("b").await?);
    a.proxies()[3..].iter().for_each(Proxy::black_hole);
    b.proxies()[..2].iter().for_each(Proxy::black_hole);
    let held = a.acquire(case.long()).await?;
    // One node refuses B, and two do not answer. B may get the answer "busy" or an error.
    if let Ok(other) = b.trying(case.long())?.outcome().await? {
        other.release().await?;
    }
    held.release().await?;
    b.probe(case.short(), case.bound()).await
}

pub(super) const CANCELLED: Scenario = Scenario {
    id: "S49",
    name: "acquire cancelled after two votes",
    title: "an acquire is cancelled when two of five nodes have granted it",
    steps: &[
        "A acquires the lock with a long lease. Nodes 1 and 2 grant it; the requests to the others are delayed.",
        "A's caller drops the future.",
        "The three requests arrive. A new client must get the lock long before A's lease would have ended.",
    ],
    breaks_by: &[Anomaly::Stuck],
    tolerated: &[],
    needs: &[need::MAJORITY.or("this strategy does not collect votes; S54 cancels its acquire")],
    expected: &[(
        Kind::REDLOCKS,
        Holds("the cancelled acquire is completed in the background, and then undone on every node"),
    )],
    play: |case| cancelled(case).boxed(),
};

async fn cancelled(case: &Case<'_>) -> Result<(), Failure> {
    let a = contender_with_scripts(case, "a").await?;
    let late = a.proxies()[2..].iter().map(|proxy| proxy.when(takes_the_lock(case)).hold_request());
    let late: Vec<_> = late.collect();
    let acquiring = a.acquiring(case.long(), STEP_LIMIT)?;
    all_seen(&late).await;
    until_voted(case, 0..2).await?;
    acquiring.cancel().await?;
    late.iter().for_each(Armed::release);
    case.probe().await
}

/// Waits until each of these nodes has granted the lock to a client.
async fn until_voted(case: &Case<'_>, nodes: Range<usize>) -> Result<(), Failure> {
    let nodes = &case.lab.each_redis(case.store())?[nodes];
    let has_voted = |node: &RedisServer| Ok::<_, Failure>(!case.keys_on(node)?.is_empty());
    case.until("the nodes had voted", || nodes.iter().try_fold(true, |all, node| Ok(all && has_voted(node)?))).await
}
