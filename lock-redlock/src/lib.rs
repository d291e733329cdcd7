#![doc = include_str!("../README.md")]

mod algorithm;
mod ask;
mod batch;
mod entry;
mod error;
mod fencing;
mod force;
mod held_tokens;
#[cfg(feature = "lab")]
#[doc(hidden)]
pub mod lab;
mod latency;
mod listeners;
mod merge;
mod mint;
mod node;
mod nodes;
mod options;
mod redlock;
mod reply;
mod restoration;
mod round;
mod scripts;
mod server_map;
mod settings;
mod stragglers;
#[cfg(test)]
mod tests;
mod votes;
mod waiter;
mod won_round;
pub use options::RedlockOptions;
pub use redlock::Redlock;
