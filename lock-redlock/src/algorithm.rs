//! The Redlock algorithm. Source: redis.io, "Distributed Locks with Redis".
//!
//! There are N independent nodes. To acquire a lock, the client
//!
//! 1. reads its clock;
//! 2. asks each node to set the lock's key, if it is free, to a value that only this claim uses
//!    (`SET key value NX PX ttl`). It waits for a node for much less than the ttl;
//! 3. has the lock if a majority, N / 2 + 1, has set the key, and the lease is still valid;
//! 4. may use the lock for the ttl, minus the time that has passed since step 1, minus an allowance for clock drift;
//! 5. otherwise releases the lock on all nodes, including those that have not answered. (Hasp skips a node that has
//!    refused. It also waits until the call to a silent node has ended, so that the release does not overtake the
//!    vote.)
//!
//! To renew a lock, the client restarts the ttl on each node where the key still has its value. A majority must do so
//! while the lease is valid. To release a lock, the client deletes the key on each such node.
//!
//! One request to all nodes is a *round*, and [`Round`] counts its votes. These parts are elsewhere:
//!
//! | part | file |
//! | --- | --- |
//! | the requests to one node | `node.rs` and the Lua scripts |
//! | trying again, after a random pause or a message | `waiter.rs` |
//! | getting the votes that a holder lacks | `restoration.rs` |
//! | fencing tokens, which the published algorithm does not have | `fencing.rs` |

use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::{Claim, Grant, Renew, Renewal, Undone, drift};
use lock_core::{Effect, Error, ErrorKind, Moment, Release, Result};
use lock_redis::Ttl;
use tokio::time::sleep;

use crate::ask::{self, SharedRound, Tally};
use crate::batch::{Batch, Item};
use crate::entry::Entry;
use crate::error::{explain, too_late};
use crate::held_tokens::{HeldToken, HeldTokens};
use crate::latency::Speed;
use crate::merge::{RefusalLog, Refusals};
use crate::node::{Ballot, GrantId};
use crate::nodes::Nodes;
use crate::restoration::Restoration;
use crate::round::{NO_DEADLINE, Round, RoundKind, Verdict};
use crate::settings::Settings;
use crate::votes::End;
use crate::won_round::{WonLease, WonRound};
use crate::{fencing, listeners};

/// How many requests in a row a waiter needs to take a free lock. lock-core uses it to let waiters have a turn.
const REQUESTS_TO_ACQUIRE: u8 = 1;

/// Acquires, renews and releases locks on a majority of the nodes.
#[derive(Debug)]
pub(crate) struct Algorithm {
    pub(crate) nodes: Nodes,
    pub(crate) settings: Settings,
    tokens: HeldTokens,
}

/// Who runs a round that acquires a lock.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Caller {
    Newcomer,
    /// It tries again soon, so it gives up a split vote without waiting for a node that is down. Otherwise two waiters
    /// would keep each other's votes until the node timeout.
    Waiter,
}

/// The result of a round that acquires a lock.
pub(crate) enum Outcome {
    Granted(Grant),
    /// Another claim has the lock, or the clients have split the votes.
    Refused(Refusals),
}

/// The grant that a release ends.
#[derive(Clone)]
struct ReleasedGrant {
    id: GrantId,
    /// The round that won it, whose votes may still be on their way.
    round: SharedRound,
}

impl Algorithm {
    pub(crate) fn new(nodes: Nodes, settings: Settings) -> Self {
        Self { nodes, settings, tokens: HeldTokens::default() }
    }

