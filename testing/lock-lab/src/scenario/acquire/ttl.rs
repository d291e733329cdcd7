use std::time::Duration;

use futures_util::FutureExt;
use lock_core::{ErrorKind, Lease};
use lock_testkit::history::Anomaly;

use crate::failure::Failure;
use crate::scenario::Expected::Holds;
use crate::scenario::Scenario;
use crate::scenario::case::Case;
use crate::strategy::kind::Kind;

/// `EXPIRE key 0` deletes the key (redis.io, EXPIRE).
pub(super) const HALF_A_SECOND: Scenario = Scenario {
    id: "S03",
    name: "ttl below one second",
    title: "the ttl is half a second, and the store counts in seconds",
    steps: &[
        "A acquires the lock for 500 ms. If the strategy refuses that as too short, A acquires it for 1500 ms.",
        "B waits for the lock, and gets it as soon as the store has ended A's lease.",
        "That must not happen before A's deadline.",
    ],
    breaks_by: &[Anomaly::InLeaseOverlap],
    tolerated: &[Anomaly::RawOverlap],
    needs: &[],
    expected: &[
        (
            |kind| kind.guarantees().ttl_step == Duration::from_secs(1),
            Holds("500 ms is refused, and 1500 ms is rounded up to 2 s; without the fraction, it would be 1 s"),
        ),
        (
            |kind| Kind::ZOOKEEPER(kind) || Kind::ADVISORY(kind),
            Holds("the session outlives the lease, and the client itself ends the lease at its deadline"),
        ),
        (Kind::ANY, Holds("this strategy counts in milliseconds or less, and rounds up what is left")),
    ],
    play: |case| half_a_second(case).boxed(),
};

async fn half_a_second(case: &Case<'_>) -> Result<(), Failure> {
    let a = case.contender("a").await?;
    let b = case.separate_client(&a, "b").await?;
    for ttl in [500, 1_500].map(Duration::from_millis) {
        match a.trying(Lease::fixed(ttl))?.outcome().await? {
            Ok(_held) => {
                b.acquire(case.long()).await?.release().await?;
                return Ok(());
            }
            Err(answer) if answer.is_error(ErrorKind::InvalidInput) => {}
            Err(answer) => return Err(format!("A asked for a lease of {ttl:?}, and got the answer {answer:?}").into()),
        }
    }
    Err("the strategy accepts neither 500 ms nor 1500 ms".into())
}
