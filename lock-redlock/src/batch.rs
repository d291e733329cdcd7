//! A batch of renewals: what each node gets, and the votes that turn out to be missing.

use std::sync::Arc;

use futures_util::future::join;
use futures_util::{StreamExt, stream};
use lock_core::backend::Renew;
use lock_core::{ErrorKind, Moment, Result};
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};

use crate::RedlockOptions;
use crate::ask::{self, BatchReplies, Calls, Tally};
use crate::node::{GrantId, Node, VoteRenewal};
use crate::nodes::Nodes;
use crate::restoration::Restoration;
use crate::round::Verdict;
use crate::settings::Settings;
use crate::votes::End;
use crate::won_round::{WonLease, WonRound};

/// The renewals of a batch that are sent. Both lists have the same order.
#[derive(Default)]
pub(crate) struct Batch {
    pub(crate) requests: Vec<VoteRenewal>,
    /// `None` for a grant that this crate has not made.
    won: Vec<Option<Arc<WonRound>>>,
}

/// A batch that is on its way to the nodes.
pub(crate) struct SentBatch {
    pub(crate) calls: Calls<BatchReplies>,
    missing: UnboundedReceiver<MissingVote>,
}

/// A node on which the vote for an item of the batch is missing, or does not count.
struct MissingVote {
    item: usize,
    node: usize,
}

impl Batch {
    /// Adds a renewal, and returns its index.
    pub(crate) fn add(&mut self, settings: &Settings, renew: &Renew<'_>) -> Result<usize> {
        let Renew { grant, ttl, last, .. } = *renew;
        let ttl = settings.ttl(ttl, "renew", &grant.claim.key)?;
        let entry = settings.entry(&grant.claim, "renew")?;
        let won = WonRound::of(grant);
        if last && let Some(won) = &won {
            won.votes().end(End::LastRenewal);
        }
        let grant = GrantId { round: won.as_ref().map_or(0, |won| won.number), token: grant.fencing_token };
        self.requests.push(VoteRenewal { entry, grant, ttl, last });
        self.won.push(won);
        Ok(self.requests.len() - 1)
    }

    pub(crate) fn send(self: &Arc<Self>, nodes: &Nodes) -> SentBatch {
        // The channel gets at most one message for each item and node.
        let (report, missing) = mpsc::unbounded_channel();
        let calls = nodes.calls(|nodes, at| {
            let (batch, report) = (Arc::clone(self), report.clone());
            async move {
                let replies = batch.send_to(&nodes[at], at, &report).await;
                let is_outage =
                    |reply: &Result<_>| reply.as_ref().is_err_and(|error| error.kind() == ErrorKind::Unavailable);
                match replies.first() {
                    Some(Err(error)) if replies.iter().all(is_outage) => Err(error.clone()),
                    _ => Ok(replies),
                }
            }
        });
        SentBatch { calls, missing }
    }

    /// Sends the batch to the node with the index `at`. A vote that does not count is a refusal.
    async fn send_to(&self, node: &Node, at: usize, report: &UnboundedSender<MissingVote>) -> BatchReplies {
        let replies = node.renew(&self.requests).await.into_iter().zip(&self.won).enumerate();
        let votes = replies.map(|(item, (reply, won))| {
            let vote = reply?.filter(|&round| won.as_ref().is_none_or(|won| won.votes().counts(at, round)));
            if vote.is_none() {
                let _nobody_restores = report.send(MissingVote { item, node: at });
            }
            Ok(vote.map(drop))
        });
        votes.collect()
    }

    /// Records that the lock of an item is lost, so that none of its votes counts again.
    pub(crate) fn mark_lost(&self, item: usize) {
        if let Some(won) = &self.won[item] {
            won.votes().end(End::Lost);
        }
    }

    /// Finishes the batch in the background. Only the items that a majority has renewed get their votes restored.
    pub(crate) fn restore_missing_votes(
        &self,
        sent: SentBatch,
        tallies: &[Tally<()>],
        sent_at: Moment,
        nodes: &Nodes,
        options: &RedlockOptions,
    ) {
        if sent.calls.is_empty() && sent.missing.is_empty() {
            return;
        }
        let restoration = |(item, tally): (usize, &Tally<()>)| {
            let lease = self.lease(item, sent_at).filter(|_| tally.verdict == Verdict::Won)?;
            Some(Restoration::new(nodes, nodes.timeout_for(options, lease.ttl.given), lease))
        };
        nodes.stragglers.spawn(sent.finish(tallies.iter().enumerate().map(restoration).collect()));
    }

    fn lease(&self, item: usize, sent_at: Moment) -> Option<WonLease> {
        let (VoteRenewal { entry, grant, ttl, last }, won) = (&self.requests[item], &self.won[item]);
        Some(WonLease {
            won: won.clone()?,
            entry: Arc::clone(entry),
            token: grant.token,
            ttl: ttl.clone(),
            sent_at,
            is_last: *last,
        })
    }
}

impl SentBatch {
    /// Runs the remaining calls, and restores each missing vote when its node reports it.
    async fn finish(self, restorations: Arc<[Option<Restoration>]>) {
        let Self { calls, mut missing } = self;
        let missing = stream::poll_fn(|context| missing.poll_recv(context));
        let restoring = missing.for_each_concurrent(None, |MissingVote { item, node }| {
            let restorations = Arc::clone(&restorations);
            async move {
                if let Some(restoration) = &restorations[item] {
                    restoration.restore(node).await;
                }
            }
        });
        join(ask::finish(calls), restoring).await;
    }
}
