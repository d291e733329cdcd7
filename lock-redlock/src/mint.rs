//! Computes the fencing token of a grant. No I/O and no clock.

/// The fence and the clock of a node, read in the same atomic step as its vote.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Reading {
    /// The last token that the node stored; zero if there is none.
    pub(crate) last: u64,
    /// Whether this claim minted the last token, and still had its vote.
    pub(crate) is_own: bool,
    /// The node's clock, in microseconds since 1970.
    pub(crate) time: u64,
}

/// The token to store, from the readings of a majority: greater than every last token, and not below any of the clocks.
/// If this claim has already stored a token and the reply was lost, the claim keeps that token, unless another claim
/// has stored a greater one.
pub(crate) fn proposal(readings: &[Reading]) -> u64 {
    let newest = readings.iter().map(|reading| (reading.last, reading.is_own)).max().unwrap_or_default();
    match newest {
        (last, true) => last,
        (last, false) => readings.iter().map(|reading| reading.time).fold(last + 1, u64::max),
    }
}
