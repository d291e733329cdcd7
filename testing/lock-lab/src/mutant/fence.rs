//! Flaws in the source of fencing tokens.

use futures_util::FutureExt;
use lock_core::backend::{Backend, Grant, async_trait};
use lock_core::{FencingToken, Result};
use lock_stores::flawed::{Flaw, SharedBackend, failed, flawed};

use crate::mutant::Mutant;
use crate::mutant::script::TOKEN;
use crate::strategy::kind::Kind;

pub(super) const ALL: &[Mutant] = &[INCR, SEQUENCE];

/// INCR of a counter beside the lock, as in Redisson's `RFencedLock`.
const INCR: Mutant = Mutant {
    name: "mutant-token-incr",
    summary: "like redis-token, but each fencing token is the last one plus one",
    kind: Kind::Token,
    connect: |endpoint| {
        let line = "math.max(last + 1, time)";
        TOKEN.with_acquire(line, "last + 1").backend(endpoint).boxed()
    },
    flaw: "a server that has lost its counter starts again at one",
    detected_by: &["S43"],
};

/// The ten digits that `ZooKeeper` appends are a signed counter of the parent node. A recreated parent starts again at
/// zero.
const SEQUENCE: Mutant = Mutant {
    name: "mutant-zookeeper-sequence",
    summary: "like zookeeper, but the fencing token is the number in the node's name",
    kind: Kind::ZooKeeper,
    connect: |endpoint| flawed(Kind::ZooKeeper, endpoint, Sequence),
    flaw: "the number starts again at zero when the lock's path has been recreated",
    detected_by: &["S61"],
};

struct Sequence;

#[async_trait]
impl Flaw for Sequence {
    /// The holder's node is the first in the queue, and `inspect` returns its name.
    async fn granted(&self, inner: &SharedBackend, mut grant: Grant) -> Result<Grant> {
        const DIGITS: usize = 10;

        let node = inner.inspect(&grant.claim.key).await?.holder.unwrap_or_default();
        let number = node.get(node.len().saturating_sub(DIGITS)..).and_then(|digits| digits.parse().ok());
        let number =
            number.ok_or_else(|| failed("acquire", format!("the node's name `{node}` does not end with a number")))?;
        grant.fencing_token = Some(FencingToken::new(number));
        Ok(grant)
    }
}
