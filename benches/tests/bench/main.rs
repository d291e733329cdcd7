//! Runs `lock-bench` as a user does, on real servers. Workloads have the size `--tiny`, so their figures mean nothing.

mod commands;
mod drivers;
mod interrupted;
mod program;
mod report;
mod servers;
mod workloads;
