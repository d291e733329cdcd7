//! Tests rounds with every possible order of replies, against an oracle that tries every possible continuation, and
//! with random delays, against a model of the nodes.

use std::cell::RefCell;
use std::collections::HashMap;
use std::time::Duration;

use lock_core::{Effect, Moment};
use lock_redis::Ttl;
use proptest::prelude::*;
use proptest::sample::select;

use super::seeded;
use crate::algorithm::valid_until;
use crate::round::{Reply, Round, RoundKind, Verdict, majority};

/// An event of a round. A node without an event never replies.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Event {
    Answered(usize, Reply),
    TimedOut,
    Released,
    /// The release request to a node has ended, and whether it has deleted a vote.
    ReleaseEnded(usize, bool),
    Revoked,
}

const REPLIES: [Reply; 4] = [Reply::Yes, Reply::No, Reply::Failed(Effect::Unknown), Reply::Failed(Effect::None)];

/// One history of a round, applied to a [`Round`] and checked against the oracle after each event.
#[derive(Clone)]
struct Run {
    kind: RoundKind,
    nodes: usize,
    /// How many events happen before the validity ends.
    valid_events: usize,
    start: Moment,
    history: Vec<Event>,
    machine: Round,
    undone: Vec<usize>,
}

impl Run {
    fn new(kind: RoundKind, nodes: usize, valid_events: usize) -> Self {
        let start = Moment::now();
        let end = at(start, valid_events).saturating_add(Duration::from_micros(500));
        // The round checks its timeout only in `time_passed`.
        let machine = Round::new(kind, nodes, start, Some(end));
        Self { kind, nodes, valid_events, start, history: Vec::new(), machine, undone: Vec::new() }
    }

    fn after(&self, event: Event) -> Self {
        let mut next = self.clone();
        next.history.push(event);
        let now = at(self.start, next.history.len());
        match event {
            Event::Answered(node, reply) => next.machine.answered(node, reply, now),
            Event::TimedOut => next.machine.time_passed(now),
            Event::Released => next.machine.mark_released(),
            Event::ReleaseEnded(node, has_deleted) => {
                if next.machine.release_ended(node, has_deleted) {
                    next.undone.push(node);
                }
            }
            Event::Revoked => next.machine.revoke(),
        }
        next.undone.extend(std::iter::from_fn(|| next.machine.next_undo()));
        next
    }

    fn check(&self, oracle: &mut Oracle) {
        let (verdict, mut undone) = oracle.judge(self);
        assert_eq!(self.machine.verdict(), verdict, "{:?} {} {:?}", self.kind, self.nodes, self.history);
        undone.sort_unstable();
        let mut found = self.undone.clone();
        found.sort_unstable();
        assert_eq!(found, undone, "{:?} {} {:?}", self.kind, self.nodes, self.history);
    }

    fn may_have_voted(&self, reply: Option<Reply>) -> bool {
        self.kind == RoundKind::Acquire && matches!(reply, Some(Reply::Yes | Reply::Failed(Effect::Unknown)))
    }

    fn has_answered(&self, node: usize) -> bool {
        self.history.iter().any(|event| matches!(event, Event::Answered(other, _) if *other == node))
    }
}

fn at(start: Moment, event: usize) -> Moment {
    start.saturating_add(Duration::from_millis(event as u64))
}

/// Computes the verdict of a history from the definitions alone: the round has a verdict after the first event from
/// which every continuation leads to the same verdict.
#[derive(Default)]
struct Oracle {
    known: HashMap<(bool, usize, usize, usize, usize), Option<Verdict>>,
}

