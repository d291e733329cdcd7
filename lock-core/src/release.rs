use std::fmt;

/// The result of a release. To fail if the lock was lost, use [`LockGuard::run`](crate::LockGuard::run), or call
/// [`LockGuard::check`](crate::LockGuard::check) before the last effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "a failed release is an error, so there is no third result")]
pub enum Release {
    /// This client held the lock, and has released it. The lock is free, unless other readers or permits hold it, its
    /// owner holds it more than once, or the release was delayed.
    Released,
    /// This client did not hold the lock any more.
    NotHeld,
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Released => "released",
            Self::NotHeld => "not held",
        })
    }
}
