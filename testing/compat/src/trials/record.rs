//! One version of `hasp` records a run, and the other one reads the record.

use crate::hasp::{NOT_OBTAINED, SharedLock};

/// The second version skips the recorded run, and no other one.
pub(crate) fn skips_a_recorded_run(lock: &SharedLock) {
    let run = |version, options: &str, command| lock.start(version, &format!("run {options}"), &[command]);
    // The stores must escape these ids.
    let (at_most, at_least) = ("--keep 1h --at-most-once 1/{ä}", "--keep 1h --at-least-once 2/{ä}");

    run(lock.first, at_most, "true").exits_with(0);
    lock.refuses(lock.second, at_most);

    run(lock.second, at_least, "false").exits_with(1);
    run(lock.first, at_least, "true").exits_with(0);
    // It waits, so that it cannot take a held lock for a record.
    run(lock.second, at_least, "false").exits_with(NOT_OBTAINED);
}
