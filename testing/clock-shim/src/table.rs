#![allow(unsafe_code, reason = "the table is memory that other processes share")]

use std::fs::File;
use std::io;
use std::num::NonZeroUsize;
use std::ptr::NonNull;
use std::sync::atomic::{AtomicI64, Ordering};

use nix::sys::mman::{MapFlags, ProtFlags, mmap, munmap};

use crate::layout;

/// The table of offsets, in a file that the processes map too. Every word is read and written atomically.
#[derive(Debug)]
pub(crate) struct Table {
    words: NonNull<AtomicI64>,
}

// SAFETY: the mapping is not bound to a thread, and its words are atomic.
unsafe impl Send for Table {}
// SAFETY: as above.
unsafe impl Sync for Table {}

impl Table {
    /// Turns an empty file into a table in which every offset is zero.
    pub(crate) fn in_file(file: &File) -> io::Result<Self> {
        const LENGTH: NonZeroUsize = NonZeroUsize::new(layout::BYTES).expect("a table has words");
        // The kernel fills the file with zeros, and allocates only the pages that are used.
        file.set_len(layout::BYTES as u64)?;
        let access = ProtFlags::PROT_READ | ProtFlags::PROT_WRITE;
        // SAFETY: a new mapping touches no memory that is in use, and no process truncates a file in a private
        // directory.
        let words = unsafe { mmap(None, LENGTH, access, MapFlags::MAP_SHARED, file, 0) }?.cast();
        let table = Self { words };
        table.word(layout::MAGIC_AT).store(layout::MAGIC, Ordering::SeqCst);
        Ok(table)
    }

    /// An offset, in nanoseconds.
    pub(crate) fn offset(&self, at: usize) -> i64 {
        self.word(at).load(Ordering::SeqCst)
    }

    /// Adds `nanoseconds` to an offset.
    ///
    /// # Errors
    ///
    /// `InvalidInput` if the offset would exceed 146 years. It then stays as it is.
    pub(crate) fn add(&self, at: usize, nanoseconds: i64) -> io::Result<()> {
        // With this limit the sum of a common and an own offset cannot overflow.
        const FURTHEST: i64 = i64::MAX / 2;
        let sum = |offset: i64| offset.checked_add(nanoseconds).filter(|sum| (-FURTHEST..=FURTHEST).contains(sum));
        match self.word(at).try_update(Ordering::SeqCst, Ordering::SeqCst, sum) {
            Ok(_) => Ok(()),
            Err(_offset) => {
                Err(io::Error::new(io::ErrorKind::InvalidInput, "a clock cannot be stepped by more than 146 years"))
            }
        }
    }

    fn word(&self, at: usize) -> &AtomicI64 {
        assert!(at < layout::WORDS, "the table has no word {at}");
        // SAFETY: the word is inside the mapping, which lives as long as `self`. Every process accesses it atomically.
        unsafe { self.words.add(at).as_ref() }
    }
}

impl Drop for Table {
    fn drop(&mut self) {
        // SAFETY: no reference into the mapping outlives `self`. munmap(2) does not fail for a mapping of mmap(2).
        let _ = unsafe { munmap(self.words.cast(), layout::BYTES) };
    }
}
