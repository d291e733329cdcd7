//! One request to all nodes, and the verdict that follows from their replies. No I/O and no clock: replies and time are
//! arguments; the verdict and the votes that must be undone are results.
//!
//! The rules are those of redis.io, "Distributed Locks with Redis", section "The Redlock algorithm". They leave open
//! when a round ends. Here it ends as soon as the missing replies cannot change the verdict.

use std::collections::VecDeque;

use lock_core::{Effect, Moment};

/// The `valid_until` of a round whose majority counts however late it comes.
pub(crate) const NO_DEADLINE: Option<Moment> = None;

/// What the nodes are asked to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RoundKind {
    /// To vote for a claim that wants the lock. A lost round is undone on every node where it may have had an effect.
    Acquire,
    /// To change a lock that the claim already holds: renew it, mint a token or release it. Nothing is undone, because
    /// a failure on one node does not affect the votes of the others.
    Held,
}

/// How the call to one node ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reply {
    Yes,
    No,
    /// The call failed. The [`Effect`] says whether the request may have been applied.
    Failed(Effect),
}

/// The result of a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// A majority said yes, in time.
    Won,
    /// A majority said yes, but the lease had already ended.
    TooLate,
    /// The nodes answered and refused. For [`RoundKind::Acquire`], a majority answered, but no majority said yes. For
    /// [`RoundKind::Held`], so many nodes said no that the claim cannot have a majority any more.
    Refused,
    /// Too few nodes answered to decide.
    Failed,
}

/// A round that is in progress, or that has a verdict and still receives late replies.
#[derive(Clone, Debug)]
pub(crate) struct Round {
    kind: RoundKind,
    nodes: Vec<Node>,
    timeout_at: Moment,
    /// When the lease ends. A majority that is reached later does not count.
    valid_until: Option<Moment>,
    verdict: Option<Verdict>,
    /// Whether the grant of a round that was won has been released or revoked.
    released: bool,
    /// For each node, whether the vote and the release are in flight at the same time. Empty until the grant is
    /// released.
    crossing: Vec<bool>,
    /// The nodes whose votes must be undone now.
    undo: VecDeque<usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Node {
    Awaited,
    /// It is awaited, but not to decide a split vote, because it has not answered earlier calls.
    Doubted,
    /// The node has not replied within the timeout, but may still reply.
    Silent,
    Answered(Reply),
}

impl Round {
    /// A round whose requests are about to be sent to `nodes` nodes. It waits for their replies until `timeout_at`.
    pub(crate) fn new(kind: RoundKind, nodes: usize, timeout_at: Moment, valid_until: Option<Moment>) -> Self {
        Self {
            kind,
            nodes: vec![Node::Awaited; nodes],
            timeout_at,
            valid_until,
            verdict: None,
            released: false,
            crossing: Vec::new(),
            undo: VecDeque::new(),
        }
    }

    /// Lets a round that acquires be refused without the reply of `node`, once a majority has answered. Call it before
    /// the first reply.
    pub(crate) fn doubt(&mut self, node: usize) {
        self.nodes[node] = Node::Doubted;
    }

    pub(crate) fn verdict(&self) -> Option<Verdict> {
        self.verdict
    }

    /// Until when the round waits for replies.
    pub(crate) fn timeout_at(&self) -> Moment {
        self.timeout_at
    }

    /// The verdict, if there is one, and the nodes that did not reply within the timeout.
    pub(crate) fn outcome(&self) -> Option<(Verdict, Vec<usize>)> {
        let silent = || (0..self.nodes.len()).filter(|&node| self.nodes[node] == Node::Silent).collect();
        self.verdict.map(|verdict| (verdict, silent()))
    }

    pub(crate) fn refusing(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|&node| self.nodes[node] == Node::Answered(Reply::No)).collect()
    }

    /// The next node whose vote in this round must be undone. Each node is returned once, after its own call has ended,
    /// so that the undo request cannot overtake the vote.
    pub(crate) fn next_undo(&mut self) -> Option<usize> {
        self.undo.pop_front()
    }

    /// Whether a vote must be undone now.
    pub(crate) fn has_undo(&self) -> bool {
        !self.undo.is_empty()
    }

