//! Tests the rule for restored votes against a model of the nodes.

use proptest::prelude::*;
use proptest::sample::Index;

use super::seeded;
use crate::round::{Verdict, majority};
use crate::votes::Votes;

#[derive(Clone, Debug)]
enum Step {
    /// A node loses its vote.
    Lose(Index),
    /// The holder sends a restoration to a node.
    Send(Index),
    /// One of the restorations arrives.
    Arrive(Index),
    /// One of the restored votes is checked. The nodes whose bits are set do not answer.
    Check(Index, u8),
}

fn step() -> impl Strategy<Value = Step> {
    let index = any::<Index>;
    prop_oneof![
        index().prop_map(Step::Lose),
        index().prop_map(Step::Send),
        index().prop_map(Step::Arrive),
        (index(), prop_oneof![Just(0), any::<u8>()]).prop_map(|(vote, silent)| Step::Check(vote, silent)),
    ]
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn a_restored_vote_never_revives_a_lost_lock(count in 1..=5_usize, steps in prop::collection::vec(step(), 0..30)) {
        let mut votes = Votes::default();
        // For each node, the round of its vote. Round 1 has won the lock.
        let mut nodes = vec![Some(1); count];
        let (mut sent, mut restored, mut is_lost) = (Vec::new(), Vec::new(), false);
        let counts = |votes: &Votes, node, vote: Option<u64>| vote.is_some_and(|round| votes.counts(node, round));
        for (round, step) in (2..).zip(steps) {
            match step {
                Step::Lose(node) => nodes[node.index(count)] = None,
                Step::Send(node) => {
                    sent.extend(votes.begin_restoration(round, false).then(|| (node.index(count), round)));
                }
                Step::Arrive(request) if !sent.is_empty() => {
                    let (node, round) = sent.remove(request.index(sent.len()));
                    restored.push((node, *nodes[node].get_or_insert(round)));
                }
                Step::Check(vote, silent) if !restored.is_empty() => {
                    let answering = (0..count).filter(|node| silent >> node & 1 == 0);
                    let (yes, no): (Vec<_>, Vec<_>) = answering.partition(|&node| counts(&votes, node, nodes[node]));
                    let verdict = match (yes.len() >= majority(count), count - no.len() < majority(count)) {
                        (true, _) => Verdict::Won,
                        (_, true) => Verdict::Refused,
                        _ => Verdict::Failed,
                    };
                    let &(node, round) = vote.get(&restored);
                    votes.checked(node, round, verdict);
                }
                Step::Arrive(_) | Step::Check(..) => {}
            }
            let is_held = (0..count).filter(|&node| counts(&votes, node, nodes[node])).count() >= majority(count);
            prop_assert!(!(is_lost && is_held), "the lock has revived");
            is_lost = !is_held;
        }
    }
}
