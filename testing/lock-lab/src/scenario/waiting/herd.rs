//! Many clients wait for one lock.

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::try_join_all;
use lock_testkit::fault::Request;
use lock_testkit::history::Anomaly;

use crate::contender::Contender;
use crate::contender::handles::PendingAcquire;
use crate::contender::setup::STEP_LIMIT;
use crate::failure::Failure;
use crate::figure::Figure;
use crate::scenario::Expected::{Holds, Stuck};
use crate::scenario::case::Case;
use crate::scenario::requests::{begins_to_wait, count, notifies};
use crate::scenario::steps::is_notified;
use crate::scenario::{Scenario, need};
use crate::strategy::kind::{Kind, Store};

const WAITERS: usize = 20;

/// A count is final when it has not changed for this long.
const QUIET: Duration = Duration::from_millis(100);

/// "This avoids the herd effect": `ZooKeeper` Recipes, "Locks".
///
/// Twenty waiters show the same effect as a hundred.
pub(super) const HERD: Scenario = Scenario {
    id: "S53",
    name: "herd of waiters",
    title: "one lock is released: how many of twenty waiters wake up?",
    steps: &[
        "A holds the lock. Twenty clients wait for it, each with its own connections.",
        "A releases the lock. One of the twenty gets it, and keeps it.",
        "The lab counts the waiters that the store notifies. (Waiters that poll are all counted.)",
        "The lab also counts the requests of all waiters until one of them has the lock.",
    ],
    breaks_by: &[Anomaly::LostWakeup],
    tolerated: &[],
    needs: &[need::SERVER.or("the lab can count only the requests to a server")],
    expected: &[
        (Kind::POLLING, Stuck("every waiter asks ten times a second, whatever happens")),
        (Kind::PUSHED, Stuck("a message to a channel wakes every waiter: all of them try, and one gets the lock")),
        (
            |kind| kind == Kind::Fair,
            Holds("the release hands the lock over to the first waiter, and sends a message only to this one"),
        ),
        (
            |kind| kind == Kind::PostgresLease,
            Holds("every client gets the message, which names the first waiter and wakes only this one"),
        ),
        (Kind::ANY, Holds("each waiter watches only the one before it, so a release wakes one waiter")),
    ],
    play: |case| herd(case).boxed(),
};

async fn herd(case: &Case<'_>) -> Result<(), Failure> {
    let (a, waiters) = (case.contender("a").await?, case.contender("waiters").await?);
    let held = a.acquire(case.long()).await?;
    let names: Vec<_> = (1..=WAITERS).map(|number| format!("waiter {number}")).collect();
    let clients = try_join_all(names.iter().map(|name| waiters.client(name))).await?;
    let waiting = clients.iter().map(|client| client.acquiring(case.long(), STEP_LIMIT));
    let mut waiting = waiting.collect::<Result<Vec<_>, _>>()?;
    until_all_wait(case, &waiters).await?;

    let named = Request::any().with_part(&case.key);
    let notifications: Vec<_> =
        waiters.proxies().iter().map(|proxy| proxy.when_pushed(notifies(case)).every_time().hold()).collect();
    let before = count(waiters.proxies(), &named);
    held.release().await?;
    let is_notified = is_notified(case);
    let requests = || count(waiters.proxies(), &named).saturating_sub(before);
    let notified = || {
        let counts = notifications.iter().map(|pushed| pushed.times_seen() as usize);
        match case.store() {
            // Each of Redlock's servers notifies the same waiters.
            Store::Nodes => counts.max().unwrap_or_default(),
            // Every client gets every message, and each message wakes the one waiter that it names.
            Store::Postgres => counts.sum::<usize>() / WAITERS,
            _ => counts.sum(),
        }
    };
    if is_notified {
        until_quiet(case, "the store had notified the waiters", 1, notified).await?;
    } else {
        case.until("every waiter had polled", || Ok(requests() >= WAITERS)).await?;
    }
    let (woken, sent_before) = if is_notified { (notified(), requests()) } else { (requests().min(WAITERS), 0) };
    drop(notifications);
    case.until("one waiter had the lock", || Ok(waiting.iter_mut().any(PendingAcquire::is_answered))).await?;
    case.pass(Duration::from_millis(50)).await?;

    // Requests that a notified waiter sent before its notification are only its periodic checks.
    let requests = requests().saturating_sub(sent_before);
    let at_most = Some(WAITERS as f64 / 2.0);
    case.measured(Figure { of: "waiters (of 20) that the release wakes", value: woken as f64, at_most });
    case.measured(Figure {
        of: "requests of 20 waiters until one has the lock",
        value: requests as f64,
        at_most: None,
    });
    Ok(())
}

/// Waits until all waiters have got the answer "busy" and, if they rely on notifications, have subscribed and send
/// nothing more.
async fn until_all_wait(case: &Case<'_>, waiters: &Contender) -> Result<(), Failure> {
    let (request, times) = begins_to_wait(case);
    let (requests, all) = (|| count(waiters.proxies(), &request), WAITERS * times);
    if is_notified(case) {
        until_quiet(case, "twenty clients waited", all, requests).await
    } else {
        case.until("twenty clients waited", || Ok(requests() >= all)).await
    }
}

/// Waits until a count has reached `least` and no longer changes.
async fn until_quiet(
    case: &Case<'_>,
    what: &str,
    least: usize,
    mut count: impl FnMut() -> usize,
) -> Result<(), Failure> {
    let (mut last, mut since) = (0, case.lab.clocks().lab_now()?);
    case.until(what, || {
        let (now, counted) = (case.lab.clocks().lab_now()?, count());
        if counted != last {
            (last, since) = (counted, now);
        }
        Ok(counted >= least && now - since > QUIET)
    })
    .await
}
