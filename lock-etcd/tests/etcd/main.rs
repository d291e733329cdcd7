//! What the conformance suite does not cover: failures of leases, watches and members, foreign clients, and requests on
//! the wire.

#![allow(clippy::unwrap_used, reason = "the functions below are for tests only")]

mod abandon;
mod access;
mod batches;
mod clusters;
mod errors;
mod failing;
mod fixture;
mod forced;
mod foreign;
mod idle;
mod leases;
mod limits;
mod logins;
mod members;
mod modes;
mod names;
mod recovery;
#[allow(dead_code, reason = "other crates use the rest")]
#[path = "../../../lock-redis/tests/redis/relay.rs"]
mod relay;
mod requests;
mod secrets;
mod slow;
mod stopping;
mod waiting;
