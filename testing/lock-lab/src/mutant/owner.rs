//! Flaws in how an entry names its holder.

use lock_core::backend::{Claim, ClaimId, async_trait};
use lock_stores::flawed::{Flaw, flawed};

use crate::mutant::Mutant;
use crate::strategy::kind::Kind;

pub(super) const ALL: &[Mutant] = &[OWNER_AS_VALUE];

/// Many libraries write host name and pid. Two containers of one image can have the same ones.
const OWNER_AS_VALUE: Mutant = Mutant {
    name: "mutant-token-owner-as-value",
    summary: "like redis-token, but the entry contains the owner id, not a random number for each claim",
    kind: Kind::Token,
    connect: |endpoint| flawed(Kind::Token, endpoint, OwnerAsValue),
    flaw: "two clients with the same owner id take each other's lock for their own",
    detected_by: &["S09"],
};

struct OwnerAsValue;

#[async_trait]
impl Flaw for OwnerAsValue {
    /// Derives the claim id from the owner, so it is the same for every claim of that owner.
    fn claim(&self, claim: &Claim) -> Claim {
        let mut claim = claim.clone();
        claim.id = ClaimId::from_bits(claim.owner.bits());
        claim
    }
}
