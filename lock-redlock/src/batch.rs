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

/// Stands for the round that has won a grant, if that is unknown. The votes of all rounds then count.
const BEFORE_ALL_ROUNDS: u64 = 0;

/// The renewals of a batch that are sent.
#[derive(Default)]
pub(crate) struct Batch {
    pub(crate) items: Vec<Item>,
}

/// The renewal of one lock.
pub(crate) struct Item {
    pub(crate) request: VoteRenewal,
    /// `None` for a grant that this crate has not made.
    won: Option<Arc<WonRound>>,
}

/// A batch that is on its way to the nodes.
pub(crate) struct SentBatch {
    pub(crate) calls: Calls<BatchReplies>,
    missing: UnboundedReceiver<MissingVote>,
}

/// A node on which the vote for an item of the batch is missing, or does not count.
struct MissingVote {
    /// The index of the item in its batch.
    item: usize,
    node: usize,
}

impl Batch {
    /// Adds an item for the renewal, unless that is invalid.
    pub(crate) fn add(&mut self, settings: &Settings, renew: &Renew<'_>) -> Result<()> {
        let Renew { grant, ttl, last, .. } = *renew;
        let ttl = settings.ttl(ttl, "renew", &grant.claim.key)?;
        let entry = settings.entry(&grant.claim, "renew")?;
        let won = WonRound::of(grant);
        if last && let Some(won) = &won {
            won.votes().end(End::LastRenewal);
        }
        let round = won.as_ref().map_or(BEFORE_ALL_ROUNDS, |won| won.number);
        let grant = GrantId { round, token: grant.fencing_token };
        self.items.push(Item { request: VoteRenewal { entry, grant, ttl, last }, won });
        Ok(())
    }

    pub(crate) fn send(self: &Arc<Self>, nodes: &Nodes) -> SentBatch {
        // The channel gets at most one message for each item and node.
        let (report, missing) = mpsc::unbounded_channel();
        let calls = nodes.calls(|nodes, at| {
            let batch = Arc::clone(self);
            let report = report.clone();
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
        let replies = self.items.iter().zip(node.renew(&self.items).await);
        let votes = replies.enumerate().map(|(index, (item, reply))| {
            let has_vote = reply?.is_some_and(|round| item.counts(at, round));
            if !has_vote {
                let _nobody_restores = report.send(MissingVote { item: index, node: at });
            }
            Ok(has_vote.then_some(()))
        });
        votes.collect()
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
        let restoration = |(item, tally): (&Item, &Tally<()>)| {
            let lease = item.lease(sent_at).filter(|_| tally.verdict == Verdict::Won)?;
            Some(Restoration::new(nodes, nodes.timeout_for(options, lease.ttl.given), lease))
        };
        nodes.stragglers.spawn(sent.finish(self.items.iter().zip(tallies).map(restoration).collect()));
    }
}

impl Item {
    /// Records that the lock is lost, so that none of its votes counts again.
    pub(crate) fn mark_lost(&self) {
        if let Some(won) = &self.won {
            won.votes().end(End::Lost);
        }
    }

    /// Whether the vote of `round` on `node` counts towards a majority.
    fn counts(&self, node: usize, round: u64) -> bool {
        self.won.as_ref().is_none_or(|won| won.votes().counts(node, round))
    }

    fn lease(&self, sent_at: Moment) -> Option<WonLease> {
        let VoteRenewal { entry, grant, ttl, last } = &self.request;
        Some(WonLease {
            won: self.won.clone()?,
            entry: Arc::clone(entry),
            token: grant.token,
            ttl: ttl.clone(),
            sent_at,
            is_last: *last,
        })
    }
}

impl AsRef<VoteRenewal> for Item {
    fn as_ref(&self) -> &VoteRenewal {
        &self.request
    }
}

impl SentBatch {
    /// Runs the remaining calls, and restores each missing vote when its node reports it. `restorations` has a place
    /// for each item, which is empty if its votes are not restored.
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
