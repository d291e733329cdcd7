//! A driver that is cut off from its store must learn of its loss.

use std::pin::pin;

use futures_util::FutureExt;
use lock_testkit::fault::Proxy;

use super::Variant;
use crate::contender::Contender;
use crate::contender::handles::RemoteHold;
use crate::driver::{BadDriver, SHORT_LEASE, let_run, within};
use crate::failure::{Failure, NotPlayable};
use crate::scenario::case::Case;
use crate::transcript::log_action_on;

pub(super) const SILENT: Variant = Variant {
    id: "S59",
    steps: &[
        "A acquires the lock with a short lease, and reads a guarded counter. Then its connections are silent.",
        "The lease ends. If the lock has none, the server closes A's connections instead.",
        "B acquires the lock with a long lease, and adds one to the counter.",
        "A is asked `held`, and has a whole lease to report its loss. If it waits for the store, the silence ends.",
        "The silence ends. A lease later, A is asked again, and must still report its loss.",
        "If A has not done both, it writes the value that it read plus one.",
    ],
    play: |case| silent(case).boxed(),
};

async fn silent(case: &Case<'_>) -> Result<(), Failure> {
    let driver = case.driver().filter(|driver| driver.found.has_held).ok_or(NotPlayable::NO_HELD)?;
    let (a, b) = (case.with_short_session("a").await?, case.lasting_successor("b").await?);
    let (held, counter) = (a.acquire(case.short()).await?, case.table(false));
    let read = a.read(&counter).await?;
    a.proxies().iter().for_each(Proxy::black_hole);
    if driver.found.has_no_lease() {
        // The server would notice the silence only after hours.
        a.proxies().iter().for_each(Proxy::cut_connections);
    }
    let other = b.acquire(case.long()).await?;
    b.increment(&counter, &other).await?;
    let mut knows = match learns_of_loss(&a, &held).await {
        // A program that ends with its connection does no further work.
        Err(error) if driver.found.has_no_lease() && error.is::<BadDriver>() => return Ok(()),
        knows => knows?,
    };
    if knows {
        // Its answer may have been a mere timeout, and any reply of the store may restore its trust.
        a.proxies().iter().for_each(Proxy::heal);
        let_run(SHORT_LEASE).await;
        knows = reports_loss(&a, &held).await?;
    }
    if !knows {
        a.write(&counter, read + 1, &held).await?;
    }
    Ok(())
}

/// Whether a driver reports its loss now, or a lease later. It may look at its deadline only once a second.
pub(in crate::scenario) async fn learns_of_loss(holder: &Contender, held: &RemoteHold) -> Result<bool, Failure> {
    if reports_loss(holder, held).await? {
        return Ok(true);
    }
    let_run(SHORT_LEASE).await;
    reports_loss(holder, held).await
}

async fn reports_loss(holder: &Contender, held: &RemoteHold) -> Result<bool, Failure> {
    log_action_on(holder.name(), "is asked `held`");
    let mut asking = pin!(held.reports_loss());
    if let Some(answer) = within(SHORT_LEASE / 2, &mut asking).await {
        return answer;
    }
    holder.proxies().iter().for_each(Proxy::heal);
    asking.await
}
