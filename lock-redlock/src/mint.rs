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

/// A new token, from the readings of a majority: greater than every last token, and not below any of the clocks.
pub(crate) fn proposal(readings: &[Reading]) -> u64 {
    readings.iter().map(|reading| reading.time.max(reading.last + 1)).fold(1, u64::max)
}

/// Whether a node still has the claim's vote with its `token`, and no node has a greater token.
pub(crate) fn is_current(token: u64, readings: &[Reading]) -> bool {
    readings.iter().any(|reading| reading.is_own && reading.last == token)
        && readings.iter().all(|reading| reading.last <= token)
}
