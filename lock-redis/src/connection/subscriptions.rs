//! Subscriptions, one per channel, managed by one task, the worker. The worker also checks that the connections are
//! alive, with one request per connection. The reply is a *proof*: for a while, the waiters may rely on being woken.
//! A failure on one node or channel does not delay the others.
//!
//! A subscription outlives its last waiter by [`LINGER`], because a client often waits for the same lock again soon.

mod state;

use std::collections::HashSet;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use lock_core::Moment;
use lock_core::backend::wait::{PROOF_INTERVAL, Signal};
use redis::{FromRedisValue, PushInfo, PushKind};
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinHandle;

use self::state::{State, Subscribed};
use crate::connection::hand_overs::HandOvers;
use crate::connection::liveness::Liveness;
use crate::error::Failure;
use crate::wire::address::Address;

/// How late the worker may be before another task replaces it. Its runtime may have stopped.
pub(super) const MAX_DELAY: Duration = Duration::from_secs(1);

/// How long a subscription is kept after its last waiter has left.
const LINGER: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(crate) struct Subscriptions {
    state: Mutex<State>,
    /// Wakes the worker, because there is work.
    pub(super) work: Notify,
    /// The waiters of fair locks. Their messages name one claim.
    pub(crate) hand_overs: Arc<HandOvers>,
}

/// The reply to a [`PubSubCommand`](crate::wire::pubsub_command::PubSubCommand).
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

/// A request that subscribes to some channels of one node, or unsubscribes from them.
pub(super) struct Batch {
    /// Lets a channel recognise the reply that it waits for.
    pub(super) number: u64,
    pub(super) node: PubSubNode,
    pub(super) action: Action,
    pub(super) channels: Vec<Arc<str>>,
}

