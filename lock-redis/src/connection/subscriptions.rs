//! Subscriptions, one per channel, managed by one task, the owner. The owner also checks that the connections are
//! alive, with one request per connection. A failure on one node or channel does not delay the others.
//!
//! A subscription outlives its last waiter by [`KEPT`], because a client that waits for a lock often does so again soon.

mod owner;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use lock_core::Moment;
use lock_core::backend::wait::{PROOF_INTERVAL, Signal};
use redis::{FromRedisValue, PushInfo, PushKind};
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinHandle;

use crate::connection::hand_overs::HandOvers;
use crate::connection::liveness::Liveness;
use crate::error::Failure;
use crate::wire::address::Address;
use crate::wire::pubsub_command::PubSubCommand;

/// The most channels in one request, so that its confirmations arrive within the request limit.
const BATCH: usize = 512;

/// How late the owner may be before another task replaces it. Its runtime may have stopped.
const MAX_DELAY: Duration = Duration::from_secs(1);

/// How long a subscription is kept after its last waiter has left.
const KEPT: Duration = Duration::from_secs(1);

/// The first pause after a failed subscription. It doubles each time, up to the interval between two checks of a
/// connection.
const FIRST_PAUSE: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(crate) struct Subscriptions {
    state: Mutex<State>,
    /// Wakes the owner, because there is work.
    work: Notify,
    /// The waiters of fair locks, which messages name.
    pub(crate) hand_overs: Arc<HandOvers>,
}

#[derive(Default)]
struct State {
    channels: HashMap<Arc<str>, Channel>,
    /// The channels that need work: a waiter came, or the subscription has ended.
    changed: HashSet<Arc<str>>,
    /// The channels that need work at a later moment: the last attempt failed, or the last waiter left.
    deferred: BTreeSet<(Moment, Arc<str>)>,
    /// The number of the last request.
    requests: u64,
    owner: Option<JoinHandle<()>>,
    /// When the owner must do its next work.
    check_at: Option<Moment>,
    /// Whether the task that receives the pushes has ended. The server may still send them.
    are_pushes_lost: bool,
}

#[derive(Default)]
struct Channel {
    signal: Arc<Signal>,
    waiters: usize,
    subscribed: Subscribed,
    /// The nodes that may have the subscription. A failed request may have been applied, and a node keeps a channel that
    /// is not sharded when its slot moves away.
    nodes: Vec<PubSubNode>,
    /// The waiters that wait for the confirmation of the server.
    joining: Vec<oneshot::Sender<()>>,
    /// The last pause after a failure, or zero if there was none.
    pause: Duration,
    /// When the last waiter left. It stays set until the channel has been checked, so that each channel has only one
    /// entry in `deferred`, however often waiters come and go.
    idle_since: Option<Moment>,
}

impl Channel {
    /// Until when the subscription is kept, although it has no waiters.
    fn kept_until(&mut self) -> Option<Moment> {
        let idle_since = self.idle_since.take()?;
        let until = idle_since.saturating_add(KEPT);
        let is_kept = self.waiters == 0 && self.subscribed.is_confirmed() && !until.remaining().is_zero();
        is_kept.then(|| {
            self.idle_since = Some(idle_since);
            until
        })
    }
}

/// Whether waiters can rely on the subscription, and on which connection.
#[derive(Clone, Default)]
enum Subscribed {
    #[default]
    No,
    /// The request with this number, which subscribes or unsubscribes, has not been answered yet.
    Requested(u64),
    On(Arc<Liveness>),
}

impl Subscribed {
    const fn is_confirmed(&self) -> bool {
        matches!(self, Self::On(_))
    }

    fn is_on(&self, liveness: &Arc<Liveness>) -> bool {
        matches!(self, Self::On(on) if Arc::ptr_eq(on, liveness))
    }
}

/// The reply to a [`PubSubCommand`].
pub(crate) struct PubSubReply {
    /// The liveness of the connection that was used.
    pub(crate) liveness: Arc<Liveness>,
    /// The outcome for each channel, in their order.
    pub(crate) outcomes: Vec<Result<(), Failure>>,
}

/// The server that sends the messages of a channel.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum PubSubNode {
    /// The only server.
    Single,
    /// A node of a cluster.
    At(Address),
    /// A node of a cluster that has to be found first.
    Unknown,
}

/// A request for some channels of one node.
struct Batch {
    number: u64,
    node: PubSubNode,
    command: PubSubCommand,
    channels: Vec<Arc<str>>,
}

