//! What the lock guarantees, and the ttls that it accepts.

use std::time::Duration;

use lock_core::Result;
use lock_core::backend::{Exclusion, Expiry, Fencing, Guarantees, NodeFailure, OwnerCheck, WakeUp};

use crate::EtcdOptions;
use crate::error::NAME;

pub(crate) const DEFAULT: Guarantees = Guarantees {
    exclusion: Exclusion::WhileLeaseHolds,
    fencing: Fencing::Consensus,
    fair: true,
    reentrant: false,
    idempotent_acquire: true,
    release_check: OwnerCheck::Atomic,
    renew_check: OwnerCheck::Atomic,
    frees_after_crash: true,
    trusts_client_clock: false,
    wake_up: WakeUp::Queue,
    node_failure: NodeFailure::SurvivesMinority,
    expiry: Expiry::Session,
    outlives_client: true,
    // The server counts in seconds. It grants more if its election timeout is above two thirds of a second.
    min_ttl: Duration::from_secs(1),
    ttl_step: Duration::from_secs(1),
    request_limit: EtcdOptions::REQUEST_TIMEOUT,
};

/// Converts a ttl to the server's unit, rounded up.
pub(crate) fn whole_seconds(ttl: Duration, operation: &'static str) -> Result<i64> {
    let seconds = DEFAULT.round_ttl(ttl, NAME, operation)?.as_secs();
    Ok(i64::try_from(seconds).expect("365 days in seconds fit into an i64"))
}
