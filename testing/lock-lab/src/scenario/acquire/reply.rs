use std::time::Duration;

use futures_util::FutureExt;
use lock_core::Lease;
use lock_testkit::fault::{Armed, When};
use lock_testkit::history::Anomaly;

use crate::contender::protocol::Answer;
use crate::contender::setup::STEP_LIMIT;
use crate::failure::Failure;
use crate::scenario::Expected::{CannotApply, Holds, Stuck};
use crate::scenario::case::Case;
use crate::scenario::requests::{begins_the_lease, takes_the_lock};
use crate::scenario::steps::{all_seen, warm_up};
use crate::scenario::turn::{Aimed, missed};
use crate::scenario::{Scenario, need};
use crate::strategy::kind::{Kind, Store};

pub(super) const LOST_REPLY: Scenario = Scenario {
    id: "S04",
    name: "lost reply to an acquire",
    title: "the reply to the acquire is lost, and the client tries again",
    steps: &[
        "Without Hasp's `Locks`, which would clean up, A acquires the lock. The reply is lost with its connection.",
        "A tries again for the same claim until it gets an answer.",
        "If A gets the lock, it releases it. If the answer is \"busy\", A gives up.",
        "No client believes that it holds the lock now, so a new client must get it at once.",
    ],
    breaks_by: &[Anomaly::Stuck],
    tolerated: &[],
    needs: &[need::SERVER],
    expected: &[
        (Kind::ADVISORY, CannotApply("a lock whose reply is lost with its connection ends with this connection")),
        (
            |kind| !kind.guarantees().idempotent_acquire,
            Stuck("the retry takes A's own entry for another client's, so A locks itself out (Hasp undoes this)"),
        ),
        (Kind::ETCD, Holds("the retry finds the key of its own claim in the queue")),
        (Kind::ZOOKEEPER, Holds("the node's name contains the GUID of the claim, so the retry finds the node")),
        (Kind::ANY, Holds("the store finds the entry of the same claim, and grants the lock")),
    ],
    play: |case| lost_reply(case).boxed(),
};

async fn lost_reply(case: &Case<'_>) -> Result<(), Failure> {
    let a = case.contender("a").await?;
    warm_up(case, &a).await?;
    let lost = Aimed::at(case, &a, takes_the_lock(case), When::lose_reply).await;
    let claim = a.claim(case.long());
    let mut answer = claim.try_acquire().await?;
    if !lost.hits(case, || true).await {
        return Err(missed(matches!(answer, Answer::Granted { .. })));
    }
    if case.is_driver() {
        // The fault may still wait at a server that has already answered.
        lost.release();
    }
    let deadline = case.lab.clocks().lab_now()? + if case.is_driver() { case.bound() } else { STEP_LIMIT };
    while matches!(answer, Answer::Error { .. }) && case.lab.clocks().lab_now()? < deadline {
        case.pass(Duration::from_millis(20)).await?;
        answer = claim.try_acquire().await?;
    }
    match answer {
        Answer::Granted { .. } => drop(claim.release().await?),
        Answer::Busy => {}
        // A driver need not connect again.
        Answer::Error { .. } if case.is_driver() => {}
        other => return Err(format!("A retried its acquire, and got the answer {other:?}").into()),
    }
    case.probe_at_once().await
}

/// A pull request to node-redlock (#167) proposed to count the lease from the reply.
pub(super) const SLOW_REPLY: Scenario = Scenario {
    id: "S06",
    name: "slow reply to an acquire",
    title: "the reply to the acquire is slow: when does the lease start?",
    steps: &[
        "A acquires the lock with a fixed lease of one second. The store grants it, and the network delays the reply.",
        "B starts to wait for the lock.",
        "The reply arrives when most of the lease has passed. A acts for as long as its guard says \"held\".",
        "The lease ends in the store, and B gets the lock.",
    ],
    breaks_by: &[Anomaly::InLeaseOverlap],
    tolerated: &[Anomaly::RawOverlap],
    needs: &[need::SERVER],
    expected: &[
        (
            |kind| Kind::ZOOKEEPER(kind) || Kind::ADVISORY(kind),
            Holds("the session outlives the lease, and A's deadline counts from before A sent the request"),
        ),
        (Kind::ANY, Holds("A's deadline counts from before A sent the request, and every store starts to count later")),
    ],
    play: |case| slow_reply(case).boxed(),
};

async fn slow_reply(case: &Case<'_>) -> Result<(), Failure> {
    /// Every strategy grants this lease. After the slow reply, a busy machine still has enough time left.
    const LEASE: Lease = Lease::fixed(Duration::from_secs(1));

    let (a, b) = (case.contender("a").await?, case.contender("b").await?);
    warm_up(case, &a).await?;
    let slow: Vec<_> = a.proxies().iter().map(|proxy| proxy.when(begins_the_lease(case)).hold_reply()).collect();
    let trying = a.trying(LEASE)?;
    all_seen(&slow).await;
    let waiting = b.acquiring(case.long(), STEP_LIMIT)?;
    case.pass(match case.store() {
        // Redlock waits for each node for at most half a second.
        Store::Nodes => Duration::from_millis(400),
        _ => LEASE.ttl() * 3 / 4,
    })
    .await?;
    slow.iter().for_each(Armed::release);
    let held = trying.held().await?;
    let other = waiting.held().await?;
    held.is_held().await?;
    other.release().await?;
    Ok(())
}
