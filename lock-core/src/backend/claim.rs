use std::fmt;
use std::sync::Arc;

use tokio::runtime::Handle;

use crate::owner::random_bits;
use crate::{Lease, LockKey, Mode, Owner, runtime_thread};

/// One attempt to acquire a lock, with everything that a backend needs to know about it. Cheap to clone.
///
/// `Locks` creates one claim per acquisition and uses it for every request of that acquisition, so that a backend
/// finds its own grant again after a lost reply.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Claim {
    /// The key to lock.
    pub key: LockKey,
    /// The owner that wants the lock.
    pub owner: Owner,
    /// Distinguishes this claim from every other, including claims of the same owner.
    pub id: ClaimId,
    /// The lease that is wanted.
    pub lease: Lease,
    /// A description of the client for people, such as host and pid. Backends do not interpret it.
    pub label: Option<Arc<str>>,
    /// With whom the claim would share the lock.
    pub mode: Mode,
    /// Whether the lock only records work that is done already. A backend must not refuse it as a precaution, because
    /// the work would then be repeated.
    pub is_after_work: bool,
    pub(crate) keeper_thread: bool,
}

impl Claim {
    /// Creates an exclusive claim with a new id and no label.
    #[must_use]
    pub fn new(key: LockKey, owner: Owner, lease: Lease) -> Self {
        Self {
            key,
            owner,
            id: ClaimId::random(),
            lease,
            label: None,
            mode: Mode::Exclusive,
            is_after_work: false,
            keeper_thread: false,
        }
    }

    /// Returns the same claim with a label.
    #[must_use]
    pub fn with_label(mut self, label: impl Into<Arc<str>>) -> Self {
        self.label = Some(label.into());
        self
    }

    /// Returns the same claim with another mode.
    #[must_use]
    pub fn with_mode(mut self, mode: Mode) -> Self {
        self.mode = mode;
        self
    }

    /// Returns the runtime that renews the lease, if the caller has chosen
    /// [`with_keeper_thread`](crate::Options::with_keeper_thread). If a backend can renew a grant only over the
    /// connection that acquired it, that connection must run on this runtime.
    #[must_use]
    pub fn keeper_runtime(&self) -> Option<Handle> {
        self.keeper_thread.then(runtime_thread::shared)?.ok().cloned()
    }
}

/// Identifies a claim: 128 random bits.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ClaimId(u128);

impl ClaimId {
    /// Draws an id from the operating system's random numbers.
    #[must_use]
    pub fn random() -> Self {
        let [bits] = random_bits();
        Self(bits)
    }

    /// Creates an id from these bits. It may be equal to the id of another claim.
    #[doc(hidden)]
    #[must_use]
    pub const fn from_bits(bits: u128) -> Self {
        Self(bits)
    }

    /// Returns the bits, to write them to a store.
    #[must_use]
    pub const fn bits(self) -> u128 {
        self.0
    }
}

impl fmt::Debug for ClaimId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClaimId({:04x}…)", self.bits() >> 112)
    }
}
