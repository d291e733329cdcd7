//! Checks the documented guarantee of [`Redlock::fenced`](crate::Redlock::fenced) by simulation. A seed makes each run
//! repeatable.

use std::collections::BTreeSet;

use fastrand::Rng;

use crate::mint::{Reading, proposal};
use crate::round::majority;

const NODES: usize = 5;

/// A node with its fence, which follows the rules of `acquire.lua` and `mint.lua`.
#[derive(Clone, Copy, Debug, Default)]
struct Node {
    holder: Option<u32>,
    last: u64,
    minter: Option<u32>,
    /// How far its clock is ahead, in microseconds.
    ahead: u64,
}

impl Node {
    fn acquire(&mut self, claim: u32, now: u64) -> Option<Reading> {
        if self.holder.is_some_and(|holder| holder != claim) {
            return None;
        }
        self.holder = Some(claim);
        Some(Reading { last: self.last, time: now + self.ahead, delay_end: None })
    }

    fn mint(&mut self, claim: u32, token: u64) -> bool {
        if self.holder != Some(claim) {
            return false;
        }
        if self.last >= token {
            return self.minter == Some(claim) && self.last == token;
        }
        (self.last, self.minter) = (token, Some(claim));
        true
    }

    fn restart_empty(&mut self) {
        *self = Self { ahead: self.ahead, ..Self::default() };
    }
}

fn some(rng: &mut Rng, count: usize) -> BTreeSet<usize> {
    rng.choose_multiple(0..NODES, count).into_iter().collect()
}

/// The result of a series of grants.
#[derive(Debug, Default)]
struct Run {
    /// How many grants had a token that was not greater than the previous one. This happens only if neither condition
    /// holds.
    regressions: u32,
    /// For how many grants neither condition held.
    unprotected: u32,
}

/// Grants the lock many times. Between two grants `lost` nodes restart empty. Each majority consists of random nodes.
/// The clocks differ by up to `skew` microseconds, and the grants are `gap` microseconds apart.
///
/// Panics if a token does not grow although one of the two conditions holds.
fn run(seed: u64, lost: usize, skew: u64, gap: u64) -> Run {
    let mut rng = Rng::with_seed(seed);
    let mut nodes = [Node::default(); NODES];
    for node in &mut nodes {
        node.ahead = rng.u64(0..=skew);
    }
    let clocks = nodes.map(|node| node.ahead);
    let skew = clocks.iter().max().unwrap() - clocks.iter().min().unwrap();
    let mut now = 1_000_000_000;
    let mut before: Option<(u64, BTreeSet<usize>)> = None;
    let mut run = Run::default();
    for claim in 0..400 {
        now += gap;
        let forgot = some(&mut rng, lost);
        for (at, node) in nodes.iter_mut().enumerate() {
            if forgot.contains(&at) {
                node.restart_empty();
            }
            node.holder = None;
        }
        // The worst case: no request reaches more than a majority.
        let voters = some(&mut rng, majority(NODES));
        let readings: Vec<_> = voters.iter().map(|&at| nodes[at].acquire(claim, now).unwrap()).collect();
        let token = proposal(&readings, None);
        assert!(voters.iter().all(|&at| nodes[at].mint(claim, token)), "without other claims, minting succeeds");
        if let Some((last, minted_on)) = &before {
            let kept = minted_on.intersection(&voters).any(|at| !forgot.contains(at));
            if kept || gap > skew {
                assert!(token > *last, "seed {seed}: {token} after {last}, with kept {kept}, gap {gap}, skew {skew}");
            } else {
                run.unprotected += 1;
                run.regressions += u32::from(token <= *last);
            }
        }
        before = Some((token, voters));
    }
    run
}

fn runs(lost: usize, skew: u64, gap: u64) -> Run {
    (0..100).map(|seed| run(seed, lost, skew, gap)).fold(Run::default(), |sum, run| Run {
        regressions: sum.regressions + run.regressions,
        unprotected: sum.unprotected + run.unprotected,
    })
}

#[test]
fn tokens_grow_if_a_node_of_both_majorities_keeps_its_data() {
    // No node loses its data, and two majorities always share a node.
    let run = runs(0, 60_000_000, 1);
    assert_eq!(run.unprotected, 0);
}

#[test]
fn tokens_grow_if_the_time_between_grants_exceeds_the_clock_skew() {
    let run = runs(NODES, 5_000, 5_001);
    assert_eq!(run.unprotected, 0);
}

