//! Computes the fencing token of a grant. No I/O and no clock.

use lock_core::Moment;

/// The fence and the clock of a node, read in the same atomic step as its vote.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Reading {
    /// The last token that the node stored; zero if there is none.
    pub(crate) last: u64,
    /// The node's clock, in microseconds since 1970.
    pub(crate) time: u64,
    /// The end of the node's lock delay, if it has just lost its data.
    pub(crate) delay_end: Option<Moment>,
}

/// The token to store, from the readings of a majority: greater than every last token, and not below any of the clocks.
/// A claim that still holds the lock gets its `kept` token again, unless a node has a greater one.
pub(crate) fn proposal(readings: &[Reading], kept: Option<u64>) -> u64 {
    let last = readings.iter().map(|reading| reading.last).max().unwrap_or_default();
    match kept {
        Some(kept) if kept >= last => kept,
        _ => readings.iter().map(|reading| reading.time).fold(last + 1, u64::max),
    }
}
