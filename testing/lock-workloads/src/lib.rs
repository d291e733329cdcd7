//! Measures what a lock costs, for `./x compare` and `./x bench`. This is a crate of its own so that it can be fully
//! optimised, while the commands and reports in `lock-bench` are built quickly.
//!
//! Each workload has a file in `workload/`. A *floor* is the cost of a lock without a library: the same work, done with
//! raw commands of the store. `floor.rs` defines the floors. [`peer`] has the other lock libraries that run beside the
//! strategies.

pub mod data;
mod floor;
mod measure;
pub mod peer;
pub mod stores;
mod timed_driver;
pub mod variant;
pub mod workload;

pub use measure::round;
