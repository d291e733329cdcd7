//! The names of the preview (before 0.1.0), which forward to the current ones.

// Re-exports cannot warn. Aliases could, but they are ambiguous after `use lock_core::{*, backend::*}`.
#[doc(hidden)]
pub use crate::backend::{
    Backend, Claim, ClaimId, Exclusion, Expiry, Fencing, Grant, Guarantees, Inspection, LossSignal, NodeFailure,
    OwnerCheck, Renew, Renewal, Stop, Undone, WakeUp, wait,
};
use crate::{Lease, Lock, Owner};

#[doc(hidden)]
impl Lock {
    #[deprecated(since = "0.1.0", note = "use `with_lease`")]
    #[doc(hidden)]
    pub fn lease(self, lease: Lease) -> Self {
        self.with_lease(lease)
    }

    #[deprecated(since = "0.1.0", note = "use `with_owner`")]
    #[doc(hidden)]
    pub fn owner(self, owner: &Owner) -> Self {
        self.with_owner(owner)
    }
}