impl State {
    /// Notes that there is work now.
    fn set_due(&mut self) {
        let now = Moment::now();
        self.check_at = Some(self.check_at.map_or(now, |at| at.min(now)));
    }

    /// Whether there is an owner, and it is not late.
    fn is_owned(&self) -> bool {
        let is_late = self.check_at.is_some_and(|at| Moment::now() > at.saturating_add(MAX_DELAY));
        self.owner.as_ref().is_some_and(|owner| !owner.is_finished()) && !is_late
    }

    /// Marks each channel without a confirmed subscription as changed, for a new owner. The last owner may have ended
    /// while its request was under way.
    fn reset_unconfirmed(&mut self) {
        for (name, channel) in &mut self.channels {
            if !channel.subscribed.is_confirmed() {
                channel.subscribed = Subscribed::No;
                self.changed.insert(Arc::clone(name));
            }
        }
    }

    /// The requests to send now: one for each node that is not in `busy`.
    fn batches(&mut self, busy: &HashSet<PubSubNode>, node_of: impl Fn(&str) -> PubSubNode) -> Vec<Batch> {
        while self.deferred.first().is_some_and(|(at, _)| at.remaining().is_zero()) {
            let (_, name) = self.deferred.pop_first().expect("the set is not empty");
            self.changed.insert(name);
        }
        let (channels, deferred, requests) = (&mut self.channels, &mut self.deferred, &mut self.requests);
        let mut batches = HashMap::<PubSubNode, Batch>::new();
        self.changed.retain(|name| {
            let Some(channel) = channels.get_mut(name) else { return false };
            if let Some(until) = channel.kept_until() {
                deferred.insert((until, Arc::clone(name)));
                return false;
            }
            let (command, node) = match (&channel.subscribed, channel.waiters, channel.nodes.last()) {
                // The reply to the request marks the channel as changed again, if necessary.
                (Subscribed::Requested(_), ..) | (Subscribed::On(_), 1.., _) => return false,
                (Subscribed::No, 1.., _) => (PubSubCommand::Subscribe, node_of(name)),
                (_, 0, Some(node)) => (PubSubCommand::Unsubscribe, node.clone()),
                (_, 0, None) => {
                    channels.remove(name);
                    return false;
                }
            };
            if busy.contains(&node) {
                return true;
            }
            let batch = batches.entry(node.clone()).or_insert_with(|| {
                *requests += 1;
                Batch { number: *requests, node, command, channels: Vec::new() }
            });
            if batch.command != command || batch.channels.len() == BATCH {
                return true;
            }
            if batch.node != PubSubNode::Unknown && !channel.nodes.contains(&batch.node) {
                channel.nodes.push(batch.node.clone());
            }
            channel.subscribed = Subscribed::Requested(batch.number);
            batch.channels.push(Arc::clone(name));
            false
        });
        batches.into_values().collect()
    }

    /// The channel, if it still waits for the reply to the request with this number.
    fn awaiting(&mut self, name: &str, number: u64) -> Option<&mut Channel> {
        let channel = self.channels.get_mut(name)?;
        matches!(channel.subscribed, Subscribed::Requested(requested) if requested == number).then_some(channel)
    }

    /// Notes that the channel has no subscription after the request with this number, and needs work.
    fn mark_unsubscribed(&mut self, name: &Arc<str>, number: u64) {
        if let Some(channel) = self.awaiting(name, number) {
            channel.subscribed = Subscribed::No;
            self.changed.insert(Arc::clone(name));
        }
    }

    /// Applies the reply to a subscription request. Returns the channel if it is now subscribed.
    fn settle(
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

    /// Notes that the subscription to a channel has ended. Wakes its waiters, because messages may have been missed,
    /// and has the channel subscribed again.
    fn end(&mut self, name: &Arc<str>) {
        let Some(channel) = self.channels.get_mut(name) else { return };
        if !matches!(channel.subscribed, Subscribed::No) {
            channel.subscribed = Subscribed::No;
            channel.signal.doubt();
            self.changed.insert(Arc::clone(name));
        }
    }
}

impl Subscriptions {
    /// Adds a waiter to a channel that is subscribed already. Needs no request.
    pub(crate) fn rejoin(self: &Arc<Self>, name: impl FnOnce() -> String) -> Option<Subscription> {
        let mut state = self.state();
        if state.channels.is_empty() {
            return None;
        }
        let name = Arc::from(name());
        let channel = state.channels.get_mut(&name).filter(|channel| channel.subscribed.is_confirmed())?;
        channel.waiters += 1;
        let signal = Arc::clone(&channel.signal);
        Some(Subscription { channel: name, signal, subscriptions: Arc::clone(self) })
    }

