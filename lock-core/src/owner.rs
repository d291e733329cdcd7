use std::fmt;

/// Identifies the holder of a lock: 128 random bits.
///
/// Each acquisition has a new owner, so that an old guard can never release a newer grant of the same lock. Create an
/// owner yourself only to re-enter a lock, with [`Lock::with_owner`](crate::Lock::with_owner).
///
/// Keep it secret: whoever knows an owner can enter its locks. So `Debug` prints only the first four hex digits.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Owner(u128);

impl Owner {
    /// Draws an owner from the operating system's random numbers. Processes never share a random state, not even after
    /// a fork.
    ///
    /// # Panics
    ///
    /// If the operating system cannot provide random numbers.
    #[must_use]
    pub fn random() -> Self {
        let [bits] = random_bits();
        Self(bits)
    }

    /// Creates an owner from these bits, for an owner that was stored or sent.
    #[must_use]
    pub const fn from_bits(bits: u128) -> Self {
        Self(bits)
    }

    /// Returns the bits, to store or send them.
    #[must_use]
    pub const fn bits(self) -> u128 {
        self.0
    }
}

impl fmt::Debug for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Owner({:04x}…)", self.bits() >> 112)
    }
}

/// Draws `N` random numbers of 128 bits with one system call. A generator in this process would be faster. But two
/// virtual machines that start from one snapshot would then draw the same owners, and could both hold a lock.
pub(crate) fn random_bits<const N: usize>() -> [u128; N] {
    let mut bits = [[0; 16]; N];
    getrandom::fill(bits.as_flattened_mut()).expect("the operating system provides random numbers");
    bits.map(u128::from_le_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_does_not_reveal_the_owner() {
        let owner = Owner::from_bits(0x0123_4567_89ab_cdef_0123_4567_89ab_cdef);
        assert_eq!(format!("{owner:?}"), "Owner(0123…)");
    }

    #[test]
    fn owners_differ() {
        assert_ne!(Owner::random(), Owner::random());
    }
}
