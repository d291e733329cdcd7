//! Flaws in the holder's clock.

use std::io;
use std::time::Duration;

use futures_util::FutureExt;
use lock_core::{Moment, Result};
use lock_stores::flawed::{SharedBackend, failed};

use crate::mutant::Mutant;
use crate::strategy::endpoint::Endpoint;
use crate::strategy::kind::Kind;
use crate::strategy::ours;

pub(super) const ALL: &[Mutant] = &[NO_SUSPEND];

/// `Instant` in Rust on Linux is CLOCK_MONOTONIC, which does not count suspend (rust-lang/rust#87906).
const NO_SUSPEND: Mutant = Mutant {
    name: "mutant-token-no-suspend",
    summary: "like redis-token, but the holder's clock does not count the time of a suspend",
    kind: Kind::Token,
    connect: |endpoint| no_suspend(endpoint).boxed(),
    flaw: "after a suspend, the holder goes on as if no time had passed",
    detected_by: &["S08"],
};

async fn no_suspend(endpoint: &Endpoint) -> Result<SharedBackend> {
    stop_counting_suspend().map_err(|error| failed("connect", error))?;
    ours::of(Kind::Token, endpoint).await
}

/// Makes every later [`Moment`] of this process CLOCK_MONOTONIC plus a constant.
///
/// A [`Moment`] is that clock plus the total suspend time, and never goes back to a smaller total. This function shows
/// it a total of one year, once. Later suspends are shorter, so they have no effect.
fn stop_counting_suspend() -> io::Result<()> {
    const YEAR: Duration = Duration::from_secs(365 * 24 * 60 * 60);

    lock_clock::set_own_boottime(YEAR)?;
    let _a_year_ahead = Moment::now();
    lock_clock::set_own_boottime(Duration::ZERO)
}
