//! The program behind `./x compare`, `faults`, `timeline`, `mutants`, `soak`, `sweep`, `bench` and `list`. It shows
//! how fast each lock strategy is, and which faults break it. The faults themselves are in `lock-lab`, and the
//! clients of the stores in `lock-stores`.
//!
//! Each workload has a file in `workload/`. A *floor* is the cost of a lock without a library: the same work, done with
//! raw commands of the store. `floor.rs` defines the floors.
//! `peer.rs` has the other lock libraries that run beside the strategies.

mod cli;
mod command;
mod comparison;
mod floor;
mod limits;
mod measure;
mod peer;
mod performance_page;
mod report;
mod results;
mod selection;
mod servers;
mod stores;
mod table;
mod variant;
mod workload;

use std::process::ExitCode;

fn main() -> ExitCode {
    cli::run()
}
