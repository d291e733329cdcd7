//! Several locks in one session.

use std::time::Duration;

use futures_util::FutureExt;
use lock_core::Lease;
use lock_testkit::history::Anomaly;

use crate::contender::protocol::Answer;
use crate::failure::Failure;
use crate::scenario::Expected::Holds;
use crate::scenario::case::Case;
use crate::scenario::steps::take_if_free;
use crate::scenario::{Scenario, need};
use crate::strategy::kind::Kind;

/// etcd's `v3lock.proto`: locking twice with one lease "will be treated as a single acquisition".
pub(super) const ONE_LEASE: Scenario = Scenario {
    id: "S58",
    name: "two tasks in one session",
    title: "two tasks of one client acquire the same lock in one session",
    steps: &[
        "Task 1 of A acquires locks 1 and 2 with renewed leases, so both belong to one lease or session of the store.",
        "Task 2 of A also tries to acquire lock 1, with the backend alone. It must be refused.",
        "Task 1 releases lock 1.",
        "B tries to acquire lock 2, which task 1 still holds.",
    ],
    breaks_by: &[Anomaly::InLeaseOverlap],
    tolerated: &[Anomaly::RawOverlap, Anomaly::TokenRegression, Anomaly::Stolen, Anomaly::DishonestOutcome],
    needs: &[need::SHARED_SESSION],
    expected: &[
        (Kind::ETCD, Holds("the key contains the claim, so two claims under one lease have different keys")),
        (Kind::ZOOKEEPER, Holds("each claim has its own node in the shared session")),
    ],
    play: |case| one_lease(case).boxed(),
};

async fn one_lease(case: &Case<'_>) -> Result<(), Failure> {
    let (a, b) = (case.contender("a").await?, case.contender("b").await?);
    let lease = Lease::renewed(Duration::from_secs(14));
    let another = format!("{}+2", case.key);
    let (first, second) = (a.claim(lease), a.on(&another).claim(lease));
    for claim in [&first, &second] {
        match claim.try_acquire().await? {
            Answer::Granted { .. } => {}
            other => return Err(format!("task 1 tried to acquire a free lock, and got the answer {other:?}").into()),
        }
    }
    let twice = a.claim(lease);
    if let Answer::Granted { .. } = twice.try_acquire().await? {
        twice.release().await?;
    }
    first.release().await?;
    take_if_free(case, &b.on(&another)).await?;
    second.release().await?;
    Ok(())
}
