//! The fencing tokens that a repeated acquisition may keep. No I/O and no clock.
//!
//! The nodes alone cannot decide this. They may still have the votes and the token of a failed attempt, although
//! another claim has held the lock since. Only the client knows which round has led to a grant.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};

use lock_core::backend::{Claim, ClaimId, Renew};
use lock_core::{FencingToken, LockKey, Moment};

/// The tokens of the grants that this client holds.
#[derive(Default)]
pub(crate) struct HeldTokens(Mutex<Table>);

#[derive(Default)]
struct Table {
    held: HashMap<(ClaimId, LockKey), HeldToken>,
    /// At this number of tokens, those whose leases have ended without a release are removed.
    prune_at: usize,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct HeldToken {
    pub(crate) token: FencingToken,
    /// The round that has won the grant.
    pub(crate) round: u64,
    pub(crate) valid_until: Moment,
}

impl HeldTokens {
    pub(crate) fn add(&self, claim: &Claim, held: HeldToken, now: Moment) {
        let mut table = self.table();
        if table.held.len() >= table.prune_at {
            table.held.retain(|_, held| now < held.valid_until);
            table.prune_at = 2 * table.held.len() + 64;
        }
        // A repeat does not shorten the votes.
        let entry = table.held.entry(id_of(claim)).or_insert(held);
        *entry = HeldToken { valid_until: held.valid_until.max(entry.valid_until), ..held };
    }

    pub(crate) fn get(&self, claim: &Claim, now: Moment) -> Option<HeldToken> {
        self.table().held.get(&id_of(claim)).copied().filter(|held| now < held.valid_until)
    }

    /// Records a successful renewal. After the last one no release follows, so the token is removed.
    pub(crate) fn renewed(&self, renew: &Renew<'_>, valid_until: Moment) {
        if renew.last {
            self.remove(&renew.grant.claim);
        } else if let Some(held) = self.table().held.get_mut(&id_of(&renew.grant.claim)) {
            held.valid_until = held.valid_until.max(valid_until);
        }
    }

    pub(crate) fn remove(&self, claim: &Claim) {
        self.table().held.remove(&id_of(claim));
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for HeldTokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The keys may hold personal data.
        f.debug_struct("HeldTokens").finish_non_exhaustive()
    }
}

fn id_of(claim: &Claim) -> (ClaimId, LockKey) {
    (claim.id, claim.key.clone())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use lock_testkit::support::fixed_claim;

    use super::*;

    #[test]
    fn tokens_of_ended_leases_do_not_pile_up() {
        let (tokens, now, ttl) = (HeldTokens::default(), Moment::now(), Duration::from_secs(60));
        let until = |valid_until| HeldToken { token: FencingToken::new(7), round: 1, valid_until };
        let holder = fixed_claim("a", ttl);
        tokens.add(&holder, until(now.saturating_add(ttl)), now);
        (0..1_000).for_each(|_| tokens.add(&fixed_claim("b", ttl), until(now), now));
        assert!(tokens.table().held.len() < 100);
        assert!(tokens.get(&holder, now).is_some());
    }
}
