//! Waits for the lock. Each waiter watches only the key before its own.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use etcd_client::{EventType, ResponseHeader, WatchResponse};
use lock_core::Moment;
use lock_core::backend::Stop;
use lock_core::backend::wait::Pace;

use crate::diagnosis::{EXPIRED, OUTDATED};
use crate::endpoints::ActiveWatch;
use crate::error::Failure;
use crate::queue_entry::{Position, Predecessor, QueueEntry};

/// The pause after a watch has ended, because the next one may end as quickly for the same reason.
const PAUSE: Duration = Duration::from_millis(20);

/// How a wait ended.
#[derive(Clone, Copy, Debug)]
pub(crate) enum WaitOutcome {
    /// Our key, which has this create revision, is the first.
    First(i64),
    /// The driver has stopped the wait, and our key is deleted.
    Stopped,
    /// Our key is gone, so the claim has left the queue.
    Gone,
}

/// A watch on the key before ours.
struct PredecessorWatch {
    key: Vec<u8>,
    /// Just before the watch was requested.
    sent_at: Moment,
    active: ActiveWatch,
}

/// What a waiter does next.
#[derive(Clone, Copy, Debug)]
enum NextStep {
    /// Leave the queue.
    Leave,
    /// Check the position, and keep the watch if the predecessor is still the same.
    Check,
    /// Check the position, and start a new watch.
    CheckAndWatch,
}

impl QueueEntry<'_> {
    /// Waits until our key is the first. Also keeps the lease alive, because the keeper renews only grants.
    pub(crate) async fn wait(&self, mut position: Position, stop: &Stop) -> Result<WaitOutcome, Failure> {
        let (mut current, mut pace) = (None::<PredecessorWatch>, Pace::new());
        loop {
            let (revision, predecessor) = match position {
                Position::Behind { revision, predecessor } => (revision, predecessor),
                Position::First { revision, .. } => return Ok(WaitOutcome::First(revision)),
                Position::NotQueued | Position::Gone | Position::Abandoned | Position::KeyInUse => {
                    return Ok(WaitOutcome::Gone);
                }
            };
            let next = match current.take().filter(|watch| watch.key == predecessor.key) {
                Some(watch) => self.listen(watch, &predecessor, &mut pace, stop).await?,
                None => tokio::select! {
                    biased;
                    () = stop.fired() => (NextStep::Leave, None),
                    watch = self.watch(&predecessor) => {
                        pace = Pace::new();
                        self.listen(watch?, &predecessor, &mut pace, stop).await?
                    }
                },
            };
            current = match next {
                (NextStep::Leave, _) => {
                    self.leave(revision).await?;
                    return Ok(WaitOutcome::Stopped);
                }
                (NextStep::Check, watch) => watch,
                (NextStep::CheckAndWatch, _) => None,
            };
            position = self.check_position(revision).await?;
        }
    }

    async fn watch(&self, predecessor: &Predecessor) -> Result<PredecessorWatch, Failure> {
        let sent_at = Moment::now();
        let active = self.endpoints.watch_deletions(&predecessor.key, false).await?;
        Ok(PredecessorWatch { key: predecessor.key.clone(), sent_at, active })
    }

    /// Waits until there is something to do, and keeps the lease alive. Checks the position from time to time, because
    /// a connection can die silently.
    async fn listen(
        &self,
        mut watch: PredecessorWatch,
        predecessor: &Predecessor,
        pace: &mut Pace,
        stop: &Stop,
    ) -> Result<(NextStep, Option<PredecessorWatch>), Failure> {
        let signal = Arc::clone(&watch.active.signal);
        let mut sleep = pin!(pace.sleep(&signal, None));
        loop {
            let message = tokio::select! {
                biased;
                () = stop.fired() => return Ok((NextStep::Leave, None)),
                message = watch.active.events.message() => message,
                () = self.lease.lost() => return Ok((NextStep::Check, Some(watch))),
                () = &mut sleep => {
                    // Without a proof, the watch may be dead too.
                    let is_proven = signal.is_proven();
                    return Ok(if is_proven { (NextStep::Check, Some(watch)) } else { (NextStep::CheckAndWatch, None) });
                }
                kept = self.leases.keep_alive_when_due(&self.lease) => {
                    kept?;
                    // The check proves the keep-alive for all waiters under this lease.
                    return Ok((NextStep::Check, Some(watch)));
                }
            };
            match message {
                Ok(Some(message)) if has_deletion(&message) => return Ok((NextStep::CheckAndWatch, None)),
                Ok(Some(message)) if message.canceled() => {
                    tracing::debug!(
                        reason = message.cancel_reason(),
                        "the watch was cancelled; checking the queue again"
                    );
                    // The check replaces a token that the server refuses.
                    if ![EXPIRED, OUTDATED].iter().any(|words| message.cancel_reason().contains(words)) {
                        self.endpoints.rotate(watch.active.at);
                    }
                }
                Ok(Some(message)) => {
                    let begun_at = message.header().map_or(i64::MAX, ResponseHeader::revision);
                    if message.created() {
                        signal.prove(watch.sent_at, self.endpoints.limit());
                    }
                    if message.created() && begun_at > predecessor.seen_at {
                        // Something was written between the read and the start of the watch, and the watch does not
                        // report it.
                        return Ok((NextStep::Check, Some(watch)));
                    }
                    continue;
                }
                Ok(None) => self.endpoints.rotate(watch.active.at),
                Err(error) => {
                    tracing::debug!(%error, "the watch ended; checking the queue again");
                    self.endpoints.rotate(watch.active.at);
                }
            }
            tokio::time::sleep(PAUSE).await;
            return Ok((NextStep::CheckAndWatch, None));
        }
    }
}

fn has_deletion(message: &WatchResponse) -> bool {
    message.events().iter().any(|event| event.event_type() == EventType::Delete)
}
