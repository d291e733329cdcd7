use std::time::Duration;

use futures_util::FutureExt;
use lock_core::backend::Expiry;
use lock_testkit::history::Anomaly;

use crate::contender::setup::Setup;
use crate::failure::Failure;
use crate::scenario::Expected::Breaks;
use crate::scenario::case::Case;
use crate::scenario::{Scenario, need};
use crate::strategy::kind::Kind;

/// Redisson #5698 reports this, and #3636 calls it expected behaviour.
pub(super) const STARVED: Scenario = Scenario {
    id: "S27",
    name: "renewal starved by blocking code",
    title: "blocking code prevents the renewal",
    steps: &[
        "A has only one thread. It acquires the lock with a renewed lease.",
        "A's task blocks the thread for longer than the lease, so no renewal is sent.",
        "The lease ends, and B acquires the lock.",
        "A's task resumes. Its guard says at once that the lock is lost, and A stops.",
    ],
    breaks_by: &[Anomaly::RawOverlap],
    // After a renewal with an unknown outcome, A still sends a release. With a blind DEL, that release deletes B's
    // entry.
    tolerated: &[Anomaly::Stolen],
    needs: &[need::PROCESSES.or("all clients share the one thread, so no other client can run while it is blocked")],
    expected: &[(
        Kind::ANY,
        Breaks("A's task and B act at the same time; A's guard is right, but blocked code cannot check it"),
    )],
    play: |case| starved(case).boxed(),
};

async fn starved(case: &Case<'_>) -> Result<(), Failure> {
    let a = case.contender_with("a", Setup::short_session().on_one_thread()).await?;
    let b = case.contender("b").await?;
    let held = a.acquire(case.renewed()).await?;
    let blocked = a.block(longer_than_the_lease(case))?;
    let other = b.acquire(case.long()).await?;
    blocked.answer().await?;
    held.is_held().await?;
    held.lost().await?;
    other.release().await?;
    Ok(())
}

fn longer_than_the_lease(case: &Case<'_>) -> Duration {
    let slack = match case.guarantees().expiry {
        // The server needs this long to end an expired lease, or a session of two seconds.
        Expiry::Session => Duration::from_millis(1_600),
        _ => Duration::from_millis(300),
    };
    case.short_ttl() + slack
}