    /// Runs one round to acquire the lock.
    pub(crate) async fn acquire(&self, claim: &Claim, ttl: &Ttl, entry: &Arc<Entry>, by: Caller) -> Result<Outcome> {
        let Self { nodes, settings, tokens } = self;
        let kept_token =
            if settings.fenced { fencing::token_to_keep(nodes, settings, tokens, claim, entry).await } else { None };
        let round_number = nodes.next_round();

        // Step 1: read the clock.
        let sent_at = Moment::now();
        let node_timeout = nodes.timeout_for(&settings.options, ttl.given);
        let valid_until = valid_until(ttl, sent_at);
        let mut round =
            Round::new(RoundKind::Acquire, nodes.len(), sent_at.saturating_add(node_timeout), Some(valid_until));
        if by == Caller::Waiter {
            (0..nodes.len()).filter(|at| nodes[*at].speed() == Speed::Down).for_each(|at| round.doubt(at));
        }
        let round = SharedRound::new(round);

        // Step 2: ask all nodes at the same time.
        let refusals = Arc::new(RefusalLog::default());
        let mut ballot = Ballot::new(entry, round_number, ttl);
        ballot.is_after_work = claim.is_after_work;
        let ballot = Arc::new(ballot);
        let mut calls = nodes.calls(|nodes, at| {
            let ballot = Arc::clone(&ballot);
            let refusals = Arc::clone(&refusals);
            async move {
                match nodes[at].acquire(&ballot).await? {
                    Ok(reading) => {
                        // A node that has just lost its data votes late, so that the others decide if they can.
                        if let Some(end) = reading.delay_end {
                            Box::pin(sleep(end.min(sent_at.saturating_add(node_timeout / 2)).remaining())).await;
                        }
                        Ok(Some(reading))
                    }
                    Err(refusal) => {
                        refusals.add(at, refusal);
                        Ok(None)
                    }
                }
            }
        });

        // Step 3: count the votes, until the missing ones cannot change the verdict.
        let tally = ask::ask(&round, &mut calls).await;
        tally.silent.iter().for_each(|at| nodes[*at].latency.record_silence());
        let mut restoration = None;
        let outcome = match tally.verdict {
            Verdict::Won => {
                // Step 4: `Locks` counts the holder's deadline from `sent_at`, and subtracts the drift.
                let delay_end = tally.yes.iter().filter_map(|reading| reading.delay_end).max();
                let won = WonRound::new(round_number, round.clone(), delay_end);
                let grant = Grant::new(claim.clone(), sent_at, ttl.given).with_state(Arc::<WonRound>::clone(&won));
                let grant = grant.with_doubt_signal(&nodes.doubt);
                let grant = if settings.fenced {
                    // If the earlier lease has ended meanwhile, another claim may have held the lock.
                    let is_still_held =
                        |token: &_| tokens.get(claim, Moment::now()).is_some_and(|held| held.token == *token);
                    let kept_token = kept_token.filter(is_still_held);
                    let held = |token| HeldToken { token, round: round_number, valid_until };
                    fencing::mint_token(nodes, settings, &ballot, valid_until, &tally.yes, kept_token)
                        .await
                        .inspect(|&token| tokens.add(claim, held(token), sent_at))
                        .inspect_err(|_| round.lock().revoke())
                        .map(|token| grant.with_fencing_token(token))
                } else {
                    Ok(grant)
                };
                grant.map(|grant| {
                    let entry = Arc::clone(entry);
                    let token = grant.fencing_token;
                    let ttl = ttl.clone();
                    let lease = WonLease { won, entry, token, ttl, sent_at, is_last: false };
                    restoration = Some(Restoration::new(nodes, node_timeout, lease));
                    Outcome::Granted(grant)
                })
            }
            Verdict::Refused => Ok(Outcome::Refused(refusals.merge(nodes.len()))),
            Verdict::TooLate => Err(too_late(ttl.given, settings.name(), "acquire")),
            Verdict::Failed => Err(explain(&tally, nodes, node_timeout, settings.name(), "acquire")),
        };

        // Step 5: undo the votes of a lost round, including those that arrive late.
        nodes.settle(round, calls, entry, round_number, move || {
            if let Some(restoration) = restoration {
                restoration.after_acquisition();
            }
        });
        outcome.map_err(|error| error.with_key(&claim.key))
    }

    /// Renews each lock in a round of its own. Each node gets one batch of requests.
    pub(crate) async fn renew(&self, renewals: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        let Self { nodes, settings, tokens } = self;
        let mut batch = Batch::default();
        let added: Vec<_> = renewals.iter().map(|renew| batch.add(settings, renew)).collect();
        let batch = Arc::new(batch);
        let sent_at = Moment::now();
        let round = |item: &Item| {
            let ttl = &item.request.ttl;
            let timeout_at = sent_at.saturating_add(nodes.timeout_for(&settings.options, ttl.given));
            Round::new(RoundKind::Held, nodes.len(), timeout_at, Some(valid_until(ttl, sent_at)))
        };
        let mut sent = batch.send(nodes);
        let tallies = ask::ask_batch(batch.items.iter().map(round).collect(), &mut sent.calls).await;
        let mut decided = batch.items.iter().zip(&tallies);
        let answers = renewals.iter().zip(added).map(|(renew, added)| {
            added?;
            let (item, tally) = decided.next().expect("each valid renewal is an item");
            let answer = self.renewed(item, tally, sent_at);
            if settings.fenced && answer.is_ok() {
                tokens.renewed(renew, valid_until(&item.request.ttl, sent_at));
            }
            answer.map_err(|error| error.with_key(&renew.grant.claim.key))
        });
        let answers = answers.collect();
        batch.restore_missing_votes(sent, &tallies, sent_at, nodes, &settings.options);
        answers
    }

