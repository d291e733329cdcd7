//! One lease, its uses, and the grants to notify when it is lost.

use std::collections::HashMap;
use std::ops::Deref;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use lock_core::Moment;
use lock_core::backend::LossSignal;
use lock_core::backend::wait::Turn;
use tokio::sync::Notify;

use crate::endpoints::KeepAlive;
use crate::error::Failure;

/// How many abandoned claims one lease may have. After that, new claims use a new lease, and the tombstones end with
/// the old one.
const MAX_TOMBSTONES: u32 = 1_000;

/// The default of `--max-txn-ops`.
const KEYS_PER_CHECK: usize = 128;

/// A lease on the server, and what we know about it.
#[derive(Debug)]
pub(crate) struct Lease {
    pub(crate) id: i64,
    /// The ttl that we asked for, in seconds.
    pub(crate) seconds: i64,
    /// The ttl that the server granted.
    pub(crate) granted: Duration,
    kind: LeaseKind,
    /// Taken for each keep-alive, so that only one is in flight.
    pub(crate) keep_alive_turn: Turn,
    liveness: Mutex<Liveness>,
    kept_alive: Notify,
    marked: AtomicBool,
    tombstones: AtomicU32,
    keys_per_check: AtomicUsize,
    lost: LossSignal,
    subscribers: Mutex<LossSubscribers>,
    uses: AtomicUsize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaseKind {
    /// The lease that all renewed grants with the same ttl share.
    Session,
    /// The own lease of one fixed grant.
    Fixed,
}

/// What the answer to a transaction shows about the last keep-alive before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Proof {
    /// No keep-alive has been answered yet. The ttl counts from the creation of the lease, which went through consensus
    /// and so needs no proof.
    NotNeeded,
    /// Both were answered in the same raft term, so the ttl counts from the keep-alive.
    SameTerm,
    /// The terms are not known to be the same, so the keep-alive does not count.
    OtherTerm,
}

impl Proof {
    /// Fails if there is a keep-alive that does not count.
    pub(crate) const fn check(self) -> Result<(), Failure> {
        match self {
            Self::NotNeeded | Self::SameTerm => Ok(()),
            Self::OtherTerm => Err(Failure::LeaderChanged),
        }
    }
}

/// What is known about the lease's remaining life.
#[derive(Clone, Copy, Debug)]
struct Liveness {
    /// The send time of the last request that is proven to have restarted the ttl.
    since: Moment,
    /// The last keep-alive that was answered.
    kept: Option<KeepAlive>,
}

/// One use of a lease, by a claim that is being acquired or by a grant. A lease in use is not revoked.
#[derive(Debug)]
pub(crate) struct LeaseUse {
    lease: Arc<Lease>,
}

impl LeaseUse {
    pub(crate) fn of(lease: &Arc<Lease>) -> Self {
        lease.uses.fetch_add(1, Ordering::AcqRel);
        Self { lease: Arc::clone(lease) }
    }
}

impl Deref for LeaseUse {
    type Target = Arc<Lease>;

    fn deref(&self) -> &Arc<Lease> {
        &self.lease
    }
}

impl Drop for LeaseUse {
    fn drop(&mut self) {
        self.lease.uses.fetch_sub(1, Ordering::AcqRel);
    }
}

/// The signals to fire when the lease has ended.
#[derive(Debug, Default)]
struct LossSubscribers {
    last_id: u64,
    signals: HashMap<u64, LossSignal>,
}

impl Lease {
    pub(crate) fn new(id: i64, seconds: i64, granted: Duration, kind: LeaseKind, sent_at: Moment) -> Self {
        Self {
            id,
            seconds,
            granted,
            kind,
            keep_alive_turn: Turn::default(),
            liveness: Mutex::new(Liveness { since: sent_at, kept: None }),
            kept_alive: Notify::new(),
            marked: AtomicBool::new(false),
            tombstones: AtomicU32::new(0),
            keys_per_check: AtomicUsize::new(KEYS_PER_CHECK),
            lost: LossSignal::new(),
            subscribers: Mutex::default(),
            uses: AtomicUsize::new(0),
        }
    }

    pub(crate) fn is_session(&self) -> bool {
        self.kind == LeaseKind::Session
    }

    /// Whether a claim or a grant uses the lease.
    pub(crate) fn is_used(&self) -> bool {
        self.uses.load(Ordering::Acquire) > 0
    }

    /// The send time of the last request that is proven to have restarted the ttl.
    pub(crate) fn alive_since(&self) -> Moment {
        self.liveness().since
    }

    /// The last keep-alive that was answered.
    pub(crate) fn last_keep_alive(&self) -> Option<KeepAlive> {
        self.liveness().kept
    }

    pub(crate) fn note_keep_alive(&self, kept: KeepAlive) {
        let mut liveness = self.liveness();
        if liveness.kept.is_none_or(|known| known.sent_at <= kept.sent_at) {
            liveness.kept = Some(kept);
            self.kept_alive.notify_waiters();
        }
    }

    /// Waits until the next keep-alive is answered.
    pub(crate) async fn next_keep_alive(&self) {
        self.kept_alive.notified().await;
    }

    /// Counts a keep-alive if a later transaction was answered in the same raft `term`.
    ///
    /// A leader that was stopped and replaced can restart a ttl in its own memory when it resumes, without the cluster
    /// knowing. If the terms are the same, the leader that restarted the ttl was still the leader.
    /// `endpoints/keep_alive.rs` has the proof.
    pub(crate) fn prove(&self, kept: KeepAlive, term: u64) -> Proof {
        if kept.term != Some(term) {
            return Proof::OtherTerm;
        }
        let mut liveness = self.liveness();
        liveness.since = liveness.since.max(kept.sent_at);
        Proof::SameTerm
    }