impl Oracle {
    fn judge(&mut self, run: &Run) -> (Option<Verdict>, Vec<usize>) {
        let mut votes: Vec<Option<Reply>> = vec![None; run.nodes];
        let mut timed_out = false;
        let mut verdict = None;
        let mut unwanted = false;
        let mut undone = Vec::new();
        // The votes that were on their way when the release was sent, and those of them that it may have missed.
        let (mut crossing, mut missed) = (Vec::new(), Vec::new());
        for (number, event) in run.history.iter().enumerate() {
            let mut candidates = Vec::new();
            match *event {
                Event::Answered(node, reply) => {
                    votes[node] = Some(reply);
                    candidates.push(node);
                }
                Event::TimedOut => timed_out = true,
                Event::Released => crossing = (0..run.nodes).filter(|&node| votes[node].is_none()).collect(),
                Event::ReleaseEnded(node, has_deleted) => {
                    if crossing.contains(&node) && (!has_deleted || votes[node].is_none()) {
                        missed.push(node);
                    }
                }
                Event::Revoked => {
                    unwanted = true;
                    candidates.extend(0..run.nodes);
                }
            }
            if verdict.is_none() {
                verdict = self.certain(run.kind, &votes, timed_out);
                if verdict == Some(Verdict::Won) && number + 1 > run.valid_events {
                    verdict = Some(Verdict::TooLate);
                }
                if verdict.is_some_and(|verdict| verdict != Verdict::Won) {
                    unwanted = true;
                    candidates = (0..run.nodes).collect();
                }
            }
            if unwanted {
                undone.extend(candidates.into_iter().filter(|&node| run.may_have_voted(votes[node])));
            }
        }
        undone.extend(missed.into_iter().filter(|&node| run.may_have_voted(votes[node])));
        (verdict, undone)
    }

    fn certain(&mut self, kind: RoundKind, votes: &[Option<Reply>], timed_out: bool) -> Option<Verdict> {
        let count = |wanted: Reply| votes.iter().filter(|vote| **vote == Some(wanted)).count();
        let (yes, no) = (count(Reply::Yes), count(Reply::No));
        let awaited = if timed_out { 0 } else { votes.iter().filter(|vote| vote.is_none()).count() };
        let nodes = votes.len();
        *self.known.entry((kind == RoundKind::Acquire, nodes, yes, no, awaited)).or_insert_with(|| {
            let mut outcomes = Vec::new();
            complete(kind, nodes, yes, no, awaited, &mut outcomes);
            outcomes.dedup();
            (outcomes.iter().all(|outcome| *outcome == outcomes[0])).then(|| outcomes[0])
        })
    }
}

/// Adds the verdict of every continuation: each awaited node replies yes, replies no, or fails.
fn complete(kind: RoundKind, nodes: usize, yes: usize, no: usize, awaited: usize, outcomes: &mut Vec<Verdict>) {
    if awaited == 0 {
        outcomes.push(if 2 * yes > nodes {
            Verdict::Won
        } else if match kind {
            // A majority answered, but no majority said yes.
            RoundKind::Acquire => 2 * (yes + no) > nodes,
            // Even if all other nodes said yes, they would not be a majority.
            RoundKind::Held => 2 * (nodes - no) <= nodes,
        } {
            Verdict::Refused
        } else {
            Verdict::Failed
        });
        return;
    }
    complete(kind, nodes, yes + 1, no, awaited - 1, outcomes);
    complete(kind, nodes, yes, no + 1, awaited - 1, outcomes);
    complete(kind, nodes, yes, no, awaited - 1, outcomes);
}

/// Runs every continuation, and returns how many histories that were. With `in_turn`, node 0 replies first, then node
/// 1, and so on. This covers every order, because nodes are interchangeable. With `with_releases`, the grant is also
/// released or revoked at every possible moment.
fn explore(run: &Run, oracle: &mut Oracle, in_turn: bool, with_releases: bool) -> u64 {
    run.check(oracle);
    let mut runs = 1;
    let mut go_on = |event| runs += explore(&run.after(event), oracle, in_turn, with_releases);
    let mut awaited = (0..run.nodes).filter(|&node| !run.has_answered(node));
    let next: Vec<_> = if in_turn { awaited.next().into_iter().collect() } else { awaited.collect() };
    for node in next {
        // The two kinds of failure differ only in which votes are undone. Up to five nodes are enough to test that.
        let differing = if run.kind == RoundKind::Acquire && run.nodes <= 5 { 4 } else { 3 };
        for &reply in &REPLIES[..differing] {
            go_on(Event::Answered(node, reply));
        }
    }
    if !run.history.contains(&Event::TimedOut) {
        go_on(Event::TimedOut);
    }
    let released = run.history.iter().any(|event| matches!(event, Event::Released | Event::Revoked));
    if with_releases && !released && run.machine.verdict() == Some(Verdict::Won) {
        go_on(Event::Released);
        go_on(Event::Revoked);
    }
    // One vote on its way is enough, and more nodes would take long.
    if in_turn && run.nodes <= 3 && run.history.contains(&Event::Released) {
        for node in 0..run.nodes {
            if !run.history.iter().any(|event| matches!(event, Event::ReleaseEnded(other, _) if *other == node)) {
                go_on(Event::ReleaseEnded(node, true));
                go_on(Event::ReleaseEnded(node, false));
            }
        }
    }
    runs
}

