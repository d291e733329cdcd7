//! Finds the failovers that have happened while the [watch](super::watch) made only its rare checks.
//!
//! Usually the masters are the same, and most of them confirm that to a [probe](super::probes). Otherwise any number of
//! them may have been replaced, so the seeds and the replicas have a vote, too.

use std::collections::HashSet;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::join;
use futures_util::stream::{FuturesUnordered, StreamExt};
use lock_core::Moment;
use lock_core::backend::timeout;

use super::Cluster;
use super::slots::{Slots, masters_in};
use super::watch::PAUSE;
use crate::connection::transport::failovers;
use crate::error::Failure;
use crate::wire::address::Address;

/// A request for a slow master waits for the catch-up for a tenth of its timeout.
const HEAD_STARTS_PER_TIMEOUT: u32 = 10;

/// What one node has answered.
struct Vote {
    masters: HashSet<Address>,
    slots: Vec<Slots>,
    may_be_outdated: bool,
}

impl Cluster {
    /// Sends `request` after the catch-up, or beside it if the master of `slot` is slow. So a slow cluster costs one
    /// round trip, and not two. The caller must then check that the node which has answered is still the master.
    pub(super) async fn with_catch_up<T>(
        &self,
        slot: Option<u16>,
        request: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let mut catching_up = pin!(self.catch_up());
        if let Ok(caught_up) = timeout(self.options.request_limit / HEAD_STARTS_PER_TIMEOUT, &mut catching_up).await {
            caught_up?;
            return request.await;
        }
        let is_slow = self.known_master(slot).is_some_and(|master| self.topology().is_slow(&master));
        if !is_slow {
            // Such a long catch-up has probably found a failover, so the request would go to the old master.
            catching_up.await?;
            return request.await;
        }
        let (answer, caught_up) = join(request, catching_up).await;
        let answer = answer?;
        caught_up.map_err(|failure| failovers::unconfirmed(&failure))?;
        Ok(answer)
    }

    /// Each request needs this. After a pause, it fails if no node answers.
    pub(super) async fn catch_up(&self) -> Result<(), Failure> {
        if !self.watch.is_current() {
            Box::pin(self.find_masters()).await?;
        }
        self.watch_until(Moment::now().saturating_add(PAUSE));
        Ok(())
    }

    async fn find_masters(&self) -> Result<(), Failure> {
        let limit = self.grown_timeout().unwrap_or(self.options.request_limit);
        let longest_turn = limit.saturating_add(limit / 2);
        let Ok(_turn) = timeout(longest_turn, self.catching_up.take(longest_turn)).await else {
            return Err(self.no_slots_within(limit));
        };
        // Another request may have caught up meanwhile.
        if self.watch.is_current() {
            return Ok(());
        }
        let mut confirmation = pin!(self.are_masters_confirmed(limit));
        match timeout(limit / 4, &mut confirmation).await {
            Ok(true) => {}
            Ok(false) => self.follow_most_nodes(limit).await?,
            Err(_elapsed) => tokio::select! {
                true = confirmation => {}
                followed = self.follow_most_nodes(limit) => followed?,
            },
        }
        self.watch.note_current();
        Ok(())
    }

    /// Whether a majority of the masters confirms the probes, before any of them fails or disagrees.
    async fn are_masters_confirmed(&self, limit: Duration) -> bool {
        let masters = self.known_masters();
        let mut answers: FuturesUnordered<_> =
            masters.iter().map(|master| self.watch.probes.are_confirmed_by(self, master, limit)).collect();
        let majority = masters.len() / 2 + 1;
        for _ in 0..majority {
            if !matches!(answers.next().await, Some(Ok(true))) {
                return false;
            }
        }
        true
    }

    /// Asks all nodes for the slots, and takes the most frequent answer. That needs no majority, because nodes that are
    /// down or have been removed must not stop the locks at the others.
    async fn follow_most_nodes(&self, limit: Duration) -> Result<(), Failure> {
        let ours = self.known_masters();
        let replicas = self.topology().replicas.clone();
        let replicas = replicas.into_iter().map(|replica| self.options.reachable(replica));
        let nodes: HashSet<_> = ours.iter().chain(&self.seeds).cloned().chain(replicas).collect();
        let mut answers: FuturesUnordered<_> =
            nodes.iter().map(|node| async move { (node, self.ask_for_slots(node, limit).await) }).collect();
        let mut votes = Vec::new();
        let mut failed = Vec::new();
        while let Some((node, answer)) = answers.next().await {
            match answer {
                // A node that has just been started or reset.
                Ok(slots) if slots.is_empty() => {}
                Ok(slots) => {
                    let may_be_outdated = self.may_be_outdated(node, &slots);
                    votes.push(Vote { masters: masters_in(&slots), slots, may_be_outdated });
                }
                Err(failure) => failed.push(failure.before_sending().at(&node.to_string().into())),
            }
            if votes.last().is_some_and(|vote| vote.count_in(&votes) > nodes.len() / 2) {
                break;
            }
        }
        // In a tie, new masters beat the known ones, which are from before the pause.
        let winner =
            votes.iter().max_by_key(|vote| (vote.count_in(&votes), !vote.may_be_outdated, vote.masters != ours));
        self.set_slots(&winner.ok_or_else(|| self.no_slots(failed))?.slots);
        Ok(())
    }
}

impl Vote {
    fn count_in(&self, votes: &[Self]) -> usize {
        votes.iter().filter(|other| other.masters == self.masters).count()
    }
}
