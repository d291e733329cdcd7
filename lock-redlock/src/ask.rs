//! Collects the replies of the nodes to one round until the round has a verdict. The calls that have not ended by then
//! stay with the caller, which runs them to their end in the background.
//!
//! A call that asks for a vote returns `Some` for a yes, with whatever else the node has said, and `None` for a no.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use lock_core::backend::timeout;
use lock_core::{Error, Moment, Result};

use crate::round::{Reply, Round, Verdict};

/// The calls to the nodes of one round that have not ended. Each returns the index of its node, and the reply.
pub(crate) type Calls<T> = FuturesUnordered<BoxFuture<'static, (usize, Result<T>)>>;

/// A round that its grant shares with the calls that are still running.
#[derive(Clone, Debug)]
pub(crate) struct SharedRound(Arc<Mutex<Round>>);

impl SharedRound {
    pub(crate) fn new(round: Round) -> Self {
        Self(Arc::new(Mutex::new(round)))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Round> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The replies that had arrived when the verdict was reached.
#[derive(Debug)]
pub(crate) struct Tally<T> {
    pub(crate) verdict: Verdict,
    /// The content of each positive reply.
    pub(crate) yes: Vec<T>,
    pub(crate) no: usize,
    /// The nodes whose calls failed, each with its error.
    pub(crate) failures: Vec<(usize, Error)>,
    /// The nodes that did not reply within the timeout.
    pub(crate) silent: Vec<usize>,
}

/// The replies to a round that has no verdict yet.
struct Replies<T> {
    yes: Vec<T>,
    no: usize,
    failures: Vec<(usize, Error)>,
}

impl<T> Replies<T> {
    const fn new() -> Self {
        Self { yes: Vec::new(), no: 0, failures: Vec::new() }
    }

    fn add(&mut self, node: usize, reply: Result<Option<T>>) {
        match reply {
            Ok(Some(said)) => self.yes.push(said),
            Ok(None) => self.no += 1,
            Err(error) => self.failures.push((node, error)),
        }
    }

    fn tally(self, round: &Round) -> Tally<T> {
        let (verdict, silent) = round.outcome().expect("all nodes have replied, or the round has timed out");
        Tally { verdict, yes: self.yes, no: self.no, failures: self.failures, silent }
    }
}

/// Waits until the round has a verdict, which is at the latest when it times out.
pub(crate) async fn ask<T>(round: &SharedRound, calls: &mut Calls<Option<T>>) -> Tally<T> {
    let mut replies = Replies::new();
    let timeout_at = round.lock().timeout_at();
    let receiving = async {
        while round.lock().verdict().is_none()
            && let Some((node, reply)) = calls.next().await
        {
            round.lock().answered(node, vote(&reply), Moment::now());
            replies.add(node, reply);
        }
    };
    if timeout(timeout_at.remaining(), receiving).await.is_err() {
        round.lock().time_passed(Moment::now().max(timeout_at));
    }
    replies.tally(&round.lock())
}

/// Receives the late replies of a round, and releases the votes that must be undone.
pub(crate) async fn settle<T>(
    round: SharedRound,
    mut calls: Calls<Option<T>>,
    undo: impl Fn(usize) -> BoxFuture<'static, ()> + Send,
) {
    let mut undoing = FuturesUnordered::new();
    loop {
        while let Some(node) = round.lock().next_undo() {
            undoing.push(undo(node));
        }
        tokio::select! {
            Some((node, reply)) = calls.next() => round.lock().answered(node, vote(&reply), Moment::now()),
            Some(()) = undoing.next() => {}
            else => return,
        }
    }
}

/// One node's reply to each item of a batch.
pub(crate) type BatchReplies = Vec<Result<Option<()>>>;

/// Waits for the verdict of each of several rounds. Each node gets one batch with an item for each round.
pub(crate) async fn ask_batch(mut rounds: Vec<Round>, calls: &mut Calls<BatchReplies>) -> Vec<Tally<()>> {
    let mut received: Vec<_> = rounds.iter().map(|_| Replies::new()).collect();
    while let Some((first, timeout_at)) = first_timeout(&rounds) {
        let receiving = async {
            while rounds[first].verdict().is_none()
                && let Some((node, replies)) = calls.next().await
            {
                let now = Moment::now();
                let replies = replies.unwrap_or_else(|error| vec![Err(error); rounds.len()]);
                for ((round, received), reply) in rounds.iter_mut().zip(&mut received).zip(replies) {
                    round.answered(node, vote(&reply), now);
                    received.add(node, reply);
                }
            }
        };
        if timeout(timeout_at.remaining(), receiving).await.is_err() {
            let now = Moment::now().max(timeout_at);
            rounds.iter_mut().for_each(|round| round.time_passed(now));
        }
    }
    received.into_iter().zip(&rounds).map(|(received, round)| received.tally(round)).collect()
}

/// Among the rounds without a verdict, the one that times out first, and when it does.
fn first_timeout(rounds: &[Round]) -> Option<(usize, Moment)> {
    let open = rounds.iter().enumerate().filter(|(_, round)| round.verdict().is_none());
    open.map(|(at, round)| (at, round.timeout_at())).min_by_key(|&(_, timeout_at)| timeout_at)
}

/// Collects the nodes' replies, each with its node's index, until all nodes have replied, the replies
/// `suffice`, or `timeout_at` has passed.
pub(crate) async fn gather<T>(
    timeout_at: Moment,
    calls: &mut Calls<T>,
    suffice: impl Fn(&[(usize, Result<T>)]) -> bool + Send + Sync,
) -> Vec<(usize, Result<T>)> {
    let mut replies = Vec::new();
    let receiving = async {
        while !suffice(&replies)
            && let Some(reply) = calls.next().await
        {
            replies.push(reply);
        }
    };
    let _all_or_late = timeout(timeout_at.remaining(), receiving).await;
    replies
}

/// Makes [`gather`] wait for every node.
pub(crate) fn none_suffice<T>(_replies: &[(usize, Result<T>)]) -> bool {
    false
}

/// Runs calls to their end and ignores their results: only their effect on the nodes matters.
pub(crate) async fn finish<T>(mut calls: Calls<T>) {
    while calls.next().await.is_some() {}
}

fn vote<T>(reply: &Result<Option<T>>) -> Reply {
    match reply {
        Ok(Some(_)) => Reply::Yes,
        Ok(None) => Reply::No,
        Err(error) => Reply::Failed(error.effect()),
    }
}
