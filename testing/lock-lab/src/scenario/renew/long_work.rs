use std::time::Duration;

use futures_util::FutureExt;
use lock_core::Lease;
use lock_testkit::fault::Request;
use lock_testkit::history::Anomaly;

use crate::contender::setup::Setup;
use crate::driver::{SHORT_LEASE, longest_stall_in};
use crate::failure::Failure;
use crate::scenario::Expected::Holds;
use crate::scenario::Scenario;
use crate::scenario::case::Case;
use crate::scenario::requests::count;
use crate::strategy::kind::Kind;

pub(super) const LONG_WORK: Scenario = Scenario {
    id: "S67",
    name: "work outlasts the lease",
    title: "the work takes longer than the lease",
    steps: &[
        "A acquires the lock with a short lease, and reads a guarded counter.",
        "A works for twice as long as its lease. Nothing keeps it from renewing the lease.",
        "B tries to acquire the lock after each lease. If it gets the lock, it adds one to the counter.",
        "A writes the value that it read plus one.",
    ],
    breaks_by: &[Anomaly::LostUpdate],
    tolerated: &[Anomaly::RawOverlap],
    needs: &[],
    expected: &[(Kind::ANY, Holds("the keeper renews the lease for as long as A holds the lock"))],
    play: |case| long_work(case).boxed(),
};

async fn long_work(case: &Case<'_>) -> Result<(), Failure> {
    case.needs_leases()?;
    // Long enough that a busy machine renews it in time.
    let ttl = match case.kind() {
        Kind::Driver(_) => SHORT_LEASE,
        kind if Kind::REDIS(kind) => case.short_ttl().max(Duration::from_millis(800)),
        _ => case.short_ttl() * 2,
    };
    let a = case.contender_with("a", Setup::short_driver_lease()).await?;
    let b = case.separate_client(&a, "b").await?;
    let counter = case.table(false);
    let held = a.acquire(Lease::renewed(ttl)).await?;
    let read = a.read(&counter).await?;
    let requests = count(a.proxies(), &Request::any());
    let mut longest_stall = Duration::ZERO;
    let mut other = None;
    // By the second attempt, a renewal that comes too late may have revived the entry.
    for work in [ttl * 5 / 4, ttl * 3 / 4] {
        if other.is_none() {
            longest_stall = longest_stall.max(longest_stall_in(work).await);
            other = b.try_acquire(case.long()).await?;
        }
    }
    let is_known_to_renew = case.driver().is_some_and(|driver| driver.found.renewal.is_some());
    let may_renew = is_known_to_renew || count(a.proxies(), &Request::any()) > requests;
    let was_too_slow = match &other {
        Some(_) if case.is_driver() => may_renew && longest_stall > ttl / 4,
        _ => !held.is_held().await?,
    };
    if was_too_slow {
        return Err("A's lease ended, and this machine may have been too slow to renew it".into());
    }
    if let Some(other) = other {
        b.increment(&counter, &other).await?;
        other.release().await?;
    }
    a.write(&counter, read + 1, &held).await?;
    Ok(())
}
