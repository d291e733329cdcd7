//! A *mark* tells the holder that a client waits. It is a shared `flock` on the directory of the key.
//!
//! A mark stores nothing, and ends with its process. It blocks no other client. It is only a hint, so a failure counts
//! as no mark. The functions here may block their thread.

use std::fs::File;
use std::sync::Arc;

use lock_core::LockKey;

use crate::directory::Directory;
use crate::protocol::entry_of;
use crate::system;

/// A mark keeps a file open. Once a backend has this many, a waiter sets a mark only if the lock has changed hands
/// during its wait.
const MAX_MARKS: usize = 32;

/// The mark of one waiter. It ends when this is dropped.
#[derive(Debug)]
pub(crate) struct Mark {
    _locked: File,
    _counted: Arc<()>,
}

impl Mark {
    pub(crate) fn set(directory: &Directory, key: &LockKey, is_overtaken: bool) -> Option<Self> {
        if !Self::is_allowed(directory, is_overtaken) {
            return None;
        }
        open(directory, key)
            .filter(system::try_lock_shared)
            .map(|file| Self { _locked: file, _counted: Arc::clone(&directory.marks) })
    }

    pub(crate) fn is_allowed(directory: &Directory, is_overtaken: bool) -> bool {
        is_overtaken || Arc::strong_count(&directory.marks) <= MAX_MARKS
    }

    pub(crate) fn exists(directory: &Directory, key: &LockKey) -> bool {
        open(directory, key).is_some_and(|file| system::is_locked(&file))
    }
}

fn open(directory: &Directory, key: &LockKey) -> Option<File> {
    system::open(File::options().read(true), &entry_of(directory, key).path).ok()
}
