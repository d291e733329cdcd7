//! How a waiter shows itself to the holder: by a shared `flock` on the folder of its key.
//!
//! A mark stores nothing, and ends with its process. Nobody waits for it. It is only a hint, so a failure counts as no
//! mark. To set one or to look for one blocks the thread.

use std::fs::File;
use std::sync::Arc;

use lock_core::LockKey;

use crate::folder::Folder;
use crate::protocol::entry_of;
use crate::system;

/// A mark keeps a file open. With this many in one store, only a waiter that has been overtaken sets another.
const MANY: usize = 32;

/// The mark of one waiter. It ends when this is dropped.
#[derive(Debug)]
pub(crate) struct Mark {
    _locked: File,
    _counted: Arc<()>,
}

impl Mark {
    pub(crate) fn set(folder: &Folder, key: &LockKey, is_overtaken: bool) -> Option<Self> {
        if !Self::is_allowed(folder, is_overtaken) {
            return None;
        }
        open(folder, key)
            .filter(system::try_lock_shared)
            .map(|file| Self { _locked: file, _counted: Arc::clone(&folder.marks) })
    }

    pub(crate) fn is_allowed(folder: &Folder, is_overtaken: bool) -> bool {
        is_overtaken || Arc::strong_count(&folder.marks) <= MANY
    }

    pub(crate) fn exists(folder: &Folder, key: &LockKey) -> bool {
        open(folder, key).is_some_and(|file| system::is_locked(&file))
    }
}

fn open(folder: &Folder, key: &LockKey) -> Option<File> {
    system::open(File::options().read(true), &entry_of(folder, key).0).ok()
}
