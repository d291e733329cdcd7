//! Calls each script directly on a real server, and compares it with a plain model. Any request may follow any other,
//! as if it were late or repeated. `./x mutants` runs a module for each mutant of its scripts, so they must stay fast.

#![allow(clippy::unwrap_used, reason = "helpers of tests may panic")]

mod batch;
mod data;
mod fair;
mod hashes;
mod reentrant;
mod server;
mod shortcut;
mod token;
