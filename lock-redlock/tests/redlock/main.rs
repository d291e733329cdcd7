//! Tests with real nodes, network faults and invalid input; one file per topic.

#![allow(clippy::unwrap_used, reason = "helpers of tests may panic, as tests may")]

mod batches;
mod errors;
mod extension;
mod fencing;
mod fixture;
mod force;
mod input;
mod outages;
mod release;
mod restarts;
mod restoration;
mod servers;
mod silence;
mod votes;
mod waiting;