const ALWAYS_VALID: usize = 100;

#[test]
fn verdicts_match_brute_force_for_every_sequence_of_replies_of_1_to_7_nodes() {
    let mut oracle = Oracle::default();
    for kind in [RoundKind::Acquire, RoundKind::Held] {
        for nodes in 1..=7 {
            let runs = explore(&Run::new(kind, nodes, ALWAYS_VALID), &mut oracle, true, false);
            assert!(runs >= 3_u64.pow(u32::try_from(nodes).unwrap()), "{runs} histories of {nodes} nodes");
        }
    }
}

#[test]
fn verdicts_match_brute_force_for_every_order_of_1_to_4_nodes() {
    let mut oracle = Oracle::default();
    for kind in [RoundKind::Acquire, RoundKind::Held] {
        for nodes in 1..=4 {
            explore(&Run::new(kind, nodes, ALWAYS_VALID), &mut oracle, false, true);
        }
    }
}

#[test]
fn exactly_the_votes_that_a_release_misses_and_those_of_revoked_grants_are_undone() {
    let mut oracle = Oracle::default();
    for nodes in 1..=5 {
        explore(&Run::new(RoundKind::Acquire, nodes, ALWAYS_VALID), &mut oracle, true, true);
    }
}

#[test]
fn a_majority_after_the_end_of_the_validity_never_wins() {
    let mut oracle = Oracle::default();
    for kind in [RoundKind::Acquire, RoundKind::Held] {
        for nodes in 1..=5 {
            for valid_events in 0..=nodes + 1 {
                explore(&Run::new(kind, nodes, valid_events), &mut oracle, true, false);
            }
        }
    }
}

#[test]
fn a_majority_is_more_than_half() {
    assert_eq!([1, 2, 3, 4, 5, 6, 7].map(majority), [1, 2, 2, 3, 3, 4, 4]);
}

#[test]
fn the_validity_is_the_ttl_minus_the_drift() {
    let sent_at = Moment::now();
    let ttl = Ttl::new(Duration::from_secs(10), "redlock", "acquire").unwrap();
    assert_eq!(valid_until(&ttl, sent_at).saturating_duration_since(sent_at), Duration::from_millis(9_898));
}

/// What happens to the requests to one node. Times are milliseconds.
#[derive(Clone, Debug)]
struct Call {
    reply: Reply,
    /// When the node runs the request for a vote, and how much later the call ends.
    arrives_at: usize,
    reply_takes: usize,
    /// The node runs the release after half of this time.
    release_takes: usize,
}

/// What the caller does with a round that was won.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Ending {
    Kept,
    Released,
    Revoked,
}

/// From 1 to 9 calls. The share of positive replies varies, so that large rounds are won, too.
fn calls() -> impl Strategy<Value = Vec<Call>> {
    (1..8_u32).prop_flat_map(|weight| {
        let reply = prop_oneof![weight => Just(Reply::Yes), 3 => select(&REPLIES[1..])];
        let call =
            (reply, 0..8_usize, 0..8_usize, 0..8_usize).prop_map(|(reply, arrives_at, reply_takes, release_takes)| {
                Call { reply, arrives_at, reply_takes, release_takes }
            });
        prop::collection::vec(call, 1..=9)
    })
}

