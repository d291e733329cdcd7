//! What the conformance suite cannot see, on real API servers.

#![allow(clippy::unwrap_used, reason = "the functions below are for tests only")]

mod access;
mod client_go;
mod expiry;
mod fixture;
mod kubeconfigs;
mod leases;
mod manual;
mod other_writers;
mod outages;
mod slow;
mod throttling;
