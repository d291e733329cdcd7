//! Attempts to connect or to log in, which go on when their caller gives up.
//!
//! A login may take longer than a request may wait. If it ended with its caller, no call would ever get through.

use std::sync::Arc;

use lock_core::backend::timeout;
use lock_core::backend::wait::Turn;
use tokio::sync::{oneshot, watch};

use crate::error::{Failure, explain};
use crate::options::Limits;

/// The attempts to reach one goal. The first one that succeeds ends the others, and so does a drop.
pub(crate) struct Attempts {
    limits: Limits,
    /// One attempt starts in each request limit, because a login with a password is expensive for the server. It does
    /// not wait for the earlier ones, because their connections may be dead.
    turn: Arc<Turn>,
    /// Counts how often all attempts were ended.
    round: watch::Sender<u64>,
}

impl Attempts {
    pub(crate) fn new(limits: Limits) -> Self {
        Self { limits, turn: Arc::default(), round: watch::Sender::default() }
    }

    /// The argument of [`run`](Self::run). Read it before you find out that an attempt is needed.
    pub(crate) fn round(&self) -> u64 {
        *self.round.borrow()
    }

    /// Runs `attempt` in a task, for at most the connect limit. Succeeds as soon as `round` is over.
    pub(crate) async fn run<F>(&self, round: u64, attempt: F) -> Result<(), Failure>
    where
        F: Future<Output = Result<(), Failure>> + Send + 'static,
    {
        let (Limits { request, connect }, turn, rounds) = (self.limits, Arc::clone(&self.turn), self.round.clone());
        let (mut caller, outcome) = oneshot::channel();
        let mut current = rounds.subscribe();
        let attempting = async move {
            let _turn = tokio::select! {
                biased;
                () = caller.closed() => return,
                turn = turn.take(request) => turn,
            };
            match timeout(connect, attempt).await.unwrap_or(Err(Failure::NotConnected(connect))) {
                Ok(()) => rounds.send_modify(|round| *round += 1),
                Err(failure) => {
                    if let Err(failure) = caller.send(failure) {
                        let error = explain(failure, "connect");
                        tracing::debug!(%error, "an attempt failed after its caller had given up");
                    }
                }
            }
        };
        tokio::spawn(async move {
            tokio::select! {
                biased;
                _ = current.wait_for(|current| *current != round) => {}
                () = attempting => {}
            }
        });
        match outcome.await {
            Ok(failure) => Err(failure),
            Err(_ended) if self.round() != round => Ok(()),
            // The runtime is shutting down, and runs no task.
            Err(_ended) => std::future::pending().await,
        }
    }

    /// Ends the attempts that are running.
    pub(crate) fn end(&self) {
        self.round.send_modify(|round| *round += 1);
    }
}

impl Drop for Attempts {
    fn drop(&mut self) {
        self.end();
    }
}