/// What a [`Batch`] does with its channels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Subscribe,
    Unsubscribe,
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

    /// How many waiters share the subscription to a channel, if there is one. The server counts it as one receiver.
    pub(crate) fn waiters(&self, name: &str) -> Option<usize> {
        self.state()
            .channels
            .get(name)
            .filter(|channel| channel.subscribed.is_confirmed())
            .map(|channel| channel.waiters)
    }

    pub(crate) fn has_waiters(&self) -> bool {
        self.state().channels.values().any(|channel| channel.waiters > 0)
    }

    /// Adds a waiter to a channel, and returns at once. The waiter is woken when the server confirms the subscription.
    pub(crate) fn add(self: &Arc<Self>, name: &str) -> Subscription {
        let (subscription, _confirmed) = self.register(name);
        subscription
    }

    /// Adds a waiter to a channel. Returns a receiver for the confirmation, if the waiter should wait for it.
    pub(super) fn register(self: &Arc<Self>, name: &str) -> (Subscription, Option<oneshot::Receiver<()>>) {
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
                let Some(Ok(name)) = texts.next() else { return };
                let is_hand_over = matches!(texts.next(), Some(Ok(message)) if self.hand_overs.deliver(&message));
                if !is_hand_over && let Some(channel) = self.state().channels.get(&*name) {
                    channel.signal.wake_after_release();
                }
            }
            // This confirms our own request, or another user of the connection has unsubscribed, or the slot of the
            // channel has moved. In each case the subscription has ended.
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

    /// Marks the subscriptions to these channels as ended, so that the worker subscribes again. Wakes their waiters,
    /// because messages may have been missed.
    pub(crate) fn ended(&self, has_ended: impl Fn(&str) -> bool) {
        self.end_where(|name, _| has_ended(name));
    }

    /// Like [`ended`](Self::ended), for all subscriptions on a connection that is lost.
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

    /// Wakes the worker, because there is work.
    fn wake(&self, state: &mut State) {
        state.set_due();
        self.work.notify_one();
    }

    /// Notes that no push arrives from now on, even if the server confirms subscriptions.
    pub(crate) fn pushes_ended(&self) {
        self.state().are_pushes_lost = true;
        self.end_where(|_, _| true);
    }

    /// Spawns a worker if there is none, or if the last one has ended or is late.
    pub(super) fn ensure_worker(&self, spawn: impl FnOnce() -> JoinHandle<()>) {
        let mut state = self.state();
        if !state.channels.is_empty() && !state.has_worker() {
            if let Some(late_worker) = state.worker.take() {
                late_worker.abort();
            }
            state.check_at = None;
            state.reset_unconfirmed();
            state.worker = Some(spawn());
        }
    }

    /// The requests to send now, or `None` if there are no channels left and the worker can end.
    pub(super) fn next_batches(
        &self,
        busy: &HashSet<PubSubNode>,
        node_of: impl Fn(&str) -> PubSubNode,
    ) -> Option<Vec<Batch>> {
        let state = &mut *self.state();
        let batches = state.batches(busy, node_of);
        if state.channels.is_empty() && busy.is_empty() {
            // Cleared while `state` is locked, so that the next waiter starts a new worker.
            state.worker = None;
            return None;
        }
        Some(batches)
    }

    /// One channel for each connection that has subscriptions.
    pub(super) fn sample_channels(&self) -> Vec<Arc<str>> {
        let state = self.state();
        let mut seen = HashSet::new();
        let of_each = state.channels.iter().filter(|(_, channel)| match &channel.subscribed {
            Subscribed::On(liveness) => seen.insert(Arc::as_ptr(liveness)),
            Subscribed::No | Subscribed::Requested(_) => false,
        });
        of_each.map(|(name, _)| Arc::clone(name)).collect()
    }

    /// When the worker must do its next work: when the next deferred channel is due, or at `prove_at`.
    pub(super) fn next_check(&self, prove_at: Moment) -> Moment {
        let state = &mut *self.state();
        let check_at = state.deferred.first().map_or(prove_at, |(at, _)| prove_at.min(*at));
        state.check_at = Some(check_at);
        check_at
    }

    /// Applies the reply to a batch that was sent at `sent_at`, or its failure.
    pub(super) fn answered(
        &self,
        batch: &Batch,
        answer: Result<Option<PubSubReply>, Failure>,
        sent_at: Moment,
        limit: Duration,
    ) {
        if let Err(failure) = &answer {
            tracing::debug!(error = ?failure, channels = batch.channels.len(), "{:?} failed", batch.action);
        }
        match batch.action {
            Action::Subscribe => self.joined(batch, &answer, sent_at, limit),
            Action::Unsubscribe => self.left(batch, answer.ok().flatten().as_ref()),
        }
    }

    /// Applies the reply to a ping that was sent at `sent_at`. A failure is only logged, because the proof from the
    /// last successful ping expires by itself.
    pub(super) fn ping_answered(&self, answer: Result<Option<PubSubReply>, Failure>, sent_at: Moment, limit: Duration) {
        if let Err(failure) = &answer {
            tracing::debug!(error = ?failure, channels = 1, "Ping failed");
        }
        let state = self.state();
        if let Ok(Some(PubSubReply { liveness, outcomes })) = answer
            && outcomes.iter().all(Result::is_ok)
            && !state.are_pushes_lost
        {
            let proven = state.channels.values().filter(|channel| channel.subscribed.is_on(&liveness));
            proven.for_each(|channel| channel.signal.prove(sent_at, limit));
        }
    }

    fn joined(&self, batch: &Batch, answer: &Result<Option<PubSubReply>, Failure>, sent_at: Moment, limit: Duration) {
        let state = &mut *self.state();
        let are_pushes_lost = state.are_pushes_lost;
        for (at, name) in batch.channels.iter().enumerate() {
            let outcome = match answer {
                Ok(Some(reply)) if at < reply.outcomes.len() => reply.outcomes[at].as_ref().map(|()| &reply.liveness),
                // The request only found the node of the channel, so the subscription itself comes next.
                Ok(_) => {
                    state.mark_unsubscribed(name, batch.number);
                    continue;
                }
                Err(failure) => Err(failure),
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

    /// Applies the result of a request that unsubscribes. It is repeated only after a temporary refusal. If there was
    /// no reply, either the request still arrives, or the subscription ends with its connection.
    fn left(&self, batch: &Batch, reply: Option<&PubSubReply>) {
        // A full server refuses each command inside a transaction.
        const TEMPORARY: [&str; 5] = ["OOM", "BUSY", "LOADING", "TRYAGAIN", "CLUSTERDOWN"];

        let state = &mut *self.state();
        for (at, name) in batch.channels.iter().enumerate() {
            state.mark_unsubscribed(name, batch.number);
            let Some(channel) = state.channels.get_mut(name) else { continue };
            channel.pause = Duration::ZERO;
            let failure = reply.and_then(|reply| reply.outcomes.get(at)?.as_ref().err());
            let is_temporary = failure.is_some_and(|failure| TEMPORARY.iter().any(|code| failure.is_server_code(code)));
            if !is_temporary {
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
            let end = now.saturating_add(LINGER);
            state.deferred.insert((end, Arc::clone(&self.channel)));
            if state.check_at.is_none_or(|check_at| end < check_at) {
                // The worker would sleep past `end`.
                self.subscriptions.wake(state);
            }
        }
    }
}

#[cfg(test)]
#[path = "../tests/subscriptions.rs"]
mod tests;
