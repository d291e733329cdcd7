//! What the conformance suite does not cover: locks on rows, fenced transactions, the table over time, connections and
//! poolers.

#![allow(clippy::unwrap_used, reason = "the functions below are for tests only")]

mod acquire;
mod advisory;
mod batches;
mod blockers;
mod cancel;
mod commits;
mod connections;
mod dropped;
mod errors;
mod fence;
mod fence_statement;
mod fixture;
mod hosts;
mod isolation;
mod languages;
mod late;
mod logging;
mod logins;
mod names;
mod pooler;
mod proxies;
#[cfg(feature = "tls")]
mod psql;
mod readme;
mod release;
mod rotation;
mod rows;
mod schemas;
mod settings;
mod share;
mod slow;
mod torn;
mod upgrade;
mod upkeep;
mod waiting;
