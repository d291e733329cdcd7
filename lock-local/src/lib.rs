#![doc = include_str!("../README.md")]

mod clock;
mod directory;
mod entry;
mod error;
mod local;
mod mark;
mod options;
mod protocol;
mod record;
mod state;
#[cfg_attr(not(target_os = "linux"), path = "system/unsupported.rs")]
mod system;
#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests;

pub use local::Local;
pub use options::Options;
