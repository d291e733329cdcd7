use std::collections::HashMap;

use super::claims::{Hold, by_key, holds};
use super::event::{Event, Evidence, Phase};
use super::maxima::Rivals;

/// Grants whose token is not greater than that of an earlier grant. A grant is earlier if it was answered before the
/// other one was requested. Also grants with the same token as another grant.
///
/// Two grants that were pending at the same time may be answered in either order, so for them only equal tokens are
/// wrong. A re-entry keeps the token, if its owner requests it while it may still hold the lock with that token.
/// Readers and permits are compared only with writers.
pub(super) fn regressions<'a>(events: &[&'a Event]) -> Vec<Evidence<'a>> {
    let holds = holds(events);
    let mut found = Vec::new();
    for answered in by_key(&holds, |hold| &hold.granted.key) {
        let answered: Vec<_> = answered.into_iter().filter(|hold| hold.granted.token.is_some()).collect();
        let mut requested = answered.clone();
        requested.sort_by_key(|hold| hold.claim.first.t_ns);

        let mut earlier = answered.iter().peekable();
        let mut greatest: Rivals<(), &Hold<'a>> = Rivals::new();
        // The first grant with each token, and until when its owner may have held the lock with it.
        let mut first_with: HashMap<Option<u64>, (&Hold<'a>, u64)> = HashMap::new();
        for hold in requested {
            let requested_at = hold.claim.first.t_ns;
            let mode = hold.claim.mode();
            while let Some(before) = earlier.next_if(|before| before.granted.t_ns < requested_at) {
                greatest.add(before.granted.token.unwrap_or(0), before.claim.mode(), None, before);
            }
            let greater = greatest.of(mode, None).filter(|(token, _)| Some(*token) > hold.granted.token);
            let until = hold.claim.may_last_until();
            let same = match first_with.get_mut(&hold.granted.token) {
                None => {
                    first_with.insert(hold.granted.token, (hold, until));
                    None
                }
                Some((first, _)) if !first.claim.mode().is_exclusive() && !mode.is_exclusive() => None,
                Some((first, last)) if first.claim.is_of_same_owner_as(&hold.claim) && *last >= requested_at => {
                    *last = until.max(*last);
                    None
                }
                Some((first, _)) => Some(*first),
            };
            if let Some(before) = greater.map(|(_, before)| before).or(same) {
                let mut evidence = vec![before.granted, hold.granted];
                evidence.extend(Some(hold.claim.first).filter(|first| first.phase == Phase::Invoke));
                evidence.sort_by_key(|event| event.t_ns);
                found.push(evidence);
            }
        }
    }
    found
}
