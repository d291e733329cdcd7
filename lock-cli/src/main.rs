#![doc = include_str!("../README.md")]
//!
//! ## Where to start
//!
//! `hasp run` is in `run.rs`, and `check` and `release` are in `grant.rs`. `man` is in `completions.rs`, and each
//! other command has its own file. `store.rs` reads the store's URL and connects. `failure.rs` has the exit codes.

#![cfg_attr(
    not(all(feature = "etcd", feature = "local", feature = "postgres", feature = "redis", feature = "zookeeper")),
    allow(
        dead_code,
        unused_mut,
        unused_variables,
        clippy::unused_async,
        reason = "some of the shared code serves only some of the stores"
    )
)]

#[cfg(not(any(
    doc,
    feature = "etcd",
    feature = "kubernetes",
    feature = "local",
    feature = "mysql",
    feature = "postgres",
    feature = "redis",
    feature = "zookeeper"
)))]
compile_error!(
    "hasp needs a store; add --features with one or more of: etcd, kubernetes, local, mysql, postgres, redis, zookeeper"
);

mod acquire;
mod cli;
mod completions;
mod doctor;
mod duration;
mod enclosing;
mod failure;
mod grant;
mod hold;
mod holder;
mod key;
mod log;
mod migrate;
mod mode;
mod output;
mod run;
mod runtime;
mod signals;
mod status;
mod store;
#[cfg(test)]
mod tests;
mod unlock;
mod usage_error;

use std::process::ExitCode;

fn main() -> ExitCode {
    cli::run()
}
