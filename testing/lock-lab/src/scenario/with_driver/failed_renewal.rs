//! One renewal of a driver fails, and the next ones would succeed.

use futures_util::FutureExt;
use futures_util::future::select_all;
use lock_testkit::fault::Request;

use super::Variant;
use super::loss::learns_of_loss;
use crate::contender::Contender;
use crate::contender::handles::RemoteHold;
use crate::driver::{AFTERMATH, ROUNDING, SHORT_LEASE, let_run, longest_stall_in, requests_from, within};
use crate::failure::{Failure, NotPlayable};
use crate::scenario::case::Case;
use crate::scenario::requests::count;
use crate::scenario::steps::while_writes_are_refused;
use crate::strategy::kind::Kind;

pub(super) const LOST: Variant = Variant {
    id: "S30",
    steps: &[
        "A acquires the lock with a short lease.",
        "One renewal is lost with its connection. New connections work.",
        "A client library may repeat it at once, so a Redis also refuses writes for a moment.",
        "Two leases later, B tries to acquire the lock. If it gets the lock, A must have ended, or report its loss.",
        "If A does not answer `held`, both release the lock. A acquires it again, and B tries after that lease.",
        "If both have the lock, A reads a guarded counter, B adds one, and A writes the value that it read plus one.",
    ],
    play: |case| lost(case).boxed(),
};

async fn lost(case: &Case<'_>) -> Result<(), Failure> {
    let driver = case.driver().ok_or("this variant is only for drivers")?;
    let renewal = match driver.found.renewal.as_deref() {
        Some([_, ..]) => requests_from(driver, 1).0,
        // A session is kept alive by requests that are about no lock.
        Some([]) if Kind::CONSENSUS(case.kind()) => Request::any(),
        _ => return Err(NotPlayable::NO_RENEWAL.into()),
    };
    case.needs_leases()?;
    let b = case.contender("b").await?;
    let a = case.with_short_session("a").await?;
    let held = a.acquire(case.short()).await?;
    let_run(AFTERMATH).await;

    let cuts: Vec<_> = a.proxies().iter().map(|proxy| proxy.when(renewal.clone()).cut()).collect();
    let failing = while_writes_are_refused(case, async {
        let seen = select_all(cuts.iter().map(|cut| cut.seen().boxed()));
        within(SHORT_LEASE * 2, seen).await.ok_or("A sent no renewal")?;
        // The library's own repetition may follow, and the requests to the other servers.
        let_run(AFTERMATH * 2).await;
        Ok(count(a.proxies(), &renewal))
    });
    let sent_until_failure = failing.await?;
    drop(cuts);

    let_run(SHORT_LEASE * 2).await;
    let Some(other) = b.try_acquire(case.long()).await? else { return Ok(()) };
    if a.has_ended()? || (driver.found.has_held && learns_of_loss(&a, &held).await?) {
        return Ok(());
    }
    if driver.found.has_held {
        return both_work(case, (&a, &held), (&b, &other)).await;
    }
    if count(a.proxies(), &renewal) > sent_until_failure {
        // It has not given up in silence, and it may have told its program.
        return Err(NotPlayable::NO_HELD.into());
    }
    other.release().await?;
    renews_next_lock(case, (&a, &held), &b).await
}

/// A lock may give up after an error and stop its work, which only `held` would show. But if the error has ended its
/// renewals for good, it also loses a lock that meets no fault.
async fn renews_next_lock(case: &Case<'_>, (a, lost): Holder<'_>, b: &Contender) -> Result<(), Failure> {
    let next = async {
        lost.release().await?;
        a.try_acquire(case.short()).await
    };
    // After its error, it may end or refuse all further work.
    let Ok(Some(held)) = next.await else { return Err(NotPlayable::GIVES_UP.into()) };
    let longest_stall = longest_stall_in(SHORT_LEASE + ROUNDING).await;
    let other = b.try_acquire(case.long()).await?.ok_or(NotPlayable::GIVES_UP)?;
    if longest_stall > SHORT_LEASE / 4 {
        return Err("A's lease ended, and this machine may have been too slow to renew it".into());
    }
    both_work(case, (a, &held), (b, &other)).await
}

type Holder<'a> = (&'a Contender, &'a RemoteHold);

async fn both_work(case: &Case<'_>, (a, held): Holder<'_>, (b, other): Holder<'_>) -> Result<(), Failure> {
    let counter = case.table(false);
    let read = a.read(&counter).await?;
    b.increment(&counter, other).await?;
    a.write(&counter, read + 1, held).await.map(drop)
}
