//! Hooks for the fault lab. They may change in any release.

use lock_core::{LockKey, Result};

use crate::EtcdOptions;
use crate::keys::Layout;

/// The prefix of all keys in the queue of this lock, with the default options.
pub fn queue(key: &LockKey) -> Result<String> {
    Layout::new(EtcdOptions::new())?.queue(key, "acquire")
}
