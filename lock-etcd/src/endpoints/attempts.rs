//! Attempts to connect or to log in, which continue when their caller gives up.
//!
//! A login may take longer than the request timeout. If it were cancelled with its caller, it would never finish.

use std::sync::Arc;

use lock_core::backend::timeout;
use lock_core::backend::wait::Turn;
use tokio::sync::{oneshot, watch};

use crate::error::{Failure, explain};
use crate::options::Timeouts;

/// Concurrent attempts to connect, or to log in. All are cancelled when one succeeds, or when this value is dropped.
pub(crate) struct Attempts {
    timeouts: Timeouts,
    /// Delays a new attempt while another is running, because a login with a password is expensive for the server. The
    /// delay ends after the request timeout, because the running attempt's connection may be dead.
    turn: Arc<Turn>,
    /// Grows whenever an attempt succeeds or all attempts are cancelled.
    round: watch::Sender<u64>,
}

impl Attempts {
    pub(crate) fn new(timeouts: Timeouts) -> Self {
        Self { timeouts, turn: Arc::default(), round: watch::Sender::default() }
    }

    /// The round to pass to [`run`](Self::run). Read it before you check whether an attempt is needed, so that `run`
    /// notices another caller's success in between.
    pub(crate) fn round(&self) -> u64 {
        *self.round.borrow()
    }

    /// Runs `attempt` in a task, for at most the connect timeout. Succeeds as soon as `round` is over.
    pub(crate) async fn run<F>(&self, round: u64, attempt: F) -> Result<(), Failure>
    where
        F: Future<Output = Result<(), Failure>> + Send + 'static,
    {
        let Timeouts { request, connect } = self.timeouts;
        let turn = Arc::clone(&self.turn);
        let rounds = self.round.clone();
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
