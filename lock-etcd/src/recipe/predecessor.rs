//! Watches the keys that block a waiter, and tells the waiter when to check its position.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use etcd_client::Event;
use lock_core::backend::Stop;
use lock_core::backend::wait::Pace;

use super::answer::{Awaited, Predecessor};
use crate::endpoints::{ActiveWatch, WatchEvent, Watched};
use crate::error::Failure;
use crate::lease::Lease;
use crate::leases::Leases;

/// The pause after a watch has ended, because the next one may end as quickly for the same reason.
const PAUSE: Duration = Duration::from_millis(20);

/// Watches one predecessor of a waiter after another.
pub(super) struct PredecessorWatch<'a> {
    leases: &'a Leases,
    lease: &'a Arc<Lease>,
    current: Option<Watch>,
    pace: Pace,
}

struct Watch {
    watched: Watched,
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
    pub(super) fn new(leases: &'a Leases, lease: &'a Arc<Lease>) -> Self {
        Self { leases, lease, current: None, pace: Pace::new() }
    }

    /// Watches `predecessor`, or reuses the current watch, until the waiter must check its position or leave.
    pub(super) async fn wait(&mut self, predecessor: &Predecessor, stop: &Stop) -> Result<NextStep, Failure> {
        let watched = match &predecessor.awaited {
            Awaited::Key(key) => Watched::Key(key.clone()),
            Awaited::FreePermit { holds, .. } => Watched::Range { start: holds.start.clone(), end: holds.end.clone() },
        };
        let mut watch = match self.current.take().filter(|watch| watch.watched == watched) {
            Some(watch) => watch,
            None => {
                let active = tokio::select! {
                    biased;
                    () = stop.fired() => return Ok(NextStep::Leave),
                    active = self.leases.endpoints.watch_deletions(&watched) => active?,
                };
                self.pace = Pace::new();
                Watch { watched, active }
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
                    // If the heartbeat has had no recent answer, the watch may be dead too.
                    return Ok(if signal.is_proven() { NextStep::Check } else { NextStep::CheckAndWatch });
                }
                turn = self.leases.turn_when_due(self.lease) => turn?,
            };
            // Outside the `select!`, so that the timer cannot cancel this request. Another waiter would have to repeat
            // it.
            self.leases.keep_alive_now(self.lease).await?;
            // The check proves the keep-alive for all waiters under this lease.
            Ok(NextStep::Check)
        });
        let mut deleted = 0;
        loop {
            let event = tokio::select! {
                biased;
                () = stop.fired() => return Ok(NextStep::Leave),
                event = watch.active.events.next() => event,
                () = self.lease.lost() => return Ok(NextStep::Check),
                next = &mut due => return next,
            };
            match event {
                WatchEvent::Deleted(message) => {
                    let Awaited::FreePermit { before, deletions: needed, .. } = predecessor.awaited else {
                        return Ok(NextStep::CheckAndWatch);
                    };
                    // After a compaction, an event may lack the previous state. An early check does no harm.
                    let is_older = |event: &&Event| event.prev_kv().is_none_or(|kv| kv.create_revision() < before);
                    deleted += message.events().iter().filter(is_older).count();
                    if deleted >= needed {
                        return Ok(NextStep::CheckAndWatch);
                    }
                    continue;
                }
                WatchEvent::Started { revision, sent_at } => {
                    signal.prove(sent_at, endpoints.request_timeout());
                    if revision > predecessor.seen_at {
                        // Something was written between the read and the start of the watch, and the watch does not
                        // report it.
                        return Ok(NextStep::Check);
                    }
                    continue;
                }
                // If the server has refused our auth token, the check of the position logs in again.
                WatchEvent::Ended => {}
                WatchEvent::Failed { .. } => endpoints.rotate(watch.active.at),
            }
            tokio::time::sleep(PAUSE).await;
            return Ok(NextStep::CheckAndWatch);
        }
    }
}
