//! Flaws in the length of a lease.

use futures_util::FutureExt;

use crate::mutant::Mutant;
use crate::mutant::script::TOKEN;
use crate::strategy::kind::Kind;

pub(super) const ALL: &[Mutant] = &[WHOLE_SECONDS];

/// EXPIRE with the whole seconds of a duration, as `as_secs` returns them. EXPIRE with 0 deletes the key (redis.io,
/// EXPIRE).
const WHOLE_SECONDS: Mutant = Mutant {
    name: "mutant-token-whole-seconds",
    summary: "like redis-token, but the ttl is rounded down to whole seconds",
    kind: Kind::Token,
    connect: |endpoint| {
        let line = "redis.call('SET', lock, value, 'PX', ttl)";
        let changed = "redis.call('SET', lock, value)\n\
                           redis.call('EXPIRE', lock, math.floor(ttl / 1000))";
        TOKEN.with_acquire(line, changed).backend(endpoint).boxed()
    },
    flaw: "half a second becomes zero, and every client gets the lock",
    detected_by: &["S03"],
};
