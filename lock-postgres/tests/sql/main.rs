//! Calls the statements and functions directly, with a clock that the test sets. `./x mutants` runs these tests for
//! each changed condition, so they must stay fast.

#![allow(clippy::unwrap_used, reason = "the functions below are for tests only")]

mod blockers;
mod fence;
mod migration;
mod requests;
mod session;
mod upkeep;
