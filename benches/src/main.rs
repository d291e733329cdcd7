//! The program behind `./x compare`, `faults`, `timeline`, `mutants`, `soak`, `sweep`, `bench` and `list`. It shows
//! how fast each lock strategy is, and which faults break it. The faults themselves are in `lock-lab`, the
//! workloads in `lock-workloads`, and the clients of the stores in `lock-stores`.

mod cli;
mod command;
mod comparison;
mod drivers;
mod exit;
mod figures_page;
mod limits;
mod peers_page;
mod report;
mod results;
mod selection;
mod servers;
mod table;
mod workload_table;

use std::process::ExitCode;

fn main() -> ExitCode {
    cli::run()
}
