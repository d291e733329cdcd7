//! Flaws when a waiter is cancelled.

use lock_core::Result;
use lock_core::backend::{Backend, Claim, Grant, Stop, async_trait};
use lock_stores::flawed::{Flaw, SharedBackend, flawed};

use crate::mutant::Mutant;
use crate::strategy::kind::Kind;

pub(super) const ALL: &[Mutant] = &[VOTES_LEFT, QUEUE_ENTRY_LEFT];

/// This happens to every async lock that only drops its future while requests are in flight.
const VOTES_LEFT: Mutant = Mutant {
    name: "mutant-redlock-votes-left",
    summary: "like redlock, but a cancelled acquire drops its requests in flight",
    kind: Kind::Redlock,
    connect: |endpoint| flawed(Kind::Redlock, endpoint, DropsAcquire),
    flaw: "nodes that had already granted the lock refuse every client until their entries end",
    detected_by: &["S49"],
};

const QUEUE_ENTRY_LEFT: Mutant = Mutant {
    name: "mutant-etcd-place-left",
    summary: "like etcd, but a cancelled waiter leaves its key in the queue",
    kind: Kind::Etcd,
    connect: |endpoint| flawed(Kind::Etcd, endpoint, DropsAcquire),
    flaw: "all later waiters wait for a client that no longer wants the lock",
    detected_by: &["S54"],
};

struct DropsAcquire;

#[async_trait]
impl Flaw for DropsAcquire {
    async fn acquire(&self, inner: &SharedBackend, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        tokio::select! {
            // The acquire below is dropped before it could react to `stop`.
            biased;
            () = stop.fired() => Ok(None),
            granted = inner.acquire(claim, stop) => granted,
        }
    }
}
