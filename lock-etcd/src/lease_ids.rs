//! The ids of leases. The client chooses them, so that it finds a lease again after a lost reply.

use std::collections::VecDeque;

use lock_core::backend::ClaimId;

/// The id that the server shows for a key without a lease.
pub(crate) const NO_LEASE: i64 = 0;

/// Spreads neighbouring offsets over all ids. It is 2^64 divided by the golden ratio, as in Fibonacci hashing.
const SPREAD: u64 = 0x9E37_79B9_7F4A_7C15;

/// How many revokes without a certain end are remembered. Beyond that, the oldest is taken to have ended.
const MAX_AVOIDED: usize = 4_096;

/// Chooses the ids of fixed leases.
///
/// An id depends on the claim and the ttl, so that a repeated acquire and an abandon find the lease. But a revoke names
/// only the id, so a late one would end a later lease with that id, and its lock. Each claim and ttl therefore has a
/// series of ids, and uses the first one for which no revoke can still arrive.
#[derive(Debug, Default)]
pub(crate) struct FixedIds {
    /// One item for each revoke that was planned, and has not ended for certain.
    avoided: VecDeque<i64>,
}

impl FixedIds {
    pub(crate) fn usable(&self, claim: ClaimId, seconds: i64) -> i64 {
        series(claim, seconds).find(|id| !self.avoided.contains(id)).expect("the series has no end")
    }

    /// The ids that the claim may have used with this ttl.
    pub(crate) fn possible(&self, claim: ClaimId, seconds: i64) -> Vec<i64> {
        let avoided = series(claim, seconds).take_while(|id| self.avoided.contains(id));
        avoided.chain([self.usable(claim, seconds)]).collect()
    }

    /// Notes that a revoke is about to be sent.
    pub(crate) fn avoid(&mut self, id: i64) {
        if self.avoided.len() == MAX_AVOIDED {
            self.avoided.pop_front();
        }
        self.avoided.push_back(id);
    }

    /// Notes that a revoke has ended for certain.
    pub(crate) fn allow(&mut self, id: i64) {
        if let Some(index) = self.avoided.iter().rposition(|avoided| *avoided == id) {
            self.avoided.remove(index);
        }
    }
}

/// The id of a new session.
pub(crate) fn random_id() -> i64 {
    positive(ClaimId::random().bits() as u64)
}

fn series(claim: ClaimId, seconds: i64) -> impl Iterator<Item = i64> {
    // A ttl has fewer than 2^32 seconds, so each pair of an index and a ttl has its own offset from the claim.
    let offsets = (0_u64..).map(move |index| index << 32 | seconds as u64);
    offsets.map(move |offset| positive((claim.bits() as u64).wrapping_add(offset.wrapping_mul(SPREAD))))
}

/// Makes a lease id from any bits. It must be above [`NO_LEASE`].
fn positive(bits: u64) -> i64 {
    i64::try_from(bits >> 1).map_or(1, |id| id.max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_of_a_fixed_lease_depends_on_its_claim_and_ttl() {
        let (ids, claim) = (FixedIds::default(), ClaimId::random());
        assert_eq!(ids.usable(claim, 5), FixedIds::default().usable(claim, 5));
        assert_ne!(ids.usable(claim, 5), ids.usable(claim, 6));
        assert_ne!(ids.usable(claim, 5), ids.usable(ClaimId::random(), 5));
        assert!((0..1_000).all(|_| random_id() > 0) && positive(0) == 1 && positive(u64::MAX) > 0);
    }

    #[test]
    fn an_id_is_avoided_until_each_of_its_revokes_has_ended() {
        let (mut ids, claim) = (FixedIds::default(), ClaimId::random());
        let first = ids.usable(claim, 5);
        ids.avoid(first);
        ids.avoid(first);
        ids.allow(first);
        let second = ids.usable(claim, 5);
        assert_ne!(second, first);
        assert_eq!(ids.possible(claim, 5), [first, second]);
        ids.allow(first);
        assert_eq!(ids.possible(claim, 5), [first]);
    }
}
