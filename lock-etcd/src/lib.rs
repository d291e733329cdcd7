#![doc = include_str!("../README.md")]

#[doc(hidden)]
pub mod cli;
mod diagnosis;
mod endpoints;
mod error;
mod etcd;
mod guarantees;
mod keys;
#[cfg(feature = "lab")]
#[doc(hidden)]
pub mod lab;
mod lease;
mod lease_ids;
mod leases;
mod listing;
mod options;
mod recipe;
#[cfg(test)]
mod tests;

pub use etcd::Etcd;
pub use options::{EtcdOptions, Names};
