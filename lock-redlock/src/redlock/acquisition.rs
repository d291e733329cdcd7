//! The rounds that acquire a lock. A round ends in a grant, or its votes are released.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use lock_core::backend::{Claim, Grant, Inspection};
use lock_core::{Effect, Error, ErrorKind, FencingToken, Moment, Result};
use lock_redis::Ttl;

use super::Redlock;
use super::restoration::{Restoration, WonLease};
use super::won_round::WonRound;
use crate::ask::{self, Calls, SharedRound};
use crate::entry::Entry;
use crate::error::explain;
use crate::lease::valid_until;
use crate::merge;
use crate::mint::{self, Reading};
use crate::node::{Ballot, Refusal};
use crate::round::{Round, RoundKind, Verdict};

/// The result of a round that acquires a lock.
pub(super) enum Outcome {
    Granted(Grant),
    /// Another claim has the lock, or the clients have split the votes.
    Refused(Refusals),
}

/// The refusals of a round that was lost.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    /// The nodes that refused.
    pub(super) nodes: Vec<usize>,
    /// How many clients wait for the lock, as far as the nodes know.
    pub(super) waiters: u64,
    /// The lock, if a majority of the nodes is known to hold it for one claim.
    pub(super) held: Option<Inspection>,
}

impl Refusals {
    fn new(refusals: Vec<(usize, Refusal)>, nodes: usize) -> Self {
        let waiters = refusals.iter().map(|(_, refusal)| refusal.waiters).max().unwrap_or_default();
        let (refusing, holders): (_, Vec<_>) =
            refusals.into_iter().map(|(node, refusal)| (node, Some(refusal.holder))).unzip();
        let held = merge::inspection(&holders, nodes).filter(|seen| seen.held);
        Self { nodes: refusing, waiters, held }
    }
}

impl Redlock {
    /// Runs one round to acquire the lock.
    pub(super) async fn attempt(&self, claim: &Claim, ttl: &Ttl, entry: &Arc<Entry>) -> Result<Outcome> {
        let number = self.rounds.fetch_add(1, Ordering::Relaxed) + 1;
        let sent_at = Moment::now();
        let (limit, valid_until) = (self.options.node_limit(ttl.given), valid_until(ttl, sent_at));
        let round = Round::new(RoundKind::Acquire, self.nodes.len(), sent_at.saturating_add(limit), Some(valid_until));
        let round = SharedRound::new(round);
        let refusals = Arc::new(Mutex::new(Vec::new()));
        let ballot = Arc::new(Ballot::new(entry, number, ttl));
        let mut calls = self.calls(|nodes, at| {
            let (ballot, refusals) = (Arc::clone(&ballot), Arc::clone(&refusals));
            async move {
                let refuse = |refusal| refusals.lock().unwrap_or_else(PoisonError::into_inner).push((at, refusal));
                Ok(nodes[at].acquire(&ballot).await?.map_err(refuse).ok())
            }
        });
        let tally = ask::ask(&round, &mut calls).await;
        let mut restoration = None;
        let answer = match tally.verdict {
            Verdict::Won => {
                let won = WonRound::new(number, round.clone());
                self.granted(claim, ttl, entry, sent_at, &tally.yes, &won).await.map(|grant| {
                    let (entry, token, ttl) = (Arc::clone(entry), grant.fencing_token, ttl.clone());
                    restoration = Some(Restoration::new(self, WonLease { won, entry, token, ttl, sent_at }));
                    Outcome::Granted(grant)
                })
            }
            Verdict::Refused => {
                let refusals = std::mem::take(&mut *refusals.lock().unwrap_or_else(PoisonError::into_inner));
                Ok(Outcome::Refused(Refusals::new(refusals, self.nodes.len())))
            }
            Verdict::TooLate => Err(self.too_late("acquire", ttl.given)),
            Verdict::Failed => Err(explain(&tally, &self.nodes, limit, self.name(), "acquire")),
        };
        self.settle(round, calls, entry, number, restoration);
        answer.map_err(|error| error.with_key(&claim.key))
    }

    /// Makes the grant of a round that was won. With fencing, this mints a token first, and revokes the round if that
    /// fails.
    async fn granted(
        &self,
        claim: &Claim,
        ttl: &Ttl,
        entry: &Arc<Entry>,
        sent_at: Moment,
        readings: &[Reading],
        won: &Arc<WonRound>,
    ) -> Result<Grant> {
        let grant = Grant::new(claim.clone(), sent_at, ttl.given).with_state(Arc::<WonRound>::clone(won));
        if !self.fenced {
            return Ok(grant);
        }
        let token = mint::proposal(readings);
        let calls = self.calls(|nodes, at| {
            let (entry, ttl) = (Arc::clone(entry), ttl.clone());
            async move { nodes[at].mint(&entry, token, &ttl).await }
        });
        let limit = self.options.node_limit(ttl.given);
        let tally = self.ask(limit, Some(valid_until(ttl, sent_at)), calls).await;
        let error = match tally.verdict {
            Verdict::Won => return Ok(grant.with_fencing_token(FencingToken::new(token))),
            Verdict::TooLate => self.too_late("acquire", ttl.given),
            Verdict::Failed => explain(&tally, &self.nodes, limit, self.name(), "acquire"),
            Verdict::Refused => {
                let says = "the lock was lost, or another claim stored an equal or greater fencing token, before this claim's token \
                            was stored; try again";
                Error::new(ErrorKind::Unavailable, Effect::Unknown, self.name(), "acquire", says)
            }
        };
        won.round.lock().revoke();
        Err(error)
    }

    /// Runs the remaining calls of a round in the background, and releases the votes that must be undone. If the
    /// round has made a grant, `restoration` then gets the votes that are missing.
    fn settle(
        &self,
        round: SharedRound,
        calls: Calls<Option<Reading>>,
        entry: &Arc<Entry>,
        number: u64,
        restoration: Option<Restoration>,
    ) {
        if calls.is_empty() && !round.lock().has_undo() {
            if let Some(restoration) = restoration {
                restoration.after_acquisition();
            }
            return;
        }
        // Otherwise, other clients may have seen this claim as the holder, and wait for its release.
        let is_refused = round.lock().verdict() == Some(Verdict::Refused);
        let (nodes, entry) = (Arc::clone(&self.nodes), Arc::clone(entry));
        let undo = move |at: usize| -> BoxFuture<'static, ()> {
            let (nodes, entry) = (Arc::clone(&nodes), Arc::clone(&entry));
            Box::pin(async move {
                if let Err(error) = nodes[at].undo(&entry, number, !is_refused).await {
                    // Only the kind, because the text may contain the key.
                    tracing::debug!(error = ?error.kind(), "a vote could not be released; it ends with its ttl");
                }
            })
        };
        let mut rest = Box::pin(async move {
            ask::settle(round, calls, undo).await;
            if let Some(restoration) = restoration {
                restoration.after_acquisition();
            }
        });
        // Send the releases that are due now, before the caller's next requests to these nodes.
        if (&mut rest).now_or_never().is_none() {
            self.stragglers.spawn(rest);
        }
    }
}