    /// Adds a waiter to a channel. Its signal is proven, and then woken, when the server has confirmed the subscription.
    pub(crate) fn add(self: &Arc<Self>, name: &str) -> Subscription {
        self.register(name).0
    }

    /// Adds a waiter to a channel. Returns a receiver for the confirmation, if the waiter should wait for it.
    fn register(self: &Arc<Self>, name: &str) -> (Subscription, Option<oneshot::Receiver<()>>) {
        let mut state = self.state();
        let name = state.channels.get_key_value(name).map_or_else(|| Arc::from(name), |(name, _)| Arc::clone(name));
        let channel = state.channels.entry(Arc::clone(&name)).or_default();
        channel.waiters += 1;
        let is_deferred = !channel.pause.is_zero();
        let confirmed = (!channel.subscribed.is_confirmed() && !is_deferred).then(|| {
            let (sender, receiver) = oneshot::channel();
            channel.joining.push(sender);
            receiver
        });
        let signal = Arc::clone(&channel.signal);
        if confirmed.is_some() {
            state.changed.insert(Arc::clone(&name));
            self.wake(&mut state);
        }
        (Subscription { channel: name, signal, subscriptions: Arc::clone(self) }, confirmed)
    }

    /// Handles a push of the server. It does not block.
    pub(crate) fn pushed(&self, push: PushInfo) {
        let mut texts = push.data.into_iter().map(String::from_redis_value);
        match push.kind {
            PushKind::Message | PushKind::SMessage => {
                if let Some(Ok(name)) = texts.next()
                    && !texts.next().is_some_and(|message| message.is_ok_and(|text| self.hand_overs.deliver(&text)))
                    && let Some(channel) = self.state().channels.get(&*name)
                {
                    channel.signal.wake();
                }
            }
            // The reply to our own request. Or another user of the connection has unsubscribed. Or the slot of the
            // channel has moved, which ends its subscriptions.
            PushKind::Unsubscribe | PushKind::SUnsubscribe => {
                let state = &mut *self.state();
                if let Some(Ok(name)) = texts.next()
                    && let Some((name, _)) = state.channels.get_key_value(&*name)
                {
                    let name = Arc::clone(name);
                    state.end(&name);
                    self.wake(state);
                }
            }
            _ => {}
        }
    }

    /// Notes that the subscriptions to these channels have ended. Wakes their waiters, because messages may have been
    /// missed, and has the channels subscribed again.
    pub(crate) fn ended(&self, has_ended: impl Fn(&str) -> bool) {
        self.end_where(|name, _| has_ended(name));
    }

    /// Does the same for all subscriptions on a connection that has ended.
    pub(crate) fn lost(&self, liveness: &Arc<Liveness>) {
        self.end_where(|_, subscribed| subscribed.is_on(liveness));
    }

    fn end_where(&self, has_ended: impl Fn(&str, &Subscribed) -> bool) {
        let state = &mut *self.state();
        let ended = state.channels.iter().filter(|(name, channel)| has_ended(name, &channel.subscribed));
        let ended: Vec<_> = ended.map(|(name, _)| Arc::clone(name)).collect();
        ended.iter().for_each(|name| state.end(name));
        self.wake(state);
    }

    /// Wakes the owner, because there is work.
    fn wake(&self, state: &mut State) {
        state.set_due();
        self.work.notify_one();
    }

    /// Notes that no push arrives from now on, even if the server confirms subscriptions.
    pub(crate) fn pushes_ended(&self) {
        self.state().are_pushes_lost = true;
        self.end_where(|_, _| true);
    }

    /// When the owner must do its next work: when the next deferred channel is due, or at `prove_at`.
    fn next_check(&self, prove_at: Moment) -> Moment {
        let state = &mut *self.state();
        let check_at = state.deferred.first().map_or(prove_at, |(at, _)| prove_at.min(*at));
        state.check_at = Some(check_at);
        check_at
    }

