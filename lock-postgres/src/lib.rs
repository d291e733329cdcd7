#![doc = include_str!("../README.md")]

mod address;
mod advisory;
#[doc(hidden)]
pub mod cli;
mod error;
mod fence;
#[cfg(feature = "lab")]
#[doc(hidden)]
pub mod lab;
mod lease;
mod options;
#[cfg(test)]
mod tests;
mod wire;

pub use advisory::Advisory;
pub use fence::{FenceStatement, FenceTransaction, was_idle_too_long};
pub use lease::Lease;
pub use options::LeaseOptions;
/// The client library, in the version whose pools and transactions this crate takes.
pub use sqlx;
