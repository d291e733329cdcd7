//! The fencing tokens that a repeated acquisition may keep. No I/O and no clock.
//!
//! The nodes cannot decide this. One of them may still have the vote and the token of a failed attempt, while another
//! claim has held the lock on the others. Only the client knows that a token was granted, and that its lease goes on.

use std::collections::hash_map::{Entry, HashMap};
use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};

use lock_core::backend::{Claim, ClaimId, Renew};
use lock_core::{FencingToken, LockKey, Moment};

use crate::round::Verdict;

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
    pub(crate) valid_until: Moment,
}

impl HeldTokens {
    pub(crate) fn add(&self, claim: &Claim, held: HeldToken, now: Moment) {
        let mut table = self.table();
        if table.held.len() >= table.prune_at {
            table.held.retain(|_, held| now < held.valid_until);
            table.prune_at = 2 * table.held.len() + 64;
        }
        table.held.insert(id_of(claim), held);
    }

    /// Records the verdict of a renewal, and the end of the lease that it has asked for.
    pub(crate) fn renewed(&self, renew: &Renew<'_>, verdict: Verdict, valid_until: Moment) {
        let Some(token) = renew.grant.fencing_token else { return };
        if let Entry::Occupied(mut held) = self.table().held.entry(id_of(&renew.grant.claim))
            && held.get().token == token
        {
            // A last renewal may have shortened the lease, even if it has failed.
            if renew.last || verdict == Verdict::Refused {
                held.remove();
            } else if verdict == Verdict::Won {
                held.get_mut().valid_until = valid_until.max(held.get().valid_until);
            }
        }
    }

    pub(crate) fn remove(&self, claim: &Claim) -> Option<HeldToken> {
        self.table().held.remove(&id_of(claim))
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
        let until = |valid_until| HeldToken { token: FencingToken::new(7), valid_until };
        let holder = fixed_claim("a", ttl);
        tokens.add(&holder, until(now.saturating_add(ttl)), now);
        (0..1_000).for_each(|_| tokens.add(&fixed_claim("b", ttl), until(now), now));
        assert!(tokens.table().held.len() < 100);
        assert!(tokens.remove(&holder).is_some());
    }
}
