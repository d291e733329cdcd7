//! The rounds that renew a batch of locks.

use std::sync::Arc;

use futures_util::future::join;
use futures_util::{StreamExt, stream};
use lock_core::backend::{Renew, Renewal};
use lock_core::{Effect, Error, ErrorKind, FencingToken, Moment, Result};
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};

use super::Redlock;
use super::restoration::{Restoration, WonLease};
use super::won_round::WonRound;
use crate::ask::{self, BatchReplies, Calls, Tally};
use crate::error::explain;
use crate::lease::valid_until;
use crate::node::{Node, VoteRenewal};
use crate::round::{Round, RoundKind, Verdict};
use crate::votes::End;

/// The renewals of a batch that are sent. Both lists have the same order.
#[derive(Default)]
struct Batch {
    requests: Vec<VoteRenewal>,
    grants: Vec<GrantState>,
}

struct GrantState {
    /// `None` for a grant that this crate has not made.
    won: Option<Arc<WonRound>>,
    token: Option<FencingToken>,
}

/// A node that has no vote that counts for an item of the batch.
struct MissingVote {
    item: usize,
    node: usize,
}

impl Redlock {
    /// Renews each lock in a round of its own. Each node gets one batch of requests.
    pub(super) async fn renew_all(&self, renewals: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        let mut batch = Batch::default();
        let items: Vec<_> = renewals.iter().map(|renew| batch.add(self, renew)).collect();
        let (batch, sent_at) = (Arc::new(batch), Moment::now());
        let round = |VoteRenewal { ttl, .. }: &VoteRenewal| {
            let limit = sent_at.saturating_add(self.options.node_limit(ttl.given));
            Round::new(RoundKind::Held, self.nodes.len(), limit, Some(valid_until(ttl, sent_at)))
        };
        // At most one message for each item and node.
        let (report, missing) = mpsc::unbounded_channel();
        let mut calls = self.calls(|nodes, at| {
            let (batch, report) = (Arc::clone(&batch), report.clone());
            async move { Ok(batch.send(&nodes[at], at, &report).await) }
        });
        drop(report);
        let tallies = ask::ask_batch(batch.requests.iter().map(round).collect(), &mut calls).await;
        let answers = items.into_iter().zip(renewals).map(|(item, renew)| {
            let item = item?;
            let answer = self.renewed(&batch, item, &tallies[item], sent_at);
            answer.map_err(|error| error.with_key(&renew.grant.claim.key))
        });
        let answers = answers.collect();
        if !calls.is_empty() || !missing.is_empty() {
            let restoration = |(item, tally): (usize, &Tally<()>)| {
                let lease = batch.lease(item, sent_at).filter(|_| tally.verdict == Verdict::Won)?;
                Some(Restoration::new(self, lease))
            };
            self.stragglers.spawn(restore(calls, missing, tallies.iter().enumerate().map(restoration).collect()));
        }
        answers
    }

    fn renewed(&self, batch: &Batch, item: usize, tally: &Tally<()>, sent_at: Moment) -> Result<Renewal> {
        let ttl = batch.requests[item].ttl.given;
        match tally.verdict {
            Verdict::Won => Ok(Renewal::new(sent_at, ttl)),
            Verdict::TooLate => Err(self.too_late("renew", ttl)),
            Verdict::Failed => Err(explain(tally, &self.nodes, self.options.node_limit(ttl), self.name(), "renew")),
            Verdict::Refused => {
                if let Some(won) = &batch.grants[item].won {
                    won.votes().end(End::Lost);
                }
                let says = "a majority of the nodes no longer holds the lock for this claim: it expired or was \
                            removed; stop the work that it guards";
                Err(Error::new(ErrorKind::Lost, Effect::None, self.name(), "renew", says))
            }
        }
    }
}

impl Batch {
    /// Adds a renewal, and returns its index.
    fn add(&mut self, redlock: &Redlock, renew: &Renew<'_>) -> Result<usize> {
        let Renew { grant, ttl, last, .. } = *renew;
        let ttl = redlock.ttl(ttl, "renew", &grant.claim.key)?;
        let entry = redlock.entry(&grant.claim, "renew")?;
        let won = WonRound::of(grant);
        if last && let Some(won) = &won {
            won.votes().end(End::LastRenewal);
        }
        self.requests.push(VoteRenewal { entry, round: won.as_ref().map_or(0, |won| won.number), ttl, last });
        self.grants.push(GrantState { won, token: grant.fencing_token });
        Ok(self.requests.len() - 1)
    }

    /// Sends the batch to the node with the index `at`. A vote that does not count is a refusal.
    async fn send(&self, node: &Node, at: usize, report: &UnboundedSender<MissingVote>) -> BatchReplies {
        let replies = node.renew(&self.requests).await.into_iter().zip(&self.grants).enumerate();
        let votes = replies.map(|(item, (reply, GrantState { won, .. }))| {
            let vote = reply?.filter(|&round| won.as_ref().is_none_or(|won| won.votes().counts(at, round)));
            if vote.is_none() {
                let _nobody_restores = report.send(MissingVote { item, node: at });
            }
            Ok(vote.map(drop))
        });
        votes.collect()
    }

    fn lease(&self, item: usize, sent_at: Moment) -> Option<WonLease> {
        let (VoteRenewal { entry, ttl, .. }, GrantState { won, token }) = (&self.requests[item], &self.grants[item]);
        Some(WonLease { won: won.clone()?, entry: Arc::clone(entry), token: *token, ttl: ttl.clone(), sent_at })
    }
}

/// Runs the remaining calls of a batch, and restores each missing vote when its node reports it. Only the items that a
/// majority has renewed have a restoration.
async fn restore(
    calls: Calls<BatchReplies>,
    mut missing: UnboundedReceiver<MissingVote>,
    restorations: Arc<[Option<Restoration>]>,
) {
    let missing = stream::poll_fn(|context| missing.poll_recv(context));
    let restoring = missing.for_each_concurrent(None, |MissingVote { item, node }| {
        let restorations = Arc::clone(&restorations);
        async move {
            if let Some(restoration) = &restorations[item] {
                restoration.restore(node).await;
            }
        }
    });
    join(ask::run_out(calls), restoring).await;
}
