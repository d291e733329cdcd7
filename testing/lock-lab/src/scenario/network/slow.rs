use std::time::Duration;

use futures_util::FutureExt;
use lock_core::{Lease, Moment};
use lock_testkit::fault::Direction;
use lock_testkit::history::Anomaly;

use crate::contender::protocol::Answer;
use crate::contender::setup::{STEP_LIMIT, Setup};
use crate::failure::Failure;
use crate::scenario::Expected::Holds;
use crate::scenario::case::Case;
use crate::scenario::{Scenario, need};
use crate::strategy::kind::Kind;

/// The server, its disk or the network is overloaded, but works.
pub(super) const SLOW: Scenario = Scenario {
    id: "S66",
    name: "slow store",
    title: "a slow store answers each request after its timeout",
    steps: &[
        "A has the default timeouts, and acquires the lock.",
        "From now on, each reply takes longer than A waits for a request.",
        "A must get a renewal through, and acquire a second lock.",
    ],
    breaks_by: &[Anomaly::Stuck],
    tolerated: &[],
    needs: &[need::SERVER],
    expected: &[(Kind::ANY, Holds("a late reply makes the timeout grow, and the deadline counts from the request"))],
    play: |case| slow(case).boxed(),
};

async fn slow(case: &Case<'_>) -> Result<(), Failure> {
    const TTL: Duration = Duration::from_secs(30);

    let (a, lease) = (case.contender_with("a", Setup::lenient().with_default_limits()).await?, Lease::renewed(TTL));
    let held = a.acquire(lease).await?;
    let delay_replies = |delay| a.proxies().iter().for_each(|proxy| proxy.set_delay(Direction::ToClient, delay));
    // A round of Redlock waits for less than the second of its connections.
    delay_replies(case.guarantees().request_limit.max(Duration::from_secs(1)) + Duration::from_millis(100));
    let give_up_at = Moment::now().saturating_add(STEP_LIMIT);
    let renewing = async {
        loop {
            match held.extend(TTL).await? {
                Answer::Renewed { .. } => return Ok(()),
                _ if !give_up_at.remaining().is_zero() => {}
                answer => return Err(Failure::from(format!("no renewal was confirmed: {answer:?}"))),
            }
        }
    };
    let other = a.on(&case.unrelated_key());
    // A probe that ends with an error has no outcome in the history, and therefore counts as stuck.
    let acquiring = async { other.probe(lease, STEP_LIMIT).await.is_err() };
    let (renewed, is_stuck) = if Kind::NAIVE(case.kind()) {
        // It would take the entry of its own first attempt for that of another client.
        (renewing.await, acquiring.await)
    } else {
        tokio::join!(renewing, acquiring)
    };
    delay_replies(Duration::ZERO);
    held.drop_guard().await?;
    if is_stuck { Ok(()) } else { renewed }
}
