//! A waiter is cancelled.

use std::time::Duration;

use futures_util::FutureExt;
use lock_core::ErrorKind;
use lock_core::backend::WakeUp;
use lock_testkit::RedisServer;
use lock_testkit::fault::Armed;
use lock_testkit::history::Anomaly;

use crate::contender::setup::STEP_LIMIT;
use crate::failure::Failure;
use crate::scenario::Expected::Holds;
use crate::scenario::Scenario;
use crate::scenario::case::Case;
use crate::scenario::requests::takes_the_lock;
use crate::scenario::steps::{all_seen, until_waiting};
use crate::strategy::kind::Kind;

/// How long an abandoned queue entry or grant may delay the other clients. If it leaked, it would last for a whole
/// lease.
const BOUND: Duration = Duration::from_secs(4);

/// This cancels a waiter at two points. Unit tests cancel it at every `await`, in virtual time.
pub(super) const CANCELLED: Scenario = Scenario {
    id: "S54",
    name: "cancelled waiter",
    title: "a waiter is cancelled in the queue, and then with its grant in flight",
    steps: &[
        "A holds the lock. B waits for it, and C waits behind B. B's future is dropped.",
        "A releases the lock. C must get it soon, and no subscription may remain.",
        "C releases the lock. B tries again, and the store grants it the lock, but the network delays the reply.",
        "B's future is dropped, and then the reply arrives. C must get the lock soon.",
    ],
    breaks_by: &[Anomaly::LostWakeup, Anomaly::Stuck],
    tolerated: &[],
    needs: &[],
    expected: &[
        (Kind::IN_PROCESS, Holds("dropping the future removes its entry from the table's queue")),
        (
            Kind::NAIVE,
            Holds("a waiter has no queue entry; a request in flight is completed, and a lock that it gets is released"),
        ),
        (
            Kind::CONSENSUS,
            Holds("the request in flight is stopped: it leaves the queue, or releases the lock that it got"),
        ),
        (Kind::ANY, Holds("a request in flight is completed, and a lock that it gets is released")),
    ],
    play: |case| cancelled(case).boxed(),
};

async fn cancelled(case: &Case<'_>) -> Result<(), Failure> {
    let a = case.contender("a").await?;
    let (b, c) = (case.separate_client(&a, "b").await?, case.separate_client(&a, "c").await?);
    let held = a.acquire(case.long()).await?;
    let waiting = b.acquiring(case.long(), STEP_LIMIT)?;
    until_waiting(case, b.proxies()).await?;
    let behind = c.acquiring(case.long(), STEP_LIMIT)?;
    until_waiting(case, c.proxies()).await?;
    waiting.cancel().await?;
    held.release().await?;
    case.history.found_free_for(&*case.key, c.name(), BOUND);
    match behind.outcome().await? {
        Ok(held) => drop(held.release().await?),
        // C has waited for too long, and the history shows it.
        Err(answer) if answer.is_error(ErrorKind::TimedOut) => return Ok(()),
        Err(answer) => return Err(format!("C waited for the lock, and got the answer {answer:?}").into()),
    }
    if case.guarantees().wake_up == WakeUp::Push {
        for server in case.lab.each_redis(case.store())? {
            case.until("all subscriptions had ended", || Ok(channels(server, &case.key)?.is_empty())).await?;
        }
    }

    if b.proxies().is_empty() {
        // Without a network, a grant cannot be in flight.
        return c.probe(case.short(), BOUND).await;
    }
    let late: Vec<_> = b.proxies().iter().map(|proxy| proxy.when(takes_the_lock(case)).hold_reply()).collect();
    let granted = b.acquiring(case.long(), STEP_LIMIT)?;
    all_seen(&late).await;
    granted.cancel().await?;
    late.iter().for_each(Armed::release);
    c.probe(case.short(), BOUND).await
}

/// The channels with subscribers whose names contain `key`.
fn channels(server: &RedisServer, key: &str) -> Result<Vec<String>, Failure> {
    Ok(server.command(&["PUBSUB", "CHANNELS", &format!("*{key}*")])?)
}
