//! The store ends a lease or a session early.

use std::time::Duration;

use futures_util::FutureExt;
use lock_core::Lease;
use lock_testkit::history::Anomaly;

use super::store::{end_session, entries, until_entries};
use crate::contender::resource::Resource;
use crate::contender::setup::STEP_LIMIT;
use crate::failure::Failure;
use crate::scenario::Expected::{Breaks, Holds, Overlaps};
use crate::scenario::case::Case;
use crate::scenario::{Scenario, need};
use crate::strategy::kind::Kind;

pub(super) const HOLDER: Scenario = Scenario {
    id: "S56",
    name: "session ended early",
    title: "the store ends the holder's session, and the holder does not notice",
    steps: &[
        "A acquires the lock with a long, fixed lease, and reads the guarded counter.",
        "A's connection goes silent. An administrator revokes A's lease, or closes A's session.",
        "B acquires the lock, adds one to the counter, and keeps the lock.",
        "A's guard says \"held\", because its deadline is far away.",
        "A writes the value that it read plus one. B's update is lost.",
    ],
    breaks_by: &[Anomaly::LostUpdate, Anomaly::InLeaseOverlap],
    tolerated: &[Anomaly::RawOverlap],
    needs: &[need::SESSION],
    expected: &[
        (
            Kind::CONSENSUS,
            Breaks("the store ends the entry earlier than it promised, and no message about this reaches A"),
        ),
        (Kind::ADVISORY, Breaks("the lock ends with its connection, and no message about this reaches A")),
    ],
    play: |case| holder(case, case.table(false)).boxed(),
};

pub(super) const HOLDER_FENCED: Scenario = Scenario {
    id: "S56+f",
    name: "session ended early, tokens checked",
    title: "as S56, but the resource checks fencing tokens",
    steps: &[
        "A acquires the lock with a long, fixed lease, and reads the guarded counter.",
        "A's connection goes silent. An administrator revokes A's lease, or closes A's session.",
        "B acquires the lock, adds one to the counter with its fencing token, and keeps the lock.",
        "A's guard says \"held\". A writes with its own, older token, and the resource refuses the write.",
    ],
    breaks_by: &[Anomaly::StaleWriteAccepted, Anomaly::LostUpdate],
    tolerated: &[Anomaly::RawOverlap, Anomaly::InLeaseOverlap],
    needs: &[need::SESSION, need::FENCING_TOKEN],
    expected: &[(Kind::CONSENSUS, Overlaps("B's token is greater than A's, so the resource refuses A's late write"))],
    play: |case| holder(case, case.table(true)).boxed(),
};

async fn holder(case: &Case<'_>, counter: Resource) -> Result<(), Failure> {
    let (a, b) = (case.contender("a").await?, case.contender("b").await?);
    let held = a.acquire(case.long()).await?;
    let read = a.read(&counter).await?;
    end_session(case, &a, 0, true).await?;
    let other = b.acquire(case.long()).await?;
    b.increment(&counter, &other).await?;
    held.is_held().await?;
    a.write(&counter, read + 1, &held).await?;
    Ok(())
}

/// The Lock RPC of etcd 3.4 grants the lock to both: it checks only that the earlier keys are gone.
pub(super) const WAITER: Scenario = Scenario {
    id: "S57",
    name: "waiter's session ends",
    title: "a waiter's session ends while it waits",
    steps: &[
        "A holds the lock. B waits for it, and C waits behind B.",
        "An administrator revokes B's lease, or closes B's session. B loses its place in the queue.",
        "A releases the lock. C is first, and gets it. B must not get it too, but may queue again behind C.",
        "C releases the lock, and B gets it.",
    ],
    breaks_by: &[Anomaly::InLeaseOverlap],
    tolerated: &[Anomaly::RawOverlap, Anomaly::Stolen],
    needs: &[need::SHARED_SESSION],
    expected: &[
        (Kind::ETCD, Holds("before B takes the lock, it checks that its own key still exists")),
        (Kind::ZOOKEEPER, Holds("B's node ended with the session, so B creates a new node at the end of the queue")),
    ],
    play: |case| waiter(case).boxed(),
};

async fn waiter(case: &Case<'_>) -> Result<(), Failure> {
    let (a, b) = (case.contender("a").await?, case.contender("b").await?);
    let c = case.contender("c").await?;
    let held = a.acquire(case.long()).await?;
    // With a renewed lease, the client does not ask for a new ttl when it gets the lock. That request would show that
    // the lease is gone.
    let mut second = b.acquiring(Lease::renewed(case.long().ttl()), STEP_LIMIT)?;
    until_entries(case, 2).await?;
    let third = c.acquiring(case.long(), STEP_LIMIT)?;
    until_entries(case, 3).await?;
    end_session(case, &b, 1, false).await?;
    held.release().await?;
    let third = third.held().await?;
    // B now either has the lock, which is wrong, or a new place behind C.
    let deadline = case.lab.clocks().lab_now()? + STEP_LIMIT;
    while !second.is_answered() && entries(case).await? < 2 {
        if case.lab.clocks().lab_now()? > deadline {
            return Err("B has neither the lock nor a place in the queue".into());
        }
        case.pass(Duration::from_millis(5)).await?;
    }
    third.release().await?;
    if let Ok(second) = second.outcome().await? {
        second.release().await?;
    }
    Ok(())
}
