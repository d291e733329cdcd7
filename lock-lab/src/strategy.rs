//! The strategies that are compared. [`ours`] lists those of this workspace; [`named`] finds a strategy or a mutant by
//! its name.

pub mod named;

pub use lock_stores::strategy::Strategy;
pub use lock_stores::{address, endpoint, kind, ours};
