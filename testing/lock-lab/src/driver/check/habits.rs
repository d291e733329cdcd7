//! Finds what kind of lock a driver has. None of these habits is a mistake by itself, but each changes the verdict.

use std::time::Duration;

use lock_core::Moment;
use lock_testkit::fault::{Proxy, Request};
use nix::sys::signal::Signal;

use super::{NO_GRANT, NO_SHORT_GRANT, expect_ok, is_busy, new_key};
use crate::deployment::Deployment;
use crate::driver::program::Reply;
use crate::driver::{AFTERMATH, Driver, LONG_LEASE, PATIENCE, Program, ROUNDING, SHORT_LEASE, let_run, within};
use crate::failure::Failure;
use crate::strategy::kind::Store;

/// Whether a process gets a lock that it holds. A driver has one thread, so the lab cannot tell whether another thread
/// would get it too.
pub(super) async fn reenters(driver: &Driver, at: &Deployment) -> Result<bool, Failure> {
    let key = new_key();
    let holder = Program::start(driver, &at.urls(), LONG_LEASE, None).await?;
    expect_ok(&holder, "try", &key, NO_GRANT).await?;
    // A driver may wait for itself, or end.
    Ok(matches!(within(PATIENCE, holder.ask("try", &key)).await, Some(Ok(Reply::Ok))))
}

/// Whether `rival` gets the lock of a killed holder long before the end of its lease.
pub(super) async fn ends_with_connection(driver: &Driver, at: &Deployment, rival: &Program) -> Result<bool, Failure> {
    const ATTEMPTS: usize = 20;

    // Only there do we have such a lock to compare it with.
    if driver.store != Store::Postgres {
        return Ok(false);
    }
    let key = new_key();
    let holder = Program::start(driver, &at.urls(), LONG_LEASE, None).await?;
    let end = Moment::now().saturating_add(PATIENCE);
    expect_ok(&holder, "try", &key, NO_GRANT).await?;
    holder.processes().kill()?;
    for _ in 0..ATTEMPTS {
        let_run(AFTERMATH).await;
        if end.remaining().is_zero() {
            break;
        }
        if !is_busy(rival, &key).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether a holder with the short lease sends nothing for its release, so that `rival` finds the lock still held. Some
/// locks skip a release in the last seconds of the lease, because it might come too late.
pub(super) async fn skips_short_release(driver: &Driver, at: &Deployment, rival: &Program) -> Result<bool, Failure> {
    /// A lock may well skip a release that a slow machine has delayed for longer.
    const AT_ONCE: Duration = Duration::from_secs(1);

    let key = new_key();
    let proxies = at.proxies()?;
    let holder = Program::start(driver, &at.urls_through(&proxies), SHORT_LEASE, None).await?;
    let in_time = Moment::now().saturating_add(AT_ONCE);
    expect_ok(&holder, "acquire", &key, NO_SHORT_GRANT).await?;
    let earlier = requests(driver, &proxies, &key);
    holder.ask("release", &key).await?;
    if in_time.remaining().is_zero() {
        return Ok(false);
    }
    let_run(AFTERMATH).await;
    Ok(requests(driver, &proxies, &key) == earlier && is_busy(rival, &key).await?)
}

/// Whether a holder goes on renewing a lock that another client has taken while the holder was paused.
pub(super) async fn renews_lost_lock(driver: &Driver, at: &Deployment) -> Result<bool, Failure> {
    let key = new_key();
    let proxies = at.proxies()?;
    let holder = Program::start(driver, &at.urls_through(&proxies), SHORT_LEASE, None).await?;
    expect_ok(&holder, "acquire", &key, NO_SHORT_GRANT).await?;
    holder.processes().signal(Signal::SIGSTOP)?;
    let urls = at.urls();
    let (rival, ()) = tokio::join!(Program::start(driver, &urls, SHORT_LEASE, None), let_run(SHORT_LEASE + ROUNDING));
    let rival = rival?;
    if rival.ask("try", &key).await? != Reply::Ok {
        return Ok(false);
    }
    holder.processes().signal(Signal::SIGCONT)?;
    // It learns of its loss from the first renewal, and may then send a release.
    let_run(SHORT_LEASE / 2).await;
    let earlier = requests(driver, &proxies, &key);
    let_run(SHORT_LEASE).await;
    Ok(requests(driver, &proxies, &key) > earlier + proxies.len())
}

/// How many requests about this lock have passed these proxies. If none has its name, all requests about locks count.
fn requests(driver: &Driver, proxies: &[Proxy], key: &str) -> usize {
    let all: Vec<_> = proxies.iter().flat_map(Proxy::recent).filter(|words| driver.may_concern_a_lock(words)).collect();
    let has_its_name = Request::any().with_part(key);
    match all.iter().filter(|words| has_its_name.matches(words)).count() {
        0 => all.len(),
        count => count,
    }
}