    /// Applies the reply to a request that was sent at `sent_at`, or its failure.
    fn answered(&self, batch: &Batch, answer: Result<Option<PubSubReply>, Failure>, sent_at: Moment, limit: Duration) {
        if let Err(failure) = &answer {
            tracing::debug!(error = ?failure, channels = batch.channels.len(), "{:?} failed", batch.command);
        }
        match batch.command {
            PubSubCommand::Subscribe => self.joined(batch, &answer, sent_at, limit),
            PubSubCommand::Unsubscribe => self.left(batch, answer.ok().flatten().as_ref()),
            // If this request fails, the last proof expires when its reply is overdue.
            PubSubCommand::Ping => {
                let state = self.state();
                if let Ok(Some(PubSubReply { liveness, outcomes })) = answer
                    && outcomes.iter().all(Result::is_ok)
                    && !state.are_pushes_lost
                {
                    let proven = state.channels.values().filter(|channel| channel.subscribed.is_on(&liveness));
                    proven.for_each(|channel| channel.signal.prove(sent_at, limit));
                }
            }
        }
    }

    fn joined(&self, batch: &Batch, answer: &Result<Option<PubSubReply>, Failure>, sent_at: Moment, limit: Duration) {
        let state = &mut *self.state();
        let are_pushes_lost = state.are_pushes_lost;
        let outcome_of = |at: usize| match answer {
            Ok(Some(PubSubReply { liveness, outcomes })) => outcomes.get(at)?.as_ref().map(|()| liveness).into(),
            Ok(None) => None,
            Err(failure) => Some(Err(failure)),
        };
        for (at, name) in batch.channels.iter().enumerate() {
            // The request only found the node of the channel, so the subscription itself comes next.
            let Some(outcome) = outcome_of(at) else {
                state.mark_unsubscribed(name, batch.number);
                continue;
            };
            if let Some(channel) = state.settle(name, batch.number, outcome) {
                channel.joining.drain(..).for_each(|joining| {
                    let _gone = joining.send(());
                });
                if !are_pushes_lost {
                    channel.signal.prove(sent_at, limit);
                }
                // For waiters that were subscribed before the connection was lost: messages may have been missed.
                channel.signal.wake();
            }
        }
    }

    /// Applies the end of a request that unsubscribes. Only a refusal that passes is worth another one: a request without
    /// a reply still arrives, or the subscription ends with its connection.
    fn left(&self, batch: &Batch, reply: Option<&PubSubReply>) {
        // A full server refuses each command inside a transaction.
        const PASSING: [&str; 5] = ["OOM", "BUSY", "LOADING", "TRYAGAIN", "CLUSTERDOWN"];

        let state = &mut *self.state();
        for (at, name) in batch.channels.iter().enumerate() {
            state.mark_unsubscribed(name, batch.number);
            let Some(channel) = state.channels.get_mut(name) else { continue };
            channel.pause = Duration::ZERO;
            let failure = reply.and_then(|reply| reply.outcomes.get(at)?.as_ref().err());
            if !failure.is_some_and(|failure| PASSING.iter().any(|code| failure.is_server_code(code))) {
                channel.nodes.retain(|node| *node != batch.node);
            } else if channel.waiters == 0 {
                state.changed.remove(name);
                state.deferred.insert((Moment::now().saturating_add(PROOF_INTERVAL), Arc::clone(name)));
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Subscriptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscriptions").field("channels", &self.state().channels.len()).finish_non_exhaustive()
    }
}

/// One waiter's share of a subscription.
pub(crate) struct Subscription {
    channel: Arc<str>,
    signal: Arc<Signal>,
    subscriptions: Arc<Subscriptions>,
}

impl AsRef<Signal> for Subscription {
    fn as_ref(&self) -> &Signal {
        &self.signal
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let state = &mut *self.subscriptions.state();
        let Some(channel) = state.channels.get_mut(&self.channel) else { return };
        channel.waiters -= 1;
        if channel.waiters > 0 {
            return;
        }
        if !channel.subscribed.is_confirmed() {
            state.changed.insert(Arc::clone(&self.channel));
            return self.subscriptions.wake(state);
        }
        let now = Moment::now();
        if channel.idle_since.replace(now).is_none() {
            let end = now.saturating_add(KEPT);
            state.deferred.insert((end, Arc::clone(&self.channel)));
            if state.check_at.is_none_or(|check_at| end < check_at) {
                // So that the owner plans its next work again.
                self.subscriptions.wake(state);
            }
        }
    }
}

#[cfg(test)]
mod tests;
