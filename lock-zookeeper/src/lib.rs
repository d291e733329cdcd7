#![doc = include_str!("../README.md")]

#[doc(hidden)]
pub mod cli;
mod error;
mod listing;
mod naming;
mod options;
mod path;
mod recipe;
mod servers;
mod sessions;
#[cfg(test)]
mod tests;
mod zookeeper;

pub use naming::Naming;
pub use options::ZooKeeperOptions;
pub use zookeeper::ZooKeeper;
