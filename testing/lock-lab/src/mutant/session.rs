//! Flaws in the use of a lease or a session.

use lock_core::backend::{Grant, async_trait};
use lock_core::{Release, Result};
use lock_stores::flawed::{Flaw, SharedBackend, flawed};

use crate::mutant::Mutant;
use crate::strategy::kind::Kind;

pub(super) const ALL: &[Mutant] = &[GIVES_UP_AFTER_TTL, UNWATCHED];

/// In a store with a ttl for each entry, the entry is gone by then. In a session, it is not.
const GIVES_UP_AFTER_TTL: Mutant = Mutant {
    name: "mutant-zookeeper-forgets-after-the-ttl",
    summary: "like zookeeper, but a release that fails after the ttl is not repeated",
    kind: Kind::ZooKeeper,
    connect: |endpoint| flawed(Kind::ZooKeeper, endpoint, GivesUpAfterTtl),
    flaw: "after an outage, the lost lock stays locked for as long as its client has other locks",
    detected_by: &["S62"],
};

struct GivesUpAfterTtl;

#[async_trait]
impl Flaw for GivesUpAfterTtl {
    async fn release(&self, inner: &SharedBackend, grant: &Grant) -> Result<Release> {
        let released = inner.release(grant).await;
        let is_over = grant.sent_at.saturating_add(grant.claim.lease.ttl()).remaining().is_zero();
        if released.is_err() && is_over { Ok(Release::NotHeld) } else { released }
    }
}

/// A client without a watch and without a stream of keep-alives relies on its ttl between two renewals.
const UNWATCHED: Mutant = Mutant {
    name: "mutant-etcd-unwatched",
    summary: "like etcd, but the holder is not notified when its lease is revoked",
    kind: Kind::Etcd,
    connect: |endpoint| flawed(Kind::Etcd, endpoint, Unwatched),
    flaw: "if the server ends the lease early, the holder goes on until its next renewal",
    detected_by: &["S17revoke"],
};

struct Unwatched;

#[async_trait]
impl Flaw for Unwatched {
    async fn granted(&self, _: &SharedBackend, mut grant: Grant) -> Result<Grant> {
        grant.loss = None;
        Ok(grant)
    }
}
