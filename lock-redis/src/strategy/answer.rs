//! The meaning of the integer that a script returns.

use std::time::Duration;

use lock_core::backend::wait::Attempt;
use lock_core::backend::{Claim, Grant, Renewal};
use lock_core::{Effect, Error, ErrorKind, FencingToken, LockKey, Moment, Result};

use crate::connection::Ttl;

/// Reads the result of an acquire script. A positive number is the fencing token. Otherwise another claim holds the
/// lock, and the result is minus its remaining milliseconds, or zero if it has no ttl.
pub(crate) fn acquire(answer: i64, claim: &Claim, sent_at: Moment, ttl: &Ttl) -> Attempt {
    match u64::try_from(answer) {
        Ok(token) if token > 0 => {
            let grant = Grant::new(claim.clone(), sent_at, ttl.given);
            Attempt::Granted(grant.with_fencing_token(FencingToken::new(token)))
        }
        _ => Attempt::Busy { remaining: remaining(answer.saturating_neg()) },
    }
}

pub(crate) fn granted(attempt: Attempt) -> Option<Grant> {
    match attempt {
        Attempt::Granted(grant) => Some(grant),
        Attempt::Busy { .. } => None,
    }
}

/// Reads the result of a renew script. A positive number means that the claim holds the lock and its ttl has been
/// restarted.
pub(crate) fn renewal(answer: i64, sent_at: Moment, ttl: Duration, backend: &str, key: &LockKey) -> Result<Renewal> {
    if answer > 0 {
        return Ok(Renewal::new(sent_at, ttl));
    }
    let message = "this claim no longer holds the lock: it expired or was removed; stop the work that it guards";
    Err(Error::new(ErrorKind::Lost, Effect::None, backend, "renew", message).with_key(key))
}

/// The remaining ttl from the reply to `PTTL`; `None` if the key does not expire.
pub(crate) fn remaining(pttl: i64) -> Option<Duration> {
    u64::try_from(pttl).ok().filter(|&millis| millis > 0).map(Duration::from_millis)
}
