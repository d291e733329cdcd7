//! Wakes a waiter when its lock is released. Each node announces a release with a message of its own.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use lock_core::backend::wait::WakeSource;
use lock_core::{Moment, Result};
use lock_redis::Listener;
use tokio::time::timeout;

use crate::node::Node;
use crate::options::RedlockOptions;
use crate::round::majority;

/// This many waiters or more are a *crowd*. A waiter that joins a crowd subscribes on only one node, because each
/// message costs time. If that waiter misses a release, the others still notice it.
const CROWD: u64 = 3;

/// The subscriptions of a waiter, at most one on each node. They end when this is dropped.
///
/// Subscriptions on a majority are enough, because every holder has a vote on one of those nodes. If fewer than
/// `needed` subscriptions are known to be alive, the waiter subscribes on all nodes.
pub(crate) struct Listeners<'a> {
    nodes: &'a [Node],
    options: &'a RedlockOptions,
    node_timeout: Duration,
    channel: &'a str,
    /// For each node, the subscription, if there is one.
    listeners: Vec<OnceLock<Listener>>,
    /// How many live subscriptions the waiter needs: a majority of the nodes, or one if it has joined a crowd.
    needed: AtomicUsize,
    has_woken: AtomicBool,
}

impl<'a> Listeners<'a> {
    pub(crate) fn new(
        nodes: &'a [Node],
        options: &'a RedlockOptions,
        node_timeout: Duration,
        channel: &'a str,
    ) -> Self {
        let listeners = nodes.iter().map(|_| OnceLock::new()).collect();
        let needed = AtomicUsize::new(majority(nodes.len()));
        Self { nodes, options, node_timeout, channel, listeners, needed, has_woken: AtomicBool::new(false) }
    }

    /// Subscribes on the first `needed` nodes of `holding`, which are the nodes that hold the lock. Waits for at most
    /// the node timeout until they confirm. A confirmation wakes its listener, like a message.
    pub(crate) async fn subscribe_on(&self, holding: Vec<usize>, waiters: u64) -> Result<&Self> {
        if waiters >= CROWD {
            self.needed.store(1, Ordering::Relaxed);
        }
        holding.into_iter().take(self.needed.load(Ordering::Relaxed)).for_each(|node| self.subscribe(node));
        let confirmations = self.subscriptions().map(|listener| {
            let woken = listener.woken();
            async {
                if !is_proven(listener.proven_until()) {
                    woken.await;
                }
            }
        });
        let _confirmed_or_late = timeout(self.node_timeout, join_all(confirmations)).await;
        Ok(self)
    }

    /// Subscribes on all nodes if this waiter joined a crowd, but only a few `waiters` remain. A release counts the
    /// waiters only on the majority that answers first. It could miss this waiter's node, and then nobody steps back.
    pub(crate) fn leave_crowd(&self, waiters: u64) {
        if waiters < CROWD && self.needed.load(Ordering::Relaxed) == 1 {
            self.subscribe_on_all();
        }
    }

    fn subscribe_on_all(&self) {
        (0..self.nodes.len()).for_each(|node| self.subscribe(node));
    }

    /// Whether messages have woken the waiter since the last call.
    pub(crate) fn take_woken(&self) -> bool {
        self.has_woken.swap(false, Ordering::Relaxed)
    }

    fn subscriptions(&self) -> impl Iterator<Item = &Listener> {
        self.listeners.iter().filter_map(OnceLock::get)
    }

    fn subscribe(&self, node: usize) {
        if self.listeners[node].get().is_none()
            && let Some(listener) = self.nodes[node].listen(self.channel)
        {
            self.listeners[node].get_or_init(|| listener);
        }
    }
}

impl WakeSource for &Listeners<'_> {
    /// Waits for one message, and then briefly until a majority of the subscribed nodes has sent one. An attempt right
    /// after the first message could fail, because the slower nodes may still hold the lock.
    fn woken(&self) -> impl Future<Output = ()> + Send {
        if !is_proven(self.proven_until()) {
            self.subscribe_on_all();
        }
        let mut messages: FuturesUnordered<_> = self.subscriptions().map(WakeSource::woken).collect();
        let needed = majority(messages.len());
        async move {
            if messages.next().await.is_none() {
                // Without a subscription, only the waiter's own timer starts the next attempt.
                std::future::pending::<()>().await;
            }
            // The other messages may never arrive: they may be lost, or the holder had no vote on those nodes.
            let max_wait = self.options.retry_delay().min(self.node_timeout);
            let _all_or_late = timeout(max_wait, messages.take(needed - 1).count()).await;
            self.has_woken.store(true, Ordering::Relaxed);
        }
    }

    /// Until when at least `needed` subscriptions are known to be alive.
    fn proven_until(&self) -> Option<Moment> {
        let proof = |listener: &OnceLock<Listener>| listener.get().and_then(WakeSource::proven_until);
        let mut proofs: Vec<_> = self.listeners.iter().map(proof).collect();
        // The longest proofs come last, and a node without one sorts first.
        proofs.sort_unstable();
        proofs[proofs.len() - self.needed.load(Ordering::Relaxed)]
    }

    fn releases(&self) -> u64 {
        self.subscriptions().map(WakeSource::releases).max().unwrap_or(0)
    }
}

/// Estimates how many clients wait, from how many each node has `woken`. A crowd is spread over the nodes, so its
/// counts are added. The sum is capped, because it counts a waiter once for each of its subscriptions.
pub(crate) fn estimate_waiters(woken: impl Iterator<Item = u64> + Clone) -> u64 {
    let most = woken.clone().max().unwrap_or(0);
    if most < CROWD { most } else { woken.sum::<u64>().min(2 * most) }
}

/// Whether a subscription is known to be alive now.
fn is_proven(until: Option<Moment>) -> bool {
    until.is_some_and(|until| !until.remaining().is_zero())
}
