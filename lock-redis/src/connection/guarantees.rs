use lock_core::backend::{Exclusion, Expiry, Fencing, Guarantees, NodeFailure, OwnerCheck, WakeUp};

use crate::connection::{ConnectionOptions, Ttl};

/// The guarantees of a lock on one Redis. Each strategy states where it differs.
pub(crate) const ONE_SERVER: Guarantees = Guarantees {
    exclusion: Exclusion::WhileLeaseHolds,
    fencing: Fencing::ServerClock,
    fair: false,
    reentrant: false,
    idempotent_acquire: true,
    release_check: OwnerCheck::Atomic,
    renew_check: OwnerCheck::Atomic,
    frees_after_crash: true,
    trusts_client_clock: false,
    wake_up: WakeUp::Push,
    node_failure: NodeFailure::LosesLocks,
    expiry: Expiry::Entry,
    outlives_client: true,
    min_ttl: Ttl::MIN,
    ttl_step: Ttl::STEP,
    request_limit: ConnectionOptions::REQUEST_TIMEOUT,
};
