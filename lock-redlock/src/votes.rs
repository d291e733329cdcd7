//! Which votes count for a grant. No I/O and no clock.
//!
//! A holder restores the votes that it lacks. The request may arrive after the lock has been lost, and the vote must
//! not revive it. So a restored vote has a round number of its own, and counts only after a check: a round that starts
//! when the vote is known to exist, and finds a majority of votes that count already.

use std::collections::BTreeMap;

use crate::round::Verdict;

/// What the holder of a grant knows about its votes.
#[derive(Debug, Default)]
pub(crate) struct Votes {
    /// The round that won the lock. A vote of a lost round never counts, because it may arrive at any time.
    won: u64,
    /// The round of the first restoration. Votes of earlier rounds are from the acquisition.
    first_restored: Option<u64>,
    /// For each node, the round of the restored vote that has passed its check.
    confirmed: BTreeMap<usize, u64>,
    end: Option<End>,
}

/// Why a grant gets no more votes. A later variant replaces an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum End {
    /// The holder has sent its last renewal. Only that renewal still restores votes.
    LastRenewal,
    Released,
    /// Too few votes count for the claim to have a majority.
    Lost,
}

impl Votes {
    pub(crate) fn new(won: u64) -> Self {
        Self { won, ..Self::default() }
    }

    /// Whether the claim's vote on `node`, which has the number `round`, counts towards a majority.
    pub(crate) fn counts(&self, node: usize, round: u64) -> bool {
        let is_acquired = self.first_restored.is_none_or(|first| round < first);
        let is_restored = self.confirmed.get(&node) == Some(&round);
        !self.is_lost() && round >= self.won && (is_acquired || is_restored)
    }

    /// Records that a vote with the number `round` is about to be restored. Returns false if the grant has ended. After
    /// the last renewal, only that renewal (`is_last`) may restore a vote, because an earlier lease may be longer.
    pub(crate) fn begin_restoration(&mut self, round: u64, is_last: bool) -> bool {
        let may_restore = self.end.is_none_or(|end| end == End::LastRenewal && is_last);
        if may_restore {
            self.first_restored = Some(self.first_restored.map_or(round, |first| first.min(round)));
        }
        may_restore
    }

    /// Records the verdict of the check of a restored vote. It must be reached within the lease that the vote is for,
    /// because votes that have expired since say nothing about a later lease.
    pub(crate) fn checked(&mut self, node: usize, round: u64, verdict: Verdict) {
        match verdict {
            Verdict::Won => {
                let confirmed = self.confirmed.entry(node).or_default();
                *confirmed = round.max(*confirmed);
            }
            Verdict::Refused => self.end(End::Lost),
            // The next renewal finds the vote, and it is checked again.
            Verdict::TooLate | Verdict::Failed => {}
        }
    }

    pub(crate) fn is_lost(&self) -> bool {
        self.end == Some(End::Lost)
    }

    pub(crate) fn end(&mut self, end: End) {
        self.end = self.end.max(Some(end));
    }

    /// Whether a vote that has just been restored must be undone, because no release will follow it.
    pub(crate) fn needs_undo(&self) -> bool {
        matches!(self.end, Some(End::Released | End::Lost))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_confirms_one_round_on_one_node() {
        let mut votes = Votes::new(6);
        assert!(!votes.counts(0, 5));
        assert!(votes.begin_restoration(8, false) && votes.begin_restoration(7, false));
        votes.checked(2, 8, Verdict::Failed);
        assert!(votes.counts(0, 6) && !votes.counts(2, 7) && !votes.counts(2, 8));
        votes.checked(2, 8, Verdict::Won);
        votes.checked(2, 7, Verdict::Won);
        assert!(votes.counts(2, 8) && !votes.counts(2, 7) && !votes.counts(1, 8));
    }

    #[test]
    fn a_loss_is_final() {
        let mut votes = Votes::default();
        assert!(votes.begin_restoration(7, false));
        votes.checked(2, 7, Verdict::Refused);
        votes.checked(2, 7, Verdict::Won);
        votes.end(End::LastRenewal);
        assert!(!votes.counts(0, 6) && !votes.counts(2, 7));
        assert!(votes.needs_undo() && !votes.begin_restoration(8, true));
    }

    #[test]
    fn the_last_renewal_ends_earlier_restorations_and_keeps_the_votes() {
        let mut votes = Votes::default();
        votes.end(End::LastRenewal);
        assert!(!votes.begin_restoration(7, false) && !votes.needs_undo() && votes.counts(0, 6));
    }
}
