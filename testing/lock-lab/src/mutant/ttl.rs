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
        let line = "redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2])";
        let changed = "redis.call('SET', KEYS[1], ARGV[1])\n\
                           redis.call('EXPIRE', KEYS[1], math.floor(ARGV[2] / 1000))";
        TOKEN.with_acquire(line, changed).backend(endpoint).boxed()
    },
    flaw: "half a second becomes zero, and every client gets the lock",
    detected_by: &["S03"],
};
