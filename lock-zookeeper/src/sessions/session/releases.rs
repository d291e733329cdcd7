//! Lets the releases of a session share a transaction, which deletes all their nodes or none.
//!
//! If a node is gone, or the server refuses to delete one, each release is sent alone and gets its own answer.

use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::batch::{Batches, Outcome};
use lock_core::backend::timeout;
use tokio::sync::Semaphore;
use zookeeper_client::MultiWriteError;

use super::Session;
use crate::error::{Failure, is_answer};

/// While this many requests are in flight, further releases wait and form a batch. A busy server answers one request at
/// a time, so releases would otherwise seldom be ready at the same moment.
const MAX_IN_FLIGHT: usize = 8;

/// The longest that a batch waits, because the server or the tasks of the requests in flight may be stalled.
const LONGEST_WAIT: Duration = Duration::from_millis(20);

pub(crate) struct Releases {
    /// Collects the paths of nodes.
    collected: Batches<Vec<String>, Result<BatchAnswer, Failure>>,
    turns: Arc<Semaphore>,
}

/// What a shared transaction has done.
#[derive(Clone, Copy)]
enum BatchAnswer {
    Deleted,
    /// It has deleted nothing, so each release needs a request of its own.
    SendAlone,
}

impl Releases {
    pub(super) fn new() -> Self {
        Self { collected: Batches::default(), turns: Arc::new(Semaphore::new(MAX_IN_FLIGHT)) }
    }

    /// Deletes the node at `path` in a batch, or else by running `alone`. Returns whether the node existed.
    pub(crate) async fn delete(
        &self,
        session: &Arc<Session>,
        path: &str,
        alone: impl Future<Output = Result<bool, Failure>> + Send,
    ) -> Result<bool, Failure> {
        let turn = async { Ok(timeout(LONGEST_WAIT, Arc::clone(&self.turns).acquire_owned()).await) };
        let send = |paths: Vec<String>, turn| {
            let session = Arc::clone(session);
            async move {
                let _held_until_the_reply = turn;
                vec![delete_all(&session, &paths).await; paths.len()]
            }
        };
        let running = self.collected.enter();
        let Ok::<_, !>(outcome) = running.in_turn(path.len(), |all| all.push(path.into()), turn, send).await;
        match outcome {
            Outcome::Alone(_held_until_the_reply) => alone.await,
            Outcome::Answered(answer) => match answer? {
                BatchAnswer::Deleted => Ok(true),
                BatchAnswer::SendAlone => alone.await,
            },
        }
    }
}

async fn delete_all(session: &Session, paths: &[String]) -> Result<BatchAnswer, Failure> {
    let call = session.call().await?;
    let mut transaction = call.client().new_multi_writer();
    for path in paths {
        transaction.add_delete(path, None)?;
    }
    match call.replies(transaction.commit()).await? {
        Ok(_) => call.check(Ok(BatchAnswer::Deleted)),
        Err(MultiWriteError::OperationFailed { .. }) => Ok(BatchAnswer::SendAlone),
        Err(MultiWriteError::RequestFailed { source }) if is_answer(&source) => Ok(BatchAnswer::SendAlone),
        Err(MultiWriteError::RequestFailed { source }) => call.check(Err(source)),
    }
}
