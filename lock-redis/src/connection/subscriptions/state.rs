//! What is known about each channel, and which requests follow from it. There is no I/O here.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use lock_core::Moment;
use lock_core::backend::wait::{PROOF_INTERVAL, Signal};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::{Action, Batch, LINGER, MAX_DELAY, PubSubNode};
use crate::connection::liveness::Liveness;
use crate::error::Failure;

/// The most channels in one request, so that its confirmations arrive within the request timeout.
const BATCH: usize = 512;

/// The first pause after a failed subscription. It doubles each time, up to the interval between two checks of a
/// connection.
const FIRST_PAUSE: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(super) struct State {
    pub(super) channels: HashMap<Arc<str>, Channel>,
    /// The channels that need work: a waiter came, or the subscription has ended.
    pub(super) changed: HashSet<Arc<str>>,
    /// The channels that need work at a later moment: the last attempt failed, or the last waiter left.
    pub(super) deferred: BTreeSet<(Moment, Arc<str>)>,
    /// The number of the last request.
    requests: u64,
    pub(super) worker: Option<JoinHandle<()>>,
    /// When the worker must do its next work.
    pub(super) check_at: Option<Moment>,
    /// Whether the task that receives the pushes has ended. The server may still send them.
    pub(super) are_pushes_lost: bool,
}

impl State {
    pub(super) fn set_due(&mut self) {
        let now = Moment::now();
        self.check_at = Some(self.check_at.map_or(now, |at| at.min(now)));
    }

    /// Whether there is a worker, and it is not late.
    pub(super) fn has_worker(&self) -> bool {
        let is_late = self.check_at.is_some_and(|at| Moment::now() > at.saturating_add(MAX_DELAY));
        self.worker.as_ref().is_some_and(|worker| !worker.is_finished()) && !is_late
    }

    /// Marks each channel without a confirmed subscription as changed, for a new worker. The last worker may have ended
    /// while its request was under way.
    pub(super) fn reset_unconfirmed(&mut self) {
        for (name, channel) in &mut self.channels {
            if !channel.subscribed.is_confirmed() {
                channel.subscribed = Subscribed::No;
                self.changed.insert(Arc::clone(name));
            }
        }
    }

    /// The requests to send now: one for each node that is not in `busy`.
    pub(super) fn batches(&mut self, busy: &HashSet<PubSubNode>, node_of: impl Fn(&str) -> PubSubNode) -> Vec<Batch> {
        // What `retain` does with a channel in `changed`.
        const HANDLED: bool = false;
        const STILL_CHANGED: bool = true;

        while self.deferred.first().is_some_and(|(at, _)| at.remaining().is_zero()) {
            let (_, name) = self.deferred.pop_first().expect("the set is not empty");
            self.changed.insert(name);
        }
        let channels = &mut self.channels;
        let deferred = &mut self.deferred;
        let requests = &mut self.requests;
        let mut batches = HashMap::<PubSubNode, Batch>::new();
        self.changed.retain(|name| {
            let Some(channel) = channels.get_mut(name) else { return HANDLED };
            if let Some(until) = channel.kept_until() {
                deferred.insert((until, Arc::clone(name)));
                return HANDLED;
            }
            let (action, node) = match (&channel.subscribed, channel.waiters, channel.nodes.last()) {
                // The reply to the request marks the channel as changed again, if necessary.
                (Subscribed::Requested(_), ..) | (Subscribed::On(_), 1.., _) => return HANDLED,
                (Subscribed::No, 1.., _) => (Action::Subscribe, node_of(name)),
                (_, 0, Some(node)) => (Action::Unsubscribe, node.clone()),
                (_, 0, None) => {
                    channels.remove(name);
                    return HANDLED;
                }
            };
            if busy.contains(&node) {
                return STILL_CHANGED;
            }
            let batch = batches.entry(node.clone()).or_insert_with(|| {
                *requests += 1;
                Batch { number: *requests, node, action, channels: Vec::new() }
            });
            if batch.action != action || batch.channels.len() == BATCH {
                return STILL_CHANGED;
            }
            if batch.node != PubSubNode::Unknown && !channel.nodes.contains(&batch.node) {
                channel.nodes.push(batch.node.clone());
            }
            channel.subscribed = Subscribed::Requested(batch.number);
            batch.channels.push(Arc::clone(name));
            HANDLED
        });
        batches.into_values().collect()
    }

