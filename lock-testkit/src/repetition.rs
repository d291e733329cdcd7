//! Reports each attempt that is repeated, so that no repetition goes unnoticed.
//!
//! A failed test is never retried. An attempt is repeated only if a slow machine made it inconclusive:
//!
//! - A fault missed its moment, because a real, short lease had ended. The lab first checks the history for damage.
//! - A short lease or timeout ended before the test could begin.
//! - A hand-over was too slow to distinguish a wake-up from polling.

use std::fmt::Display;
use std::io::{Write, stderr};

/// Prints one line on standard error, which `./x test` counts. Call it only after the attempt has been judged.
pub fn report(what: impl Display, why: impl Display) {
    let line = format!("repeated: {what}, because {why}").replace('\n', " ") + "\n";
    // The test harness would swallow `eprintln!` in a test that passes. Without standard error there is no reader.
    drop(stderr().write_all(line.as_bytes()));
}