    /// The result of one renewal. The lock is lost only if the nodes say so; silent nodes may still hold it.
    fn renewed(&self, item: &Item, tally: &Tally<()>, sent_at: Moment) -> Result<Renewal> {
        let ttl = item.request.ttl.given;
        let name = self.settings.name();
        match tally.verdict {
            Verdict::Won => Ok(Renewal::new(sent_at, ttl)),
            Verdict::TooLate => Err(too_late(ttl, name, "renew")),
            Verdict::Failed => {
                Err(explain(tally, &self.nodes, self.nodes.timeout_for(&self.settings.options, ttl), name, "renew"))
            }
            Verdict::Refused => {
                item.mark_lost();
                let message = "a majority of the nodes no longer holds the lock for this claim: it expired or was \
                               removed; stop the work that it guards";
                Err(Error::new(ErrorKind::Lost, Effect::None, name, "renew", message))
            }
        }
    }

    /// Releases a lock. It was still held if a majority of the nodes has deleted the key.
    pub(crate) async fn release(&self, grant: &Grant) -> Result<Release> {
        let won = WonRound::of(grant);
        let is_lost = won.as_ref().is_some_and(|won| won.votes().is_lost());
        let released = won.map(|won| {
            won.votes().end(End::Released);
            won.round.lock().mark_released();
            ReleasedGrant { id: GrantId { round: won.number, token: grant.fencing_token }, round: won.round.clone() }
        });
        let yes_if_deleted = |woken| woken;
        let (tally, node_timeout) =
            self.release_all(&grant.claim, grant.ttl, "release", released, yes_if_deleted).await?;
        grant.report_waiters(listeners::estimate_waiters(tally.yes.iter().copied()), REQUESTS_TO_ACQUIRE);
        match tally.verdict {
            Verdict::Won if !is_lost => Ok(Release::Released),
            Verdict::Won | Verdict::Refused => Ok(Release::NotHeld),
            Verdict::Failed | Verdict::TooLate => {
                let error = explain(&tally, &self.nodes, node_timeout, self.settings.name(), "release");
                Err(error.with_key(&grant.claim.key))
            }
        }
    }

    /// Removes the votes of a claim whose acquisition had an unknown outcome.
    pub(crate) async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        // A node's reply counts as a yes whether the key existed or not, because it does not exist now. A majority of
        // such nodes is enough: the votes that may remain on a minority are not a lock.
        let always_yes = |_woken| Some(0);
        let no_grant = None;
        let (tally, node_timeout) = self.release_all(claim, claim.lease.ttl(), "abandon", no_grant, always_yes).await?;
        match tally.verdict {
            // An acquiring request that the network has delayed may still arrive.
            Verdict::Won => Ok(Undone::MayStillLand),
            Verdict::Failed | Verdict::Refused | Verdict::TooLate => {
                Err(explain(&tally, &self.nodes, node_timeout, self.settings.name(), "abandon").with_key(&claim.key))
            }
        }
    }

    /// Deletes the claim's key on every node. If the key existed, the node reports how many waiters it has woken, and
    /// `vote` turns that into its vote. Returns the tally and the node timeout.
    async fn release_all(
        &self,
        claim: &Claim,
        ttl: Duration,
        operation: &'static str,
        grant: Option<ReleasedGrant>,
        vote: fn(Option<u64>) -> Option<u64>,
    ) -> Result<(Tally<u64>, Duration)> {
        let entry = self.settings.entry(claim, operation)?;
        if self.settings.fenced {
            self.tokens.remove(claim);
        }
        let node_timeout = self.nodes.timeout_for(&self.settings.options, ttl);
        let calls = self.nodes.calls(|nodes, at| {
            let entry = Arc::clone(&entry);
            let grant = grant.clone();
            async move {
                let id = grant.as_ref().map(|grant| grant.id);
                let mut released = nodes[at].release(&entry, id, operation).await;
                let has_deleted = matches!(released, Ok(Some(_)));
                // The release may have overtaken a vote that was still on its way.
                if let Some(grant) = grant
                    && grant.round.lock().release_ended(at, has_deleted)
                {
                    released = Box::pin(nodes[at].release(&entry, id, operation)).await;
                }
                released.map(vote)
            }
        });
        Ok((self.nodes.ask(node_timeout, NO_DEADLINE, calls).await, node_timeout))
    }
}

/// The end of the validity, for a round that began at `sent_at`. The validity is the ttl minus 1 % and 2 ms, because
/// clocks run at different rates. The figures come from `redlock-rb`.
pub(crate) fn valid_until(ttl: &Ttl, sent_at: Moment) -> Moment {
    sent_at.saturating_add(ttl.given.saturating_sub(drift(ttl.given)))
}
