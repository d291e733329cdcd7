use std::time::Duration;

use lock_core::{Effect, Error, ErrorKind, Lease, Result};

/// The shortest ttl. It leaves the holder some time after a round trip.
pub(crate) const MIN: Duration = Duration::from_millis(100);

/// Returns the ttl in microseconds, rounded up, or an error if the table cannot keep it.
pub(crate) fn micros(ttl: Duration, strategy: &str, operation: &'static str) -> Result<i64> {
    check(ttl, strategy, operation)?;
    Ok(i64::try_from(ttl.as_nanos().div_ceil(1_000)).expect("365 days are fewer than 2^63 microseconds"))
}

/// Refuses a ttl out of range.
pub(crate) fn check(ttl: Duration, strategy: &str, operation: &'static str) -> Result<()> {
    let refuse = |message| Err(Error::new(ErrorKind::InvalidInput, Effect::None, strategy, operation, message));
    if ttl < MIN {
        return refuse(format!("a ttl of {ttl:?} is below the minimum of {MIN:?}; use at least that"));
    }
    if ttl > Lease::MAX_TTL {
        return refuse(format!("a ttl of {ttl:?} is above the maximum of 365 days; use a shorter one and renew it"));
    }
    Ok(())
}
