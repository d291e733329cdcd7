//! The strategies that are compared. [`ours`] lists those of this workspace.

pub use lock_stores::strategy::Strategy;
pub use lock_stores::{address, endpoint, kind, ours};