    /// When the next keep-alive is due: a third of the ttl after the last one.
    pub(crate) fn due_at(&self) -> Moment {
        let liveness = self.liveness();
        let last = liveness.kept.map_or(liveness.since, |kept| kept.sent_at.max(liveness.since));
        last.saturating_add(self.granted / 3)
    }

    /// Whether less than two thirds of the ttl are certain to remain.
    pub(crate) fn is_overdue(&self) -> bool {
        self.alive_since().saturating_add(self.granted / 3).remaining().is_zero()
    }

    /// Whether the server may have ended the lease. Such a lease is not kept alive again: a server that comes back
    /// after a long outage restarts the full ttl of every lease, and so keeps the keys of locks that were lost in the
    /// meantime.
    pub(crate) fn may_have_ended(&self) -> bool {
        self.alive_since().saturating_add(self.granted).remaining().is_zero()
    }

    /// Whether the lease's marker is in the store, so that the watch reports the end of the lease.
    pub(crate) fn is_marked(&self) -> bool {
        self.marked.load(Ordering::Acquire)
    }

    pub(crate) fn set_marked(&self) {
        self.marked.store(true, Ordering::Release);
    }

    pub(crate) fn note_tombstone(&self) {
        self.tombstones.fetch_add(1, Ordering::Relaxed);
    }

    /// Whether new claims should use another lease.
    pub(crate) fn has_many_tombstones(&self) -> bool {
        self.tombstones.load(Ordering::Relaxed) >= MAX_TOMBSTONES
    }

    /// How many keys a renewal checks in one transaction. This shrinks when the server refuses one as too large.
    pub(crate) fn keys_per_check(&self) -> usize {
        self.keys_per_check.load(Ordering::Relaxed)
    }

    pub(crate) fn limit_keys_per_check(&self, keys: usize) {
        self.keys_per_check.fetch_min(keys, Ordering::Relaxed);
    }

    /// Marks the lease as ended by the server: every lock under it is lost. This is final.
    pub(crate) fn mark_lost(&self) {
        self.lost.fire();
        for signal in std::mem::take(&mut self.subscribers().signals).into_values() {
            signal.fire();
        }
    }

    pub(crate) fn is_lost(&self) -> bool {
        self.lost.is_fired()
    }

    /// Waits until the lease is lost.
    pub(crate) async fn lost(&self) {
        self.lost.fired().await;
    }

    /// Fires `signal` when the lease is lost. Returns the id for [`unsubscribe`](Self::unsubscribe).
    fn subscribe(&self, signal: &LossSignal) -> u64 {
        let mut subscribers = self.subscribers();
        // `mark_lost` fires `lost` before it takes this mutex. So either this check sees the loss, or `mark_lost` sees
        // the new signal.
        if self.is_lost() {
            signal.fire();
        }
        subscribers.last_id += 1;
        let subscriber_id = subscribers.last_id;
        subscribers.signals.insert(subscriber_id, signal.clone());
        subscriber_id
    }

    fn unsubscribe(&self, subscriber_id: u64) {
        self.subscribers().signals.remove(&subscriber_id);
    }

    fn liveness(&self) -> MutexGuard<'_, Liveness> {
        self.liveness.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn subscribers(&self) -> MutexGuard<'_, LossSubscribers> {
        self.subscribers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A lease that a grant needs. The grant is notified when the lease is lost.
#[derive(Debug)]
pub(crate) struct LossSubscription {
    pub(crate) used: LeaseUse,
    subscriber_id: u64,
}

impl LossSubscription {
    pub(crate) fn new(used: LeaseUse, signal: &LossSignal) -> Self {
        Self { subscriber_id: used.subscribe(signal), used }
    }
}

impl Drop for LossSubscription {
    fn drop(&mut self) {
        self.used.unsubscribe(self.subscriber_id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lease(id: i64) -> Arc<Lease> {
        Arc::new(Lease::new(id, 30, Duration::from_secs(30), LeaseKind::Session, Moment::now()))
    }

    #[test]
    fn a_dropped_subscription_leaves_nothing_behind() {
        let lease = lease(1);
        drop(LossSubscription::new(LeaseUse::of(&lease), &LossSignal::new()));
        assert!(lease.subscribers().signals.is_empty() && !lease.is_used());
    }

    #[test]
    fn a_keep_alive_counts_once_an_answer_in_the_same_term_has_proven_it() {
        let lease = lease(1);
        let made = lease.alive_since();
        let kept =
            |seconds, term| KeepAlive { sent_at: made.saturating_add(Duration::from_secs(seconds)), term: Some(term) };
        lease.note_keep_alive(kept(2, 7));
        let last = lease.last_keep_alive().unwrap();
        assert_eq!(lease.prove(last, 8), Proof::OtherTerm);
        assert_eq!(lease.alive_since(), made, "another leader may not know of the keep-alive");
        assert_eq!(lease.prove(last, 7), Proof::SameTerm);
        assert_eq!(lease.alive_since(), kept(2, 7).sent_at);
        lease.prove(kept(1, 7), 7);
        assert_eq!(lease.alive_since(), kept(2, 7).sent_at, "a late answer does not set the clock back");
    }
}