/// Plays a round millisecond by millisecond, beside a model of the nodes. A grant ends `held_for` after the verdict.
fn play(
    kind: RoundKind,
    calls: &[Call],
    timeout_at: usize,
    valid_for: usize,
    (ending, held_for): (Ending, usize),
    oracle: &mut Oracle,
) {
    let start = Moment::now();
    let mut round = Round::new(kind, calls.len(), at(start, timeout_at), Some(at(start, valid_for)));
    // The model: the replies so far, the nodes that hold a vote, and the verdict with its time.
    let (mut replies, mut votes, mut decided) = (vec![None; calls.len()], vec![false; calls.len()], None);
    let mut deleted = vec![false; calls.len()];
    // A call with an unknown outcome has voted, in the worst case.
    let has_effect =
        |call: &Call| kind == RoundKind::Acquire && matches!(call.reply, Reply::Yes | Reply::Failed(Effect::Unknown));
    for now in 0..32 {
        // The replies of this millisecond one by one, and then the timer.
        for node in (0..calls.len()).map(Some).chain([None]) {
            match node.map(|node| (node, &calls[node])) {
                Some((node, call)) => {
                    votes[node] |= call.arrives_at == now && has_effect(call);
                    if call.arrives_at + call.reply_takes != now {
                        continue;
                    }
                    replies[node] = Some(call.reply);
                    round.answered(node, call.reply, at(start, now));
                }
                None => round.time_passed(at(start, now)),
            }
            decided = decided.or_else(|| {
                let verdict = oracle.certain(kind, &replies, node.is_none() && now >= timeout_at)?;
                Some((if verdict == Verdict::Won && now >= valid_for { Verdict::TooLate } else { verdict }, now))
            });
            assert_eq!(round.verdict(), decided.map(|(verdict, _)| verdict));
        }
        if let Some((Verdict::Won, won_at)) = decided {
            let ends_at = won_at + held_for;
            match ending {
                Ending::Released if now == ends_at => round.mark_released(),
                Ending::Revoked if now == ends_at => round.revoke(),
                _ => {}
            }
            for (node, call) in calls.iter().enumerate() {
                if ending == Ending::Released && now == ends_at + call.release_takes / 2 {
                    deleted[node] = std::mem::take(&mut votes[node]);
                }
                if ending == Ending::Released && now == ends_at + call.release_takes {
                    votes[node] &= !round.release_ended(node, deleted[node]);
                }
            }
        }
        while let Some(node) = round.next_undo() {
            assert!(replies[node].is_some(), "the undo could overtake the vote");
            assert!(std::mem::take(&mut votes[node]) || ending == Ending::Released, "a needless undo");
        }
    }
    let is_held = matches!(decided, Some((Verdict::Won, _))) && ending == Ending::Kept;
    assert!(decided.is_some_and(|(_, decided_at)| decided_at <= timeout_at));
    assert_eq!(votes, calls.iter().map(|call| is_held && has_effect(call)).collect::<Vec<_>>());
}

#[test]
fn a_round_decides_as_soon_as_it_is_certain_and_leaves_only_a_holders_votes() {
    let oracle = RefCell::new(Oracle::default());
    let kinds = select(&[RoundKind::Acquire, RoundKind::Acquire, RoundKind::Held][..]);
    let ends = (select(&[Ending::Kept, Ending::Released, Ending::Revoked][..]), 0..4_usize);
    proptest!(seeded(), |(kind in kinds, calls in calls(), wait in 0..20_usize, valid in 0..24_usize, end in ends)| {
        play(kind, &calls, wait, valid, end, &mut oracle.borrow_mut());
    });
}

#[test]
fn a_doubted_node_is_awaited_only_until_a_majority_has_answered() {
    let now = Moment::now();
    let play = |replies: [Reply; 2]| {
        let mut round = Round::new(RoundKind::Acquire, 3, now, None);
        round.doubt(2);
        replies.into_iter().enumerate().for_each(|(node, reply)| round.answered(node, reply, now));
        let before = round.verdict();
        round.answered(2, Reply::Yes, now);
        (before, round.verdict(), Vec::from_iter(std::iter::from_fn(|| round.next_undo())))
    };
    assert_eq!(play([Reply::Yes, Reply::No]), (Some(Verdict::Refused), Some(Verdict::Refused), vec![0, 2]));
    assert_eq!(play([Reply::Yes, Reply::Failed(Effect::None)]), (None, Some(Verdict::Won), vec![]));
}
