//! Watches the keys that are in a waiter's way, and tells the waiter when to check its position.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use etcd_client::{Event, EventType, ResponseHeader, WatchOptions, WatchResponse};
use lock_core::Moment;
use lock_core::backend::Stop;
use lock_core::backend::wait::Pace;

use super::answer::{Awaited, Predecessor};
use crate::diagnosis::{EXPIRED, OUTDATED};
use crate::endpoints::ActiveWatch;
use crate::error::Failure;
use crate::lease::Lease;
use crate::leases::Leases;

/// The pause after a watch has ended, because the next one may end as quickly for the same reason.
const PAUSE: Duration = Duration::from_millis(20);

/// Watches one predecessor of a waiter after another.
pub(super) struct PredecessorWatch<'a> {
    leases: &'a Leases,
    lease: &'a Lease,
    current: Option<Watch>,
    pace: Pace,
}

/// A watch on what is in our way.
struct Watch {
    /// The key, or the start of the range.
    key: Vec<u8>,
    /// Just before the watch was requested.
    sent_at: Moment,
    active: ActiveWatch,
}

/// What a waiter does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NextStep {
    /// Leave the queue.
    Leave,
    /// Check the position, and keep the watch if the predecessor is still the same.
    Check,
    /// Check the position, and start a new watch.
    CheckAndWatch,
}

impl<'a> PredecessorWatch<'a> {
    pub(super) fn new(leases: &'a Leases, lease: &'a Lease) -> Self {
        Self { leases, lease, current: None, pace: Pace::new() }
    }

    /// Watches `predecessor`, unless the last watch is on it, and waits until there is something to do.
    pub(super) async fn wait(&mut self, predecessor: &Predecessor, stop: &Stop) -> Result<NextStep, Failure> {
        let (key, options) = match &predecessor.awaited {
            Awaited::Key(key) => (&**key, WatchOptions::new()),
            // Only the previous state of a deleted key has its create revision.
            Awaited::Room { holds, .. } => (&*holds.start, WatchOptions::new().with_range(&*holds.end).with_prev_key()),
        };
        let mut watch = match self.current.take().filter(|watch| watch.key == key) {
            Some(watch) => watch,
            None => {
                let sent_at = Moment::now();
                let active = tokio::select! {
                    biased;
                    () = stop.fired() => return Ok(NextStep::Leave),
                    active = self.leases.endpoints.watch_deletions(key, options) => active?,
                };
                self.pace = Pace::new();
                Watch { key: key.to_owned(), sent_at, active }
            }
        };
        let next = self.listen(&mut watch, predecessor, stop).await?;
        self.current = (next == NextStep::Check).then_some(watch);
        Ok(next)
    }

    /// Reads the events, and keeps the lease alive. Asks for a check of the position from time to time, because a
    /// connection can die silently.
    async fn listen(&mut self, watch: &mut Watch, predecessor: &Predecessor, stop: &Stop) -> Result<NextStep, Failure> {
        let endpoints = &self.leases.endpoints;
        let signal = Arc::clone(&watch.active.signal);
        let mut due = pin!(async {
            let _turn = tokio::select! {
                biased;
                () = self.pace.sleep(&signal, None) => {
                    // Without a proof, the watch may be dead too.
                    return Ok(if signal.is_proven() { NextStep::Check } else { NextStep::CheckAndWatch });
                }
                turn = self.leases.turn_when_due(self.lease) => turn?,
            };
            // The end of the sleep must not drop this request, or another waiter would send it again.
            self.leases.keep_alive_now(self.lease).await?;
            // The check proves the keep-alive for all waiters under this lease.
            Ok(NextStep::Check)
        });
        let mut deleted = 0;
        loop {
            let message = tokio::select! {
                biased;
                () = stop.fired() => return Ok(NextStep::Leave),
                message = watch.active.events.message() => message,
                () = self.lease.lost() => return Ok(NextStep::Check),
                next = &mut due => return next,
            };
            match message {
                Ok(Some(message)) if deletions(&message).next().is_some() => {
                    let Awaited::Room { before, deletions: needed, .. } = predecessor.awaited else {
                        return Ok(NextStep::CheckAndWatch);
                    };
                    // After a compaction, an event may lack the previous state. An early check does no harm.
                    let is_older = |event: &&Event| event.prev_kv().is_none_or(|kv| kv.create_revision() < before);
                    deleted += deletions(&message).filter(is_older).count();
                    if deleted >= needed {
                        return Ok(NextStep::CheckAndWatch);
                    }
                    continue;
                }
                Ok(Some(message)) if message.canceled() => {
                    tracing::debug!(
                        reason = message.cancel_reason(),
                        "the watch was cancelled; checking the queue again"
                    );
                    // The check replaces a token that the server refuses.
                    if ![EXPIRED, OUTDATED].iter().any(|words| message.cancel_reason().contains(words)) {
                        endpoints.rotate(watch.active.at);
                    }
                }
                Ok(Some(message)) => {
                    let begun_at = message.header().map_or(i64::MAX, ResponseHeader::revision);
                    if message.created() {
                        signal.prove(watch.sent_at, endpoints.limit());
                    }
                    if message.created() && begun_at > predecessor.seen_at {
                        // Something was written between the read and the start of the watch, and the watch does not
                        // report it.
                        return Ok(NextStep::Check);
                    }
                    continue;
                }
                Ok(None) => endpoints.rotate(watch.active.at),
                Err(error) => {
                    tracing::debug!(%error, "the watch ended; checking the queue again");
                    endpoints.rotate(watch.active.at);
                }
            }
            tokio::time::sleep(PAUSE).await;
            return Ok(NextStep::CheckAndWatch);
        }
    }
}

fn deletions(message: &WatchResponse) -> impl Iterator<Item = &Event> {
    message.events().iter().filter(|event| event.event_type() == EventType::Delete)
}