    /// The channel, if it still waits for the reply to the request with this number.
    fn awaiting(&mut self, name: &str, number: u64) -> Option<&mut Channel> {
        let channel = self.channels.get_mut(name)?;
        matches!(channel.subscribed, Subscribed::Requested(requested) if requested == number).then_some(channel)
    }

    /// Notes that the channel has no subscription after the request with this number, and needs work.
    pub(super) fn mark_unsubscribed(&mut self, name: &Arc<str>, number: u64) {
        if let Some(channel) = self.awaiting(name, number) {
            channel.subscribed = Subscribed::No;
            self.changed.insert(Arc::clone(name));
        }
    }

    /// Applies the reply to a subscription request. Returns the channel if it is now subscribed.
    pub(super) fn settle(
        &mut self,
        name: &Arc<str>,
        number: u64,
        outcome: Result<&Arc<Liveness>, &Failure>,
    ) -> Option<&mut Channel> {
        let channel = self.awaiting(name, number)?;
        if let Ok(liveness) = outcome
            && !liveness.has_ended()
        {
            channel.subscribed = Subscribed::On(Arc::clone(liveness));
            channel.pause = Duration::ZERO;
        } else {
            channel.subscribed = Subscribed::No;
            channel.pause = (channel.pause * 2).clamp(FIRST_PAUSE, PROOF_INTERVAL);
            // The waiters go on without the confirmation, and try again by themselves.
            channel.joining.clear();
            let check_at = Moment::now().saturating_add(channel.pause);
            self.deferred.insert((check_at, Arc::clone(name)));
            return None;
        }
        if channel.waiters == 0 {
            self.changed.insert(Arc::clone(name));
        }
        self.channels.get_mut(name)
    }

    /// Marks the subscription to a channel as ended, so that the worker subscribes again. Wakes its waiters, because
    /// messages may have been missed.
    pub(super) fn end(&mut self, name: &Arc<str>) {
        let Some(channel) = self.channels.get_mut(name) else { return };
        if !matches!(channel.subscribed, Subscribed::No) {
            channel.subscribed = Subscribed::No;
            channel.signal.doubt();
            self.changed.insert(Arc::clone(name));
        }
    }
}

#[derive(Default)]
pub(super) struct Channel {
    pub(super) signal: Arc<Signal>,
    pub(super) waiters: usize,
    pub(super) subscribed: Subscribed,
    /// The nodes that may have the subscription. There can be several: a failed request may have been applied, and an
    /// unsharded subscription stays on its node when the channel's slot moves away.
    pub(super) nodes: Vec<PubSubNode>,
    /// The waiters that wait for the confirmation of the server.
    pub(super) joining: Vec<oneshot::Sender<()>>,
    /// The last pause after a failure, or zero if there was none.
    pub(super) pause: Duration,
    /// When the last waiter left. It stays set until the channel has been checked, so that each channel has only one
    /// entry in `deferred`, however often waiters come and go.
    pub(super) idle_since: Option<Moment>,
}

impl Channel {
    /// Until when the subscription is kept, although it has no waiters.
    fn kept_until(&mut self) -> Option<Moment> {
        let idle_since = self.idle_since.take()?;
        let until = idle_since.saturating_add(LINGER);
        let is_kept = self.waiters == 0 && self.subscribed.is_confirmed() && !until.remaining().is_zero();
        is_kept.then(|| {
            self.idle_since = Some(idle_since);
            until
        })
    }
}

/// Whether waiters can rely on the subscription, and on which connection.
#[derive(Clone, Default)]
pub(super) enum Subscribed {
    #[default]
    No,
    /// The request with this number, which subscribes or unsubscribes, has not been answered yet.
    Requested(u64),
    On(Arc<Liveness>),
}

impl Subscribed {
    pub(super) const fn is_confirmed(&self) -> bool {
        matches!(self, Self::On(_))
    }

    pub(super) fn is_on(&self, liveness: &Arc<Liveness>) -> bool {
        matches!(self, Self::On(on) if Arc::ptr_eq(on, liveness))
    }
}
