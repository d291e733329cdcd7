//! Reports each attempt that is played again, so that no repetition goes unnoticed.

use std::fmt::Display;
use std::io::{Write, stderr};

/// Prints one line on standard error, which `./x test` counts. Call it only after the attempt has been judged.
pub fn report(what: impl Display, why: impl Display) {
    let line = format!("repeated: {what}, because {why}").replace('\n', " ") + "\n";
    // The test harness would swallow `eprintln!` in a test that passes. Without standard error there is no reader.
    drop(stderr().write_all(line.as_bytes()));
}
