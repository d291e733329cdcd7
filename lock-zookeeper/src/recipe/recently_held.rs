use std::collections::HashSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use lock_core::LockKey;

/// How many locks are remembered. When there are more, all are forgotten.
const REMEMBERED: usize = 1_024;

/// Locks that a recent try has found held. The next try reads the queue first, because a node that is created and
/// deleted for nothing costs the ensemble two writes.
#[derive(Debug, Default)]
pub(crate) struct RecentlyHeld(Mutex<HashSet<LockKey>>);

impl RecentlyHeld {
    pub(crate) fn contains(&self, key: &LockKey) -> bool {
        self.keys().contains(key)
    }

    pub(crate) fn insert(&self, key: &LockKey) {
        let mut keys = self.keys();
        if keys.len() >= REMEMBERED {
            keys.clear();
        }
        keys.insert(key.clone());
    }

    pub(crate) fn remove(&self, key: &LockKey) {
        self.keys().remove(key);
    }

    fn keys(&self) -> MutexGuard<'_, HashSet<LockKey>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
