//! Requests to a single node, for the fault lab, which counts the votes in ways that are wrong on purpose.

use std::time::Duration;

use lock_core::Result;
use lock_core::backend::Claim;

use crate::Redlock;
use crate::algorithm::Algorithm;
use crate::node::{Ballot, GrantId, VoteRenewal};

/// The number of every round. One number is enough, because the lab undoes a round before it starts the next one.
const ROUND: u64 = 1;

/// Asks a node to vote for this claim, and returns whether it does.
pub async fn vote(redlock: &Redlock, node: usize, claim: &Claim) -> Result<bool> {
    let Algorithm { nodes, settings, .. } = &redlock.algorithm;
    let ttl = settings.ttl(claim.lease.ttl(), "acquire", &claim.key)?;
    let ballot = Ballot::new(&settings.entry(claim, "acquire")?, ROUND, &ttl);
    Ok(nodes[node].acquire(&ballot).await?.is_ok())
}

/// Asks a node to renew its vote, and returns whether it does.
pub async fn renew_vote(redlock: &Redlock, node: usize, claim: &Claim, ttl: Duration) -> Result<bool> {
    let Algorithm { nodes, settings, .. } = &redlock.algorithm;
    let entry = settings.entry(claim, "renew")?;
    let ttl = settings.ttl(ttl, "renew", &claim.key)?;
    let grant = GrantId { round: ROUND, token: None };
    let votes = nodes[node].renew(&[VoteRenewal { entry, grant, ttl, last: false }]).await;
    votes.into_iter().next().expect("each item has a result").map(|vote| vote.is_some())
}

/// Releases a node's vote, and returns whether there was one.
pub async fn undo_vote(redlock: &Redlock, node: usize, claim: &Claim) -> Result<bool> {
    let Algorithm { nodes, settings, .. } = &redlock.algorithm;
    Ok(nodes[node].release(&*settings.entry(claim, "acquire")?, None, "acquire").await?.is_some())
}
