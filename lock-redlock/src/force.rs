//! Selects the votes that a forced release deletes. No I/O. The requests name these votes, so a request that arrives
//! late cannot end a later grant.
//!
//! If the release misses a node, a delayed vote may give the holder a majority again. With fencing, that is impossible
//! once another client has held the lock, because a vote does not count on a node that has stored a greater token.

use std::collections::BTreeMap;

use crate::entry::parse;
use crate::reply::NodeView;
use crate::round::majority;

/// The votes of one holder.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Target {
    /// The votes of a claim up to this round. A later round may win another grant.
    Claim { claim: String, round: u64 },
    /// The votes of another library that have this value, escaped for `force_release.lua`.
    Foreign(String),
}

/// The holders that may have a majority of all `nodes`, from the views of those that answered. The votes of a minority
/// may belong to the next holder, so they are deleted only if they block a lock that nobody holds.
pub(crate) fn targets(seen: &[Option<NodeView>], nodes: usize) -> Vec<Target> {
    let mut holders: BTreeMap<&[u8], Vec<Target>> = BTreeMap::new();
    for view in seen.iter().flatten() {
        let vote = parse(&view.value).and_then(|parts| Some((parts.claim, parts.round.parse().ok()?)));
        let (holder, target) = match vote {
            Some((claim, round)) => (claim.as_bytes(), Target::Claim { claim: claim.to_owned(), round }),
            None => {
                let escaped: Vec<_> = view.bytes.iter().map(|byte| format!("%{byte:02x}")).collect();
                (&*view.bytes, Target::Foreign(escaped.concat()))
            }
        };
        holders.entry(holder).or_default().push(target);
    }
    let unanswered = nodes - seen.len();
    let may_hold = |votes: &Vec<Target>| votes.len() + unanswered >= majority(nodes);
    let free = seen.iter().filter(|view| view.is_none()).count();
    let is_blocked = free < majority(nodes) && !holders.values().any(may_hold);
    let ended = holders.into_values().filter(|votes| is_blocked || may_hold(votes));
    // The target with the latest round covers the other votes of its claim.
    ended.filter_map(|votes| votes.into_iter().max()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_votes_of_a_minority_end_only_if_they_may_hold_or_block_the_lock() {
        let vote = |id: &str, round| Some(NodeView::new(format!("{}:{round}", id.repeat(32)).as_bytes(), 1, None));
        let claim = |id: &str, round| Target::Claim { claim: id.repeat(32), round };
        assert_eq!(targets(&[vote("a", 10), vote("b", 1), vote("a", 9)], 3), [claim("a", 10)]);
        assert_eq!(targets(&[vote("a", 1), None, None], 3), []);
        assert_eq!(targets(&[vote("a", 1), None], 3), [claim("a", 1)]);
        assert_eq!(targets(&[vote("a", 1), vote("b", 2), None], 3), [claim("a", 1), claim("b", 2)]);
    }
}
