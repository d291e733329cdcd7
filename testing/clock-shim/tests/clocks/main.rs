//! Moves the clocks of real processes.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod fixture;
mod postgres;
mod probe;
mod redis;
mod zookeeper;
