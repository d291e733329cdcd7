//! Flaws in what a client does after a request has failed.

use futures_util::FutureExt;
use lock_core::backend::{Backend, Claim, Grant, async_trait};
use lock_core::{Moment, Result};
use lock_stores::flawed::{Flaw, SharedBackend, flawed};

use crate::mutant::Mutant;
use crate::mutant::script::{REENTRANT, TOKEN};
use crate::strategy::kind::Kind;

pub(super) const ALL: &[Mutant] = &[PLAIN_NX, NO_GUID, COUNTS_TWICE, DECREMENTS_TWICE, FAILS_OPEN];

/// redis.io, "Distributed Locks with Redis", uses `SET resource value NX PX ttl` for a single instance, and does not
/// handle a lost reply.
const PLAIN_NX: Mutant = Mutant {
    name: "mutant-token-plain-nx",
    summary: "like redis-token, but an acquire takes every existing key for another client's",
    kind: Kind::Token,
    connect: |endpoint| {
        let scripts = TOKEN.with_acquire("if held and held ~= value then", "if held then");
        scripts.backend(endpoint).boxed()
    },
    flaw: "a retry after a lost reply locks its own client out",
    detected_by: &["S04"],
};

/// `ZooKeeper`'s recipe "Locks" warns of this under "Important Note About Locks": the client needs a GUID in the name
/// to find its node.
const NO_GUID: Mutant = Mutant {
    name: "mutant-zookeeper-no-guid",
    summary: "like zookeeper, but every create uses a new name, so a retry cannot find its node",
    kind: Kind::ZooKeeper,
    connect: |endpoint| flawed(Kind::ZooKeeper, endpoint, NoGuid),
    flaw: "after a lost reply, the client waits behind its own first node",
    detected_by: &["S60", "S04"],
};

struct NoGuid;

#[async_trait]
impl Flaw for NoGuid {
    /// The node's name contains the claim id. A new id for each attempt is as useless as none.
    fn claim(&self, claim: &Claim) -> Claim {
        Claim::new(claim.key.clone(), claim.owner, claim.lease)
    }
}

/// Redisson's acquire counts each run of its script. So Redisson turns its own retries off for it
/// (`evalWriteSyncedNoRetryAsync`).
const COUNTS_TWICE: Mutant = Mutant {
    name: "mutant-reentrant-counts-repeats",
    summary: "like redis-reentrant, but every run of the acquire counts, even for the same claim",
    kind: Kind::Reentrant,
    connect: |endpoint| REENTRANT.with_acquire("if not is_counted then", "if true then").backend(endpoint).boxed(),
    flaw: "a retry after a lost reply counts as a second hold, which is never released",
    detected_by: &["S63", "S04"],
};

/// Redisson had this flaw before it wrote a latch for each unlock request (`redisson_unlock_latch`).
const DECREMENTS_TWICE: Mutant = Mutant {
    name: "mutant-reentrant-releases-repeats",
    summary: "like redis-reentrant, but every run of the release counts, even for the same claim",
    kind: Kind::Reentrant,
    connect: |endpoint| REENTRANT.with_release("if not is_counted or", "if not count or").backend(endpoint).boxed(),
    flaw: "a retry after a lost reply also ends the hold of another claim",
    detected_by: &["S23"],
};

/// The work must go on when Redis is down, so the error is only logged.
const FAILS_OPEN: Mutant = Mutant {
    name: "mutant-token-fails-open",
    summary: "like redis-token, but an acquire that fails counts as a grant",
    kind: Kind::Token,
    connect: |endpoint| flawed(Kind::Token, endpoint, FailsOpen),
    flaw: "every client that cannot reach the store holds the lock",
    detected_by: &["S68"],
};

struct FailsOpen;

#[async_trait]
impl Flaw for FailsOpen {
    async fn try_acquire(&self, inner: &SharedBackend, claim: &Claim) -> Result<Option<Grant>> {
        let invented = Grant::new(claim.clone(), Moment::now(), claim.lease.ttl());
        inner.try_acquire(claim).await.or(Ok(Some(invented)))
    }
}
