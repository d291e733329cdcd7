//! The layout of the file that a lab shares with its processes: one table of 64-bit words in native byte order.
//!
//! The preloaded library and the crate both compile this file, so they always agree.

/// The first word of every table. A file without it is not a table.
pub(crate) const MAGIC: i64 = i64::from_le_bytes(*b"haspclk1");

/// The index of the magic word.
pub(crate) const MAGIC_AT: usize = 0;

/// The index of the common offset. Every offset is in nanoseconds.
pub(crate) const COMMON_AT: usize = 1;

/// The number of slots, one for each process.
pub(crate) const SLOTS: usize = 16_383;

/// The length of the whole table, in words and in bytes.
pub(crate) const WORDS: usize = (SLOTS + 1) * WORDS_PER_SLOT;
pub(crate) const BYTES: usize = WORDS * 8;

const WORDS_PER_SLOT: usize = 4;

/// The index of a slot's own offset of REALTIME. The slot must be below [`SLOTS`].
pub(crate) const fn wall_at(slot: usize) -> usize {
    (slot + 1) * WORDS_PER_SLOT
}

/// The index of a slot's own offset of MONOTONIC.
pub(crate) const fn monotonic_at(slot: usize) -> usize {
    wall_at(slot) + 1
}

/// The index of a slot's own offset of BOOTTIME.
pub(crate) const fn boottime_at(slot: usize) -> usize {
    wall_at(slot) + 2
}

/// The environment variable with the path of the file.
pub(crate) const FILE_VARIABLE: &str = "HASP_CLOCK_FILE";

/// The environment variable with the number of the slot, in decimal.
pub(crate) const SLOT_VARIABLE: &str = "HASP_CLOCK_SLOT";
