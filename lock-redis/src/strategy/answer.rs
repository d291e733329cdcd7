//! The meaning of the integer that a script returns.

use std::time::Duration;

use lock_core::backend::Grant;
use lock_core::backend::wait::Attempt;

/// Reads the result of an acquire script that has found another claim: minus the remaining milliseconds of the lock, or
/// zero if it has no ttl.
pub(crate) fn busy(answer: i64) -> Attempt {
    Attempt::Busy { remaining: remaining(answer.saturating_neg()) }
}

pub(crate) fn granted(attempt: Attempt) -> Option<Grant> {
    match attempt {
        Attempt::Granted(grant) => Some(grant),
        Attempt::Busy { .. } => None,
    }
}

/// The remaining ttl from the reply to `PTTL`; `None` if the key does not expire.
pub(crate) fn remaining(pttl: i64) -> Option<Duration> {
    u64::try_from(pttl).ok().filter(|&millis| millis > 0).map(Duration::from_millis)
}
