//! Merges the reports of several nodes about locks. No I/O.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use lock_core::FencingToken;
use lock_core::backend::Inspection;

use crate::entry::parse;
use crate::reply::{NodeView, Refusal};
use crate::round::majority;

/// The refusals of a round that was lost.
#[derive(Debug, Default)]
pub(crate) struct Refusals {
    /// The nodes that refused.
    pub(crate) nodes: Vec<usize>,
    /// How many clients wait for the lock, as far as the nodes know.
    pub(crate) waiters: u64,
    /// The lock, if a majority of the nodes is known to hold it for one claim.
    pub(crate) held: Option<Inspection>,
}

/// Collects the refusals of a round as they arrive, each with its node.
#[derive(Default)]
pub(crate) struct RefusalLog(Mutex<Vec<(usize, Refusal)>>);

impl RefusalLog {
    pub(crate) fn add(&self, node: usize, refusal: Refusal) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push((node, refusal));
    }

    pub(crate) fn merge(&self, nodes: usize) -> Refusals {
        let refusals = std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner));
        let waiters = refusals.iter().map(|(_, refusal)| refusal.waiters).max().unwrap_or_default();
        let (refusing, holders): (_, Vec<_>) =
            refusals.into_iter().map(|(node, refusal)| (node, Some(refusal.holder))).unzip();
        let held = inspection(&holders, nodes).filter(|seen| seen.held);
        Refusals { nodes: refusing, waiters, held }
    }
}

/// Merges the views of the nodes that answered. The lock is held if a majority of all `nodes` holds it for the same
/// claim. Returns `None` if the nodes that did not answer could change the result.
pub(crate) fn inspection(seen: &[Option<NodeView>], nodes: usize) -> Option<Inspection> {
    let mut holders: BTreeMap<&str, Vec<&NodeView>> = BTreeMap::new();
    for seen in seen.iter().flatten() {
        // The values of one claim may differ in their round. They still name the same holder.
        let holder = parse(&seen.value).map_or(&*seen.value, |parts| parts.claim);
        holders.entry(holder).or_default().push(seen);
    }
    let most = holders.into_iter().max_by_key(|(_, votes)| votes.len());
    let most_votes = most.as_ref().map_or(0, |(_, votes)| votes.len());
    let unknown = nodes - seen.len();
    let Some((holder, mut votes)) = most.filter(|_| most_votes >= majority(nodes)) else {
        return (most_votes + unknown < majority(nodes)).then(Inspection::default);
    };
    // The lock is held for as long as a majority of the nodes holds it. A key without a ttl sorts as the longest.
    votes.sort_by_key(|vote| std::cmp::Reverse((vote.remaining.is_none(), vote.remaining)));
    // A minority may have a greater token from a failed attempt of the holder, so the most frequent one counts.
    let fences = votes.iter().filter_map(|vote| vote.fence.as_ref());
    let tokens: Vec<u64> = fences.filter(|fence| fence.claim == holder).map(|fence| fence.token).collect();
    let frequency = |token: u64| tokens.iter().filter(|&&other| other == token).count();
    let mut inspection = Inspection::default();
    inspection.held = true;
    inspection.holder = Some(holder.to_owned());
    inspection.label = parse(&votes[0].value).and_then(|parts| parts.label).map(ToOwned::to_owned);
    inspection.fencing_token =
        tokens.iter().copied().max_by_key(|&token| (frequency(token), token)).map(FencingToken::new);
    let last_of_majority = votes[majority(nodes) - 1];
    inspection.remaining = last_of_majority.remaining;
    Some(inspection)
}

/// Whether two nodes show the same. Their remaining times differ a little, and more if one has missed a renewal.
#[allow(clippy::ref_option, reason = "it compares two replies, and a reply is an `Option`")]
pub(crate) fn agree(one: &Option<NodeView>, other: &Option<NodeView>) -> bool {
    let (Some(one), Some(other)) = (one, other) else { return one.is_none() && other.is_none() };
    let [left, other_left] = [one, other].map(|view| view.remaining.unwrap_or(Duration::MAX));
    let is_within_one_percent = left.abs_diff(other_left) <= left / 100;
    one.value == other.value && one.fence == other.fence && is_within_one_percent
}

/// The keys that a majority of `nodes` may hold. A node that did not answer counts as holding every key, so that no
/// held lock is missing.
pub(crate) fn held_keys(found: &[Vec<String>], nodes: usize) -> Vec<&str> {
    let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
    for key in found.iter().flatten() {
        *votes.entry(key).or_default() += 1;
    }
    let unknown = nodes - found.len();
    votes.into_iter().filter(|(_, votes)| votes + unknown >= majority(nodes)).map(|(key, _)| key).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reply::Fence;

    const A: &str = "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa";
    const B: &str = "bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb";

    fn vote(claim: &str, round: u64, millis: u64, fence: Option<(u64, &str)>) -> Option<NodeView> {
        let fence = fence.map(|(token, claim)| Fence { token, claim: claim.to_owned() });
        Some(NodeView::new(format!("{claim}:{round}:host").as_bytes(), millis, fence))
    }

    #[test]
    fn the_majority_decides_the_holder_and_the_remaining_time() {
        let seen = [vote(A, 1, 90, Some((7, A))), vote(B, 5, 500, Some((9, B))), vote(A, 2, 70, Some((6, B)))];
        let found = inspection(&seen, 3).unwrap();
        assert_eq!((found.holder.as_deref(), found.label.as_deref()), (Some(A), Some("host")));
        assert_eq!(found.remaining, Some(Duration::from_millis(70)));
        assert_eq!(found.fencing_token, Some(FencingToken::new(7)));
    }

    #[test]
    fn the_token_of_a_failed_attempt_is_outvoted() {
        let seen = [7, 9, 7].map(|token| vote(A, 2, 90, Some((token, A))));
        assert_eq!(inspection(&seen, 3).unwrap().fencing_token, Some(FencingToken::new(7)));
    }

    #[test]
    fn a_lock_without_a_majority_is_free_unless_silent_nodes_could_hold_it() {
        let free = Some(Inspection::default());
        assert_eq!(inspection(&[vote(A, 1, 9, None), vote(B, 1, 9, None), None], 3), free);
        assert_eq!(inspection(&[vote(A, 1, 9, None), vote(A, 1, 9, None), None, None], 4), free);
        assert_eq!(inspection(&[None, None], 3), free);
        assert_eq!(inspection(&[vote(A, 1, 9, None), None], 3), None);
        assert!(inspection(&[vote(A, 1, 9, None), vote(A, 1, 9, None)], 3).unwrap().held);
    }

    #[test]
    fn a_key_is_listed_if_a_majority_may_have_it() {
        let keys = |keys: &[&str]| keys.iter().map(|&key| key.to_owned()).collect::<Vec<_>>();
        let all = [keys(&["a", "b"]), keys(&["a", "c"]), keys(&["a", "b"])];
        assert_eq!(held_keys(&all, 3), ["a", "b"]);
        assert_eq!(held_keys(&all[..2], 3), ["a", "b", "c"]);
    }
}
