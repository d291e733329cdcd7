//! The number that a release script returns, as `token/release.lua` defines it.

/// The claim does not hold the lock.
pub(crate) const NOT_HELD: i64 = 0;

/// The lock is released, and no receivers of the message were counted.
pub(crate) const RELEASED: i64 = 1;

/// The lock is released, but the server has refused the message to the waiters. A greater code means that the lock is
/// released, and that the message had as many receivers as the code exceeds this one.
pub(crate) const MESSAGE_REFUSED: i64 = 2;