    /// Records that the call to a node has ended. This may happen long after the verdict.
    pub(crate) fn answered(&mut self, node: usize, reply: Reply, now: Moment) {
        debug_assert!(!matches!(self.nodes[node], Node::Answered(_)), "a call ends once");
        self.nodes[node] = Node::Answered(reply);
        let is_release_in_flight = self.crossing.get(node) == Some(&true);
        if self.verdict.is_none() {
            self.decide(now);
        } else if self.must_undo() && !is_release_in_flight {
            self.undo_at(node);
        }
    }

    /// Passes the current time to the round. Once it has timed out, nodes that have not replied count as silent.
    pub(crate) fn time_passed(&mut self, now: Moment) {
        if now < self.timeout_at || self.verdict.is_some() {
            return;
        }
        for node in &mut self.nodes {
            if matches!(node, Node::Awaited | Node::Doubted) {
                *node = Node::Silent;
            }
        }
        self.decide(now);
    }

    /// Records that the grant of a won round is about to be released on every node. From now on, the round undoes the
    /// votes that the release misses.
    pub(crate) fn mark_released(&mut self) {
        self.crossing = self.nodes.iter().map(|node| !matches!(node, Node::Answered(_))).collect();
        self.released = true;
    }

    /// Records that the release request to a node has ended, and whether it has deleted a vote. Returns true if the
    /// release has deleted nothing although the node may have voted by now. The caller must then repeat the release. A
    /// vote whose reply arrives later is always undone, because the release may have deleted only the vote of an
    /// earlier round.
    pub(crate) fn release_ended(&mut self, node: usize, has_deleted: bool) -> bool {
        let has_crossed_vote = std::mem::take(&mut self.crossing[node]);
        has_crossed_vote && !has_deleted && self.may_have_voted(node)
    }

    /// Withdraws a won round whose grant is not returned to the caller: every vote is undone.
    pub(crate) fn revoke(&mut self) {
        if !self.must_undo() {
            self.released = true;
            self.undo_all();
        }
    }

    fn decide(&mut self, now: Moment) {
        let Some(verdict) = self.certain() else { return };
        let expired = self.valid_until.is_some_and(|end| end <= now);
        self.verdict = Some(if verdict == Verdict::Won && expired { Verdict::TooLate } else { verdict });
        if self.must_undo() {
            self.undo_all();
        }
    }

    /// The verdict, if the missing replies cannot change it, or only those of doubted nodes can.
    fn certain(&self) -> Option<Verdict> {
        let count = |wanted: fn(&Node) -> bool| self.nodes.iter().filter(|node| wanted(node)).count();
        let yes = count(|node| *node == Node::Answered(Reply::Yes));
        let no = count(|node| *node == Node::Answered(Reply::No));
        let expected = count(|node| *node == Node::Awaited);
        let awaited = expected + count(|node| *node == Node::Doubted);
        let majority = majority(self.nodes.len());
        if yes >= majority {
            return Some(Verdict::Won);
        }
        let possible_votes = if yes + no >= majority { expected } else { awaited };
        if yes + possible_votes >= majority {
            return None;
        }
        // The round is lost. What follows decides why.
        let (so_far, enough) = match self.kind {
            RoundKind::Acquire => (yes + no, majority),
            RoundKind::Held => (no, self.nodes.len() - majority + 1),
        };
        if so_far >= enough {
            Some(Verdict::Refused)
        } else if so_far + awaited < enough {
            Some(Verdict::Failed)
        } else {
            None
        }
    }

    fn must_undo(&self) -> bool {
        self.released || self.verdict.is_some_and(|verdict| verdict != Verdict::Won)
    }

    fn undo_all(&mut self) {
        for node in 0..self.nodes.len() {
            self.undo_at(node);
        }
    }

    /// Marks a node's vote to be undone, if there may be one. If the call has not ended yet, this happens when it ends.
    fn undo_at(&mut self, node: usize) {
        if self.may_have_voted(node) {
            self.undo.push_back(node);
        }
    }

    fn may_have_voted(&self, node: usize) -> bool {
        self.kind == RoundKind::Acquire
            && matches!(self.nodes[node], Node::Answered(Reply::Yes | Reply::Failed(Effect::Unknown)))
    }
}

/// The smallest number that is more than half of `nodes`. For an even number this is half plus one, so two halves
/// cannot both win.
pub(crate) const fn majority(nodes: usize) -> usize {
    nodes / 2 + 1
}
