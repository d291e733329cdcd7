use lock_core::backend::Predecessors;

use super::claims::{Claim, by_key, claims};
use super::event::{Event, Evidence, Phase};
use super::maxima::Maxima;

/// Attempts that were answered with "busy" without a reason: no other client can have had a queue entry during the
/// attempt, and the possible holders would have admitted it.
pub(super) fn unjustified<'a>(events: &[&'a Event]) -> Vec<Evidence<'a>> {
    let claims = claims(events);
    let mut found = Vec::new();
    for key in by_key(&claims, |claim| &claim.first.key) {
        let busy = |(at, claim): (usize, &&Claim<'a>)| {
            let answer = claim.answer.filter(|answer| answer.phase == Phase::Busy)?;
            Some((at, claim.mode(), claim.first, answer))
        };
        let mut refused: Vec<_> = key.iter().enumerate().filter_map(busy).collect();
        refused.sort_by_key(|(.., answer)| answer.t_ns);
        let in_a_group = key.iter().filter(|claim| joined_ns(claim).is_some());
        let mut ends: Vec<u64> = in_a_group.map(|claim| claim.may_last_until()).collect();
        ends.sort_unstable();

        // A writer keeps every claim out, and so may a waiter. Of those that had started before the answer, the one
        // that lasts longest decides.
        let mut obstacles = Maxima::new();
        let mut joined = 0_usize;
        let mut claims = key.iter().enumerate().peekable();
        for (at, mode, first, answer) in refused {
            while let Some((number, claim)) = claims.next_if(|(_, claim)| claim.first.t_ns <= answer.t_ns) {
                obstacles.add(joined_ns(claim).unwrap_or_else(|| claim.may_last_until()), Some(number), ());
                joined += usize::from(joined_ns(claim).is_some());
            }
            let has_obstacle = obstacles.excluding(Some(at)).is_some_and(|(until, ())| until >= first.t_ns);
            let others = joined.saturating_sub(ends.partition_point(|end| *end < first.t_ns));
            if (Predecessors { writers: usize::from(has_obstacle), others }).admit(mode) {
                found.push(vec![first, answer]);
            }
        }
    }
    found
}

/// When a reader or a permit was granted.
fn joined_ns(claim: &Claim<'_>) -> Option<u64> {
    claim.answer.filter(|answer| answer.phase == Phase::Ok && !claim.mode().is_exclusive()).map(|answer| answer.t_ns)
}
