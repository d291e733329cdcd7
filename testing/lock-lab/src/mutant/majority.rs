//! Flaws in what counts as a majority.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use lock_core::backend::wait::{self, Attempt};
use lock_core::backend::{Claim, Grant, Renew, Renewal, Stop, async_trait};
use lock_core::{Moment, Result};
use lock_redlock::Redlock;
use lock_redlock::lab::{renew_vote, undo_vote, vote};
use lock_stores::flawed::{Flaw, SharedBackend, lost, with_flaw};
use lock_stores::redis::connect;
use tokio::time::timeout;

use crate::mutant::Mutant;
use crate::strategy::endpoint::Endpoint;
use crate::strategy::kind::Kind;

pub(super) const ALL: &[Mutant] = &[MAJORITY_OF_ANSWERS, NO_VALIDITY, HALF_UNDONE];

/// A majority of the nodes that answer is not enough: in a partitioned network, each side can have one.
const MAJORITY_OF_ANSWERS: Mutant = Mutant {
    name: "mutant-redlock-answered",
    summary: "like redlock, but a majority of the nodes that have answered is enough",
    kind: Kind::Redlock,
    connect: |endpoint| with_vote_flaw(endpoint, VoteFlaw::MajorityOfAnswers).boxed(),
    flaw: "a client that reaches only a minority of the nodes gets the lock",
    detected_by: &["S44minority", "S32"],
};

/// This leaves out step 3 of redis.io's algorithm, and counts the lease from the end of the vote. redsync did so for
/// extensions until its pull request 71.
const NO_VALIDITY: Mutant = Mutant {
    name: "mutant-redlock-no-validity",
    summary: "like redlock, but the client ignores how long a majority took to answer",
    kind: Kind::Redlock,
    connect: |endpoint| with_vote_flaw(endpoint, VoteFlaw::IgnoreTime).boxed(),
    flaw: "the client gets a lock that has already expired on its nodes",
    detected_by: &["C3", "S32"],
};

/// redis.io: a client that failed to get the lock must unlock all instances, "even the instances it believed it was not
/// able to lock".
const HALF_UNDONE: Mutant = Mutant {
    name: "mutant-redlock-half-undone",
    summary: "like redlock, but a failed acquire is undone only on nodes that reported a grant",
    kind: Kind::Redlock,
    connect: |endpoint| with_vote_flaw(endpoint, VoteFlaw::UndoOnlyGrants).boxed(),
    flaw: "nodes whose replies were lost refuse every client until their entries end",
    detected_by: &["S25"],
};

/// Which flaw the vote has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum VoteFlaw {
    MajorityOfAnswers,
    IgnoreTime,
    UndoOnlyGrants,
}

async fn with_vote_flaw(endpoint: &Endpoint, flaw: VoteFlaw) -> Result<SharedBackend> {
    let redlock = Arc::new(connect::redlock(endpoint).await?);
    Ok(with_flaw(Arc::<Redlock>::clone(&redlock), FlawedVote { redlock, nodes: endpoint.urls.len(), flaw }))
}

struct FlawedVote {
    redlock: Arc<Redlock>,
    nodes: usize,
    flaw: VoteFlaw,
}

impl FlawedVote {
    /// The nodes' answers. None if a node does not answer in time.
    async fn ask(&self, votes: impl Iterator<Item = BoxFuture<'_, Result<bool>>>) -> Vec<Option<bool>> {
        // Five seconds are longer than every lease that ends in a scenario.
        let limit = Duration::from_millis(if self.flaw == VoteFlaw::IgnoreTime { 5_000 } else { 500 });
        join_all(votes.map(|vote| async move { timeout(limit, vote).await.ok()?.ok() })).await
    }

    fn is_enough(&self, votes: &[Option<bool>]) -> bool {
        let yes = votes.iter().filter(|vote| **vote == Some(true)).count();
        let answered = votes.iter().flatten().count();
        let of = if self.flaw == VoteFlaw::MajorityOfAnswers { answered } else { votes.len() };
        yes > of / 2
    }

    fn counts_from(&self, sent_at: Moment) -> Moment {
        if self.flaw == VoteFlaw::IgnoreTime { Moment::now() } else { sent_at }
    }

    async fn attempt(&self, claim: &Claim) -> Result<Attempt> {
        let ttl = claim.lease.ttl();
        let sent_at = Moment::now();
        let votes = self.ask((0..self.nodes).map(|node| vote(&self.redlock, node, claim).boxed())).await;
        if self.is_enough(&votes) {
            return Ok(Attempt::Granted(Grant::new(claim.clone(), self.counts_from(sent_at), ttl)));
        }
        let is_undone = |vote: &Option<bool>| self.flaw != VoteFlaw::UndoOnlyGrants || *vote == Some(true);
        let undone = (0..self.nodes).filter(|&node| is_undone(&votes[node]));
        self.ask(undone.map(|node| undo_vote(&self.redlock, node, claim).boxed())).await;
        Ok(Attempt::Busy { remaining: None })
    }

    async fn renew_one(&self, renew: &Renew<'_>) -> Result<Renewal> {
        let (claim, sent_at) = (&renew.grant.claim, Moment::now());
        let votes =
            self.ask((0..self.nodes).map(|node| renew_vote(&self.redlock, node, claim, renew.ttl).boxed())).await;
        if self.is_enough(&votes) { Ok(Renewal::new(self.counts_from(sent_at), renew.ttl)) } else { Err(lost()) }
    }
}

#[async_trait]
impl Flaw for FlawedVote {
    async fn try_acquire(&self, _: &SharedBackend, claim: &Claim) -> Result<Option<Grant>> {
        Ok(match self.attempt(claim).await? {
            Attempt::Granted(grant) => Some(grant),
            Attempt::Busy { .. } => None,
        })
    }

    async fn acquire(&self, _: &SharedBackend, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        wait::poll(stop, Duration::from_millis(100), || self.attempt(claim)).await
    }

    async fn renew(&self, _: &SharedBackend, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        join_all(batch.iter().map(|renew| self.renew_one(renew))).await
    }
}
