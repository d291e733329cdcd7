//! How a holder gets the votes that it lacks, so that its lock survives the failure of another node.
//!
//! A woken waiter often wins before the release has reached the last node, and a node may restart empty. So the holder
//! restores its vote on each node that has refused it: shortly after the acquisition, and after each successful
//! renewal, including that of `release_after`.
//!
//! 1. If the key is free, the holder sets it with a new round number, for the rest of the lease. With fencing, it also
//!    raises the node's last token to its own.
//! 2. When the node has answered, the holder reads the key on all nodes.
//! 3. The restored vote counts only if that read finds, within the lease, a majority of votes that count already.
//!
//! A restoration takes only a free node and moves no deadline, so it creates no second holder. It cannot revive a lost
//! lock either, because a request that arrives after an expiry or a forced release fails step 3.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use lock_core::Moment;

use crate::algorithm::valid_until;
use crate::ask::{self, Calls, SharedRound};
use crate::node::Waiters;
use crate::nodes::Nodes;
use crate::round::{NO_DEADLINE, Round, RoundKind};
use crate::won_round::WonLease;

/// Restores the votes of one lease, in the background. [`crate::votes`] has the rule that makes this safe.
pub(crate) struct Restoration {
    lease: WonLease,
    nodes: Nodes,
    node_timeout: Duration,
}

impl Restoration {
    pub(crate) fn new(nodes: &Nodes, node_timeout: Duration, lease: WonLease) -> Self {
        Self { lease, nodes: nodes.clone(), node_timeout }
    }

    /// Waits for one node timeout, and then restores the votes of the nodes that have refused the acquisition. By then
    /// the former holder's release has reached them. A lock that is held only briefly has been released, and so costs
    /// no request.
    pub(crate) fn after_acquisition(self) {
        let refusing = self.lease.won.round.lock().refusing();
        if refusing.is_empty() {
            return;
        }
        // The pause runs outside `stragglers`, so that `close` does not wait for it.
        drop(tokio::spawn(async move {
            tokio::time::sleep(self.node_timeout).await;
            self.nodes.stragglers.clone().spawn(async move {
                join_all(refusing.into_iter().map(|node| self.restore(node))).await;
            });
        }));
    }

    /// Restores the vote of a node, and checks it. If this fails, the next renewal starts it again.
    ///
    /// If the lock is released while the vote is in flight, the vote is undone when its request has ended. It stays for
    /// at most one ttl if it arrives after the request timeout, or if the holder calls `release_after` meanwhile.
    pub(crate) async fn restore(&self, node: usize) {
        let WonLease { won, entry, token, ttl, sent_at, is_last } = &self.lease;
        let round_number = self.nodes.next_round();
        if !self.is_valid() || !won.votes().begin_restoration(round_number, *is_last) {
            return;
        }
        // The restored vote expires together with the other votes.
        let remaining = sent_at.saturating_add(ttl.given).remaining();
        let mut checks = Calls::new();
        match self.nodes[node].restore(entry, round_number, remaining, token.map(|token| (token, ttl))).await {
            // Another claim has the lock on that node.
            Ok(None) => return,
            Ok(Some(round)) => checks = self.check(node, round).await,
            // Log only the kind, because the text may contain the key.
            Err(error) => tracing::debug!(error = ?error.kind(), "a vote could not be restored"),
        }
        let needs_undo = won.votes().needs_undo();
        if needs_undo && let Err(error) = self.nodes[node].undo(entry, round_number, Waiters::Wake).await {
            tracing::debug!(error = ?error.kind(), "a vote could not be released; it ends with its ttl");
        }
        ask::finish(checks).await;
    }

    /// Asks all nodes whether the claim has a majority without the vote of `round` on `node`. Returns the calls that
    /// have not ended.
    async fn check(&self, node: usize, round: u64) -> Calls<Option<()>> {
        let WonLease { won, entry, .. } = &self.lease;
        if won.votes().needs_undo() {
            return Calls::new();
        }
        let mut calls = self.nodes.calls(|nodes, at| {
            let won = Arc::clone(won);
            let entry = Arc::clone(entry);
            async move { Ok(nodes[at].vote_of(&entry).await?.filter(|&round| won.votes().counts(at, round)).map(drop)) }
        });
        let timeout_at = Moment::now().saturating_add(self.node_timeout);
        let check = SharedRound::new(Round::new(RoundKind::Held, self.nodes.len(), timeout_at, NO_DEADLINE));
        let verdict = ask::ask(&check, &mut calls).await.verdict;
        if self.is_valid() {
            won.votes().checked(node, round, verdict);
        }
        calls
    }

    fn is_valid(&self) -> bool {
        Moment::now() < valid_until(&self.lease.ttl, self.lease.sent_at)
    }
}
