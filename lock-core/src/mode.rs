//! The modes of a claim, and the rule that says which claims may hold a lock together.

use std::fmt;
use std::num::NonZeroU16;

use crate::backend::Backend;
use crate::{Effect, Error, ErrorKind, Result};

/// With whom a holder shares its lock. All modes of a key use the same lock.
///
/// A *writer* is an exclusive claim, and a *reader* is a shared one. A *hold* is the grant of a reader or a permit, and
/// the concurrent holds of a key form a *group*. To a writer, a group looks like one exclusive holder.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Mode {
    /// With no other holder.
    #[default]
    Exclusive,
    /// With any number of readers and permits, but with no writer.
    Shared,
    /// Like `Shared`, but the claim is granted only if it has fewer than `of` [predecessors](Predecessors). Each claim
    /// applies its own size, so the largest size in use is the upper bound.
    Permit {
        /// The size of the semaphore, at most [`Mode::MAX_PERMITS`].
        of: NonZeroU16,
    },
}

impl Mode {
    /// The largest size of a semaphore.
    pub const MAX_PERMITS: usize = 1_000;

    /// Returns the mode of one permit of a semaphore with the size `of`.
    ///
    /// # Errors
    ///
    /// `InvalidInput` unless `of` is between 1 and [`Mode::MAX_PERMITS`].
    pub fn permit(of: usize) -> Result<Self> {
        let size = u16::try_from(of).ok().and_then(NonZeroU16::new).filter(|_| of <= Self::MAX_PERMITS);
        size.map(|of| Self::Permit { of }).ok_or_else(|| {
            let message = format!(
                "a semaphore has 1 to {} permits, not {of}; for any number of holders, use a shared lock",
                Self::MAX_PERMITS
            );
            Error::new(ErrorKind::InvalidInput, Effect::None, "lock-core", "semaphore", message)
        })
    }

    /// Returns whether this is [`Mode::Exclusive`].
    #[must_use]
    pub const fn is_exclusive(self) -> bool {
        matches!(self, Self::Exclusive)
    }

    /// Returns the number that a store keeps for this mode: none for a writer, 0 for a reader, or the size.
    #[must_use]
    pub const fn stored_size(self) -> Option<u16> {
        match self {
            Self::Exclusive => None,
            Self::Shared => Some(0),
            Self::Permit { of } => Some(of.get()),
        }
    }

    /// The inverse of [`stored_size`](Mode::stored_size).
    #[must_use]
    pub fn from_stored_size(size: Option<u16>) -> Self {
        size.map_or(Self::Exclusive, |size| NonZeroU16::new(size).map_or(Self::Shared, |of| Self::Permit { of }))
    }

    /// Refuses a mode that `backend` cannot grant. No I/O.
    ///
    /// # Errors
    ///
    /// `InvalidInput` for a size above [`Mode::MAX_PERMITS`]. `Unsupported` unless the backend
    /// [supports](Backend::supports) the mode; the message names the strategies that do.
    pub fn check(self, backend: &dyn Backend, operation: &'static str) -> Result<()> {
        let message = match self {
            Self::Exclusive => return Ok(()),
            Self::Shared => {
                "this strategy has no shared locks; use `Fair` on Redis 6.2 or newer, `Lease` on PostgreSQL without a \
                 pooler, etcd or ZooKeeper"
            }
            Self::Permit { of } => {
                Self::permit(of.get().into())?;
                "this strategy has no semaphores; use `Fair` or `Token` on Redis 6.2 or newer without \
                 `min_replicas` (`min-replicas` in a URL), `Lease` on PostgreSQL, etcd or ZooKeeper"
            }
        };
        if backend.supports(self) {
            return Ok(());
        }
        Err(Error::new(ErrorKind::Unsupported, Effect::None, backend.name(), operation, message))
    }
}

/// `exclusive`, `shared`, or a text such as `permit of 8`.
impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exclusive => f.write_str("exclusive"),
            Self::Shared => f.write_str("shared"),
            Self::Permit { of } => write!(f, "permit of {of}"),
        }
    }
}

/// The claims that are ahead of a given claim: they arrived earlier, and still hold the lock or wait for it. A store
/// may also count readers, and permits of a larger semaphore, that have overtaken the claim.
///
/// # Examples
///
/// ```
/// use lock_core::Mode;
/// use lock_core::backend::Predecessors;
///
/// let two_readers = Predecessors::from_iter([Mode::Shared, Mode::Shared]);
/// assert!(two_readers.admit(Mode::Shared) && two_readers.admit(Mode::permit(3)?));
/// assert!(!two_readers.admit(Mode::Exclusive) && !two_readers.admit(Mode::permit(2)?));
/// # Ok::<(), lock_core::Error>(())
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "the rule needs no more")]
pub struct Predecessors {
    /// The exclusive claims.
    pub writers: usize,
    /// The readers and the permits.
    pub others: usize,
}

impl Predecessors {
    /// Returns whether a claim with this mode may hold the lock. A store may let the claim wait longer, such as until
    /// the waiters before it are served, but never grants it earlier.
    #[must_use]
    pub fn admit(self, mode: Mode) -> bool {
        self.writers == 0
            && match mode {
                Mode::Exclusive => self.others == 0,
                Mode::Shared => true,
                Mode::Permit { of } => self.others < of.get().into(),
            }
    }

    /// Returns these claims and one more.
    #[must_use]
    pub const fn with(self, mode: Mode) -> Self {
        if mode.is_exclusive() {
            Self { writers: self.writers + 1, ..self }
        } else {
            Self { others: self.others + 1, ..self }
        }
    }
}

impl FromIterator<Mode> for Predecessors {
    fn from_iter<I: IntoIterator<Item = Mode>>(modes: I) -> Self {
        modes.into_iter().fold(Self::default(), Self::with)
    }
}
