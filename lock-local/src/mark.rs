//! How a waiter that others overtake shows itself to them: by a shared `flock` on the folder of its key.
//!
//! A mark stores nothing, and ends with its process. Nobody waits for it. It is only a hint, so a failure counts as no
//! mark. All functions here block their thread.

use std::fs::File;

use lock_core::LockKey;

use crate::folder::Folder;
use crate::protocol::entry_of;
use crate::system;

/// The mark of one waiter. It ends when this is dropped.
#[derive(Debug)]
pub(crate) struct Mark {
    _locked: File,
}

impl Mark {
    pub(crate) fn set(folder: &Folder, key: &LockKey) -> Option<Self> {
        open(folder, key).filter(system::try_lock_shared).map(|file| Self { _locked: file })
    }

    pub(crate) fn exists(folder: &Folder, key: &LockKey) -> bool {
        open(folder, key).is_some_and(|file| system::is_locked(&file))
    }
}

fn open(folder: &Folder, key: &LockKey) -> Option<File> {
    system::open(File::options().read(true), &entry_of(folder, key).0).ok()
}