#[test]
fn tokens_can_decrease_if_neither_condition_holds() {
    // The simulation must find the documented weakness. `run` checks that it occurs only if neither condition holds.
    for lost in [1, 2] {
        let run = runs(lost, 5_000, 100);
        assert!(run.unprotected > 1_000, "{run:?}");
        assert!(run.regressions * 20 > run.unprotected, "{run:?}");
    }
}

/// Runs two claims whose requests reach the nodes in random order, while entries end early, so that both claims may get
/// a majority. If both mint a token, this returns the tokens in the order in which a node of both majorities stored
/// them. Without `check`, nodes store a token unconditionally.
fn overlap(rng: &mut Rng, nodes: &mut [Node; NODES], check: bool) -> Option<(u64, u64)> {
    #[derive(Clone, Copy)]
    enum Step {
        Acquire(usize, usize),
        Mint(usize, usize),
        End(usize),
    }

    let mut steps: Vec<_> = (0..NODES).flat_map(|node| [Step::Acquire(0, node), Step::Acquire(1, node)]).collect();
    steps.extend((0..rng.usize(0..2 * NODES)).map(|_| Step::End(rng.usize(0..NODES))));
    let mut readings = [Vec::new(), Vec::new()];
    let mut tokens = [0; 2];
    let mut minted: [Vec<(usize, usize)>; 2] = [Vec::new(), Vec::new()];
    let mut time = 0;
    while !steps.is_empty() {
        time += 1;
        match steps.swap_remove(rng.usize(0..steps.len())) {
            Step::End(node) => nodes[node].holder = None,
            Step::Acquire(claim, node) => {
                // Only the first majority counts, because the round then has its verdict.
                if let Some(reading) = nodes[node].acquire(claim as u32, 1)
                    && readings[claim].len() < majority(NODES)
                {
                    readings[claim].push(reading);
                    if readings[claim].len() == majority(NODES) {
                        tokens[claim] = proposal(&readings[claim], None);
                        steps.extend((0..NODES).map(|node| Step::Mint(claim, node)));
                    }
                }
            }
            Step::Mint(claim, node) => {
                let yes = if check {
                    nodes[node].mint(claim as u32, tokens[claim])
                } else {
                    nodes[node].last = nodes[node].last.max(tokens[claim]);
                    true
                };
                if yes && minted[claim].len() < majority(NODES) {
                    minted[claim].push((node, time));
                }
            }
        }
    }
    let [first, second] = minted;
    if first.len() < majority(NODES) || second.len() < majority(NODES) {
        return None;
    }
    let when = |(node, time): &(usize, usize)| {
        Some(*time).zip(second.iter().find(|(other, _)| other == node).map(|(_, time)| *time))
    };
    let (a, b) = first.iter().find_map(when).expect("two majorities share a node");
    Some(if a < b { (tokens[0], tokens[1]) } else { (tokens[1], tokens[0]) })
}

#[test]
fn of_two_simultaneous_holders_the_later_one_has_the_greater_token() {
    let mut rng = Rng::with_seed(7);
    let mut both = 0;
    for _ in 0..200_000 {
        let mut nodes = [Node::default(); NODES];
        if let Some((first, second)) = overlap(&mut rng, &mut nodes, true) {
            both += 1;
            assert!(second > first, "{second} after {first}");
        }
    }
    assert!(both > 1_000, "both claims minted a token only {both} times");
}

#[test]
fn without_the_condition_in_mint_the_later_holder_can_have_the_smaller_token() {
    let mut rng = Rng::with_seed(7);
    let (mut both, mut fell) = (0, 0);
    for _ in 0..20_000 {
        let mut nodes = [Node::default(); NODES];
        if let Some((first, second)) = overlap(&mut rng, &mut nodes, false) {
            both += 1;
            fell += u32::from(second <= first);
        }
    }
    assert!(fell * 20 > both, "{fell} of {both}");
}

#[test]
fn a_repeated_claim_keeps_its_token_unless_another_claim_has_stored_a_greater_one() {
    let reading = |last| Reading { last, time: 1_000, delay_end: None };
    assert_eq!(proposal(&[reading(0), reading(0)], None), 1_000);
    assert_eq!(proposal(&[reading(5_000), reading(0)], None), 5_001);
    assert_eq!(proposal(&[reading(5_000), reading(4_000)], Some(5_000)), 5_000);
    assert_eq!(proposal(&[reading(5_000), reading(6_000)], Some(5_000)), 6_001);
}
