//! The order of the waiters, and a waiter that dies in the queue.

use futures_util::FutureExt;
use lock_testkit::fault::Proxy;
use lock_testkit::history::Anomaly;

use crate::contender::handles::PendingAcquire;
use crate::contender::setup::STEP_LIMIT;
use crate::failure::Failure;
use crate::figure::Figure;
use crate::scenario::Expected::Holds;
use crate::scenario::case::Case;
use crate::scenario::requests::subscribes;
use crate::scenario::steps::{expect_wake_up, until_waiting};
use crate::scenario::{Scenario, need};
use crate::strategy::kind::Kind;

pub(super) const ORDER: Scenario = Scenario {
    id: "S53order",
    name: "order of the waiters",
    title: "three clients wait: does the first one get the lock first?",
    steps: &[
        "A holds the lock. B begins to wait for it, then C, then D.",
        "A releases the lock. Each client that gets the lock releases it.",
        "The lab counts how often a waiter gets the lock before another one that has waited longer.",
    ],
    breaks_by: &[Anomaly::LostWakeup],
    tolerated: &[],
    needs: &[
        need::PROCESSES.or("the lab cannot see when a client has joined the queue of a table in memory"),
        need::ORDER,
    ],
    expected: &[
        (Kind::CONSENSUS, Holds("each waiter has an entry in the store, and the oldest entry has the lock")),
        (Kind::ANY, Holds("each waiter has a ticket, and a release hands the lock over to the lowest one")),
    ],
    play: |case| order(case).boxed(),
};

async fn order(case: &Case<'_>) -> Result<(), Failure> {
    let a = case.contender("a").await?;
    let held = a.acquire(case.long()).await?;
    let (mut waiters, mut waiting) = (Vec::new(), Vec::new());
    for name in ["b", "c", "d"] {
        let waiter = case.contender(name).await?;
        waiting.push(waiter.acquiring(case.long(), STEP_LIMIT)?);
        until_waiting(case, waiter.proxies()).await?;
        waiters.push(waiter);
    }
    held.release().await?;
    let mut overtaken = 0;
    while !waiting.is_empty() {
        case.until("the next waiter had an answer", || Ok(waiting.iter_mut().any(PendingAcquire::is_answered))).await?;
        let next = waiting.iter_mut().position(PendingAcquire::is_answered).unwrap_or_default();
        overtaken += next;
        waiting.remove(next).held().await?.release().await?;
    }
    let of = "times that a waiter was overtaken";
    case.measured(Figure { of, value: overtaken as f64, at_most: Some(0.0) });
    Ok(())
}

pub(super) const KILLED: Scenario = Scenario {
    id: "S54killed",
    name: "killed waiter",
    title: "the first waiter is killed, and then the lock is released",
    steps: &[
        "A holds the lock. B waits for it, and C waits behind B.",
        "B is killed, and its connections are closed.",
        "A releases the lock. C must get it soon, although no client has removed B from a queue.",
    ],
    breaks_by: &[Anomaly::LostWakeup],
    tolerated: &[],
    needs: &[need::PROCESSES],
    expected: &[
        (Kind::CONSENSUS, Holds("B's entry ends with its session, and then C is first")),
        (
            |kind| kind == Kind::PostgresLease,
            Holds("C gets the message to B too, and tries by itself if the lock is not released again soon"),
        ),
        (Kind::UNORDERED, Holds("there is no queue, so a waiter leaves nothing behind")),
        (Kind::ANY, Holds("the server reports that no client receives the message to B, so the lock goes to C")),
    ],
    play: |case| killed(case).boxed(),
};

async fn killed(case: &Case<'_>) -> Result<(), Failure> {
    let (a, b) = (case.contender("a").await?, case.with_short_session("b").await?);
    let c = case.contender("c").await?;
    let held = a.acquire(case.long()).await?;
    // In etcd, B's entry ends with its lease. In ZooKeeper, a lease is at most half as long as the session.
    let lease = if Kind::CONSENSUS(case.kind()) { case.short() } else { case.long() };
    let _killed = b.acquiring(lease, STEP_LIMIT)?;
    until_waiting(case, b.proxies()).await?;
    let waiting = c.acquiring(case.long(), STEP_LIMIT)?;
    until_waiting(case, c.proxies()).await?;
    if b.proxies().is_empty() {
        // No proxy shows that B waits, but B starts its commands in their order.
        b.inspect().await?;
    }
    b.kill()?;
    if case.kind() == Kind::Fair {
        until_unsubscribed(case, b.proxies()).await?;
    }
    held.release().await?;
    case.history.found_free_for(&*case.key, c.name(), case.bound());
    if let Some(held) = expect_wake_up(case, &c, waiting, case.bound()).await? {
        held.release().await?;
    }
    Ok(())
}

/// Waits until Redis has noticed that the client behind these proxies has closed its connections.
async fn until_unsubscribed(case: &Case<'_>, proxies: &[Proxy]) -> Result<(), Failure> {
    let url = case.lab.deployment(case.store())?.urls().concat();
    let (mut redis, subscribes) = (redis::Client::open(url)?.get_connection()?, subscribes(case));
    for request in proxies.iter().flat_map(Proxy::recent).filter(|request| subscribes.matches(request)) {
        let mut count = redis::cmd("PUBSUB");
        count.arg("NUMSUB").arg(&request[1][..]);
        let mut has_ended = || Ok(count.query::<(String, u64)>(&mut redis)?.1 == 0);
        case.until("the waiter's subscription had ended", &mut has_ended).await?;
    }
    Ok(())
}
