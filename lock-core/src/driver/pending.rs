//! The releases that no caller waits for: those of dropped guards, lost leases, and failed or cancelled calls.
//!
//! A lost lease needs a release if its entry could outlive it. This happens on a store with sessions, after `extend`
//! has shortened the lease, after a late renewal, and when `max_hold` or a shutdown ends the lease. If an acquiring
//! request had an unknown outcome, an `abandon` follows the release, because a copy of that request may still arrive.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use super::backoff::Backoff;
use super::metrics::GaugeGuard;
use super::queue::QueueEntry;
use super::release_request::{OnDrop, send_release};
use super::report::Reporter;
use super::{BoxFuture, Driver, HeldLease};
use crate::backend::{Claim, Grant, Undone};
use crate::{Error, ErrorKind, Moment, Release, Result};

/// A release or an abandon that the keeper still has to send. It is repeated until it is settled, or until the claim's
/// ttl has passed (`until`) and the store has removed the entry by itself. If a session keeps the entry, the ttl is not
/// enough, because other locks may keep the session alive.
#[derive(Clone, Debug)]
pub(super) struct PendingRelease {
    target: Target,
    /// Whether an abandon must follow the release.
    uncertain: bool,
    /// Whether the store has already undone the claim. From then on, the abandon is repeated only because of requests
    /// that may still be applied.
    undone: bool,
    until: Moment,
    pub(super) due: Moment,
    backoff: Backoff,
    is_hurried: bool,
    /// The entry in the local queue, which is kept until the first attempt has ended.
    queue_entry: Option<Arc<QueueEntry>>,
}

#[derive(Clone, Debug)]
enum Target {
    /// Releases a lease that a guard has held.
    Lease(Arc<HeldLease>),
    /// Releases a grant that no caller has received.
    Grant(Box<Grant>),
    /// Abandons a claim.
    Claim(Claim),
}

/// Whether the store has answered an attempt. An error other than `Unavailable` is an answer too.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reply {
    Received,
    Missing,
}

impl PendingRelease {
    pub(super) fn of_lease(held: &Arc<HeldLease>) -> Self {
        Self { uncertain: held.uncertain, ..Self::new(Target::Lease(Arc::clone(held)), held.longest_ttl()) }
    }

    pub(super) fn of_grant(grant: Grant, uncertain: bool) -> Self {
        let ttl = grant.claim.lease.ttl().max(grant.ttl);
        Self { uncertain, ..Self::new(Target::Grant(Box::new(grant)), ttl) }
    }

    pub(super) fn of_claim(claim: Claim) -> Self {
        let ttl = claim.lease.ttl();
        Self { uncertain: true, ..Self::new(Target::Claim(claim), ttl) }
    }

    /// Reports the result of a release, and returns what is still pending.
    pub(super) fn after_release(held: &Arc<HeldLease>, answer: &Result<Release>) -> Option<Self> {
        if let Ok(answer) = answer {
            held.note_answer(*answer);
        }
        match answer {
            Ok(_) if held.uncertain => {
                Some(Self::of_claim(held.grant.claim.clone()).after(held.planned_end().map(|end| end.at)))
            }
            Ok(_) => None,
            Err(_failed) => Some(Self::of_lease(held)),
        }
    }

    fn new(target: Target, ttl: Duration) -> Self {
        let now = Moment::now();
        Self {
            target,
            uncertain: false,
            undone: false,
            until: now.saturating_add(ttl),
            due: now,
            backoff: Backoff::of_pending_release(ttl),
            is_hurried: false,
            queue_entry: None,
        }
    }

    /// Postpones an abandon until the planned end of the lock, which it would otherwise cut short. The store has
    /// answered the release, so a shutdown does not wait for the abandon.
    fn after(mut self, planned_end: Option<Moment>) -> Self {
        if let Some(end) = planned_end {
            (self.due, self.undone) = (end, true);
        }
        self
    }

    pub(super) fn with_queue_entry(mut self, queue_entry: Option<Arc<QueueEntry>>) -> Self {
        self.queue_entry = queue_entry;
        self
    }

    /// Sends the release once, if it is due, and returns what is still pending.
    pub(super) async fn send(mut self, driver: &Arc<Driver>) -> Option<Self> {
        if self.due > Moment::now() {
            // This happens after an orphaned delayed release, whose abandon must wait for the planned end.
            return Some(self);
        }
        let entry = self.queue_entry.take();
        let _left = OnDrop(|| entry.as_deref().map_or((), QueueEntry::leave));
        let released = match &self.target {
            Target::Lease(held) => Some(send_release(driver, held).await.inspect(|answer| held.note_answer(*answer))),
            Target::Grant(grant) => Some(driver.backend.release(grant).await),
            Target::Claim(_) => None,
        };
        match released {
            Some(Err(error)) => return self.retry_after(driver, &error),
            Some(Ok(_)) if !self.uncertain => return None,
            Some(Ok(_)) => {
                driver.note_progress();
                let planned_end = self.lease().and_then(|held| held.planned_end()).map(|end| end.at);
                self.target = Target::Claim(self.claim().clone());
                if planned_end.is_some_and(|end| end > Moment::now()) {
                    return Some(self.after(planned_end));
                }
            }
            // A claim without a grant needs only the abandon.
            None => {}
        }
        match driver.backend.abandon(self.claim()).await {
            Ok(Undone::Settled) => None,
            Ok(Undone::MayStillLand) => {
                self.undone = true;
                self.retry_later(driver, Reply::Received, "an earlier request may still be applied")
            }
            Err(error) => self.retry_after(driver, &error),
        }
    }

    fn retry_after(self, driver: &Driver, error: &Error) -> Option<Self> {
        driver.report.store_failed(error);
        let reply = if error.kind() == ErrorKind::Unavailable { Reply::Missing } else { Reply::Received };
        self.retry_later(driver, reply, &error.to_string())
    }

    /// Returns the same release, due after a pause, or `None` if its ttl has passed. On a store with sessions, an entry
    /// can outlive its ttl. So there the retries go on until the store answers, even if only with an error.
    fn retry_later(mut self, driver: &Driver, reply: Reply, why: &str) -> Option<Self> {
        let now = Moment::now();
        let next = now.saturating_add(self.backoff.pause());
        // During a shutdown the retries may end with the ttl, because the shutdown ends the session.
        if driver.has_sessions() && reply == Reply::Missing && !driver.closing.is_raised() {
            self.due = next;
            return Some(self);
        }
        if self.until <= now {
            // If the claim is undone, nothing has failed: the retries only guarded against a late request.
            if !self.undone {
                driver.report.release_given_up(&self.claim().key, why);
            }
            return None;
        }
        self.due = next.min(self.until);
        Some(self)
    }

    /// Makes the release due now and resets its backoff, which can be longer than a shutdown waits. Only the first call
    /// has an effect.
    fn hurry(&mut self) {
        if self.is_unanswered() && !std::mem::replace(&mut self.is_hurried, true) {
            self.due = self.due.min(Moment::now());
            self.backoff.restart();
        }
    }

    fn claim(&self) -> &Claim {
        match &self.target {
            Target::Lease(held) => &held.grant.claim,
            Target::Grant(grant) => &grant.claim,
            Target::Claim(claim) => claim,
        }
    }

    /// Returns the lease, if this releases one.
    fn lease(&self) -> Option<&Arc<HeldLease>> {
        match &self.target {
            Target::Lease(held) => Some(held),
            Target::Grant(_) | Target::Claim(_) => None,
        }
    }

    /// Whether the store has not yet undone the claim.
    fn is_unanswered(&self) -> bool {
        !self.undone
    }
}

/// One attempt to send a pending release.
pub(super) struct ReleaseAttempt {
    pub(super) driver: Arc<Driver>,
    /// The number of the keeper that sends it.
    pub(super) keeper: u64,
    /// The id of the release in [`PendingReleases`].
    pub(super) id: u64,
    pub(super) outcome: Outcome,
}

pub(super) enum Outcome {
    /// The call was dropped or has panicked, so the release is still pending.
    Interrupted,
    Settled,
    Unsettled(Box<PendingRelease>),
}

impl ReleaseAttempt {
    pub(super) fn end(mut self, left: Option<PendingRelease>) {
        self.outcome = left.map(Box::new).map_or(Outcome::Settled, Outcome::Unsettled);
    }
}

impl Drop for ReleaseAttempt {
    fn drop(&mut self) {
        let mut state = self.driver.state();
        let left = match std::mem::replace(&mut self.outcome, Outcome::Settled) {
            Outcome::Settled => None,
            // A late call may have acquired something after the next keeper had already sent its release.
            Outcome::Unsettled(late) if state.pending_releases.get(self.id).is_none() => Some(*late),
            // Another keeper has taken it over.
            _ if !state.keeper.is_current(self.keeper) => return,
            Outcome::Unsettled(left) => Some(*left),
            Outcome::Interrupted => state
                .pending_releases
                .get(self.id)
                .cloned()
                .and_then(|pending| pending.retry_later(&self.driver, Reply::Missing, "the call was interrupted")),
        };
        let sent = state.pending_releases.remove(self.id);
        if let Some(mut pending) = left {
            if self.driver.closing.is_raised() {
                pending.hurry();
            }
            let due = pending.due;
            state.pending_releases.insert(self.id, pending);
            self.driver.wake_keeper_at(&mut state, due);
        }
        drop(state);
        drop(sent);
        self.driver.settled.notify_waiters();
    }
}

/// A backend call whose caller was cancelled. The keeper finishes `call`, which returns what has to be released. If the
/// keeper's runtime ends first, the next keeper sends `pending` instead.
pub(super) struct OrphanedCall {
    pub(super) call: OrphanFuture,
    pub(super) pending: PendingRelease,
}

pub(super) type OrphanFuture = BoxFuture<Option<PendingRelease>>;

/// All pending releases, and when each of them is due. A release stays here until it is settled, so that a new keeper
/// can take it over.
pub(super) struct PendingReleases {
    entries: BTreeMap<u64, Entry>,
    /// The due time and id of each release, except those that are being sent.
    due: BTreeSet<(Moment, u64)>,
    /// How many releases the store has not confirmed.
    unanswered: usize,
    report: Arc<Reporter>,
    /// The orphaned calls that no keeper runs yet. Each has an entry with the same id.
    pub(super) orphaned_calls: VecDeque<(u64, OrphanFuture)>,
}

struct Entry {
    pending: PendingRelease,
    /// The key in `due`, if the release is not being sent.
    due: Option<Moment>,
    /// Set if the store has not confirmed the release.
    _unconfirmed: Option<GaugeGuard>,
}

impl PendingReleases {
    pub(super) fn new(report: &Arc<Reporter>) -> Self {
        let report = Arc::clone(report);
        Self { entries: BTreeMap::new(), due: BTreeSet::new(), unanswered: 0, report, orphaned_calls: VecDeque::new() }
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn unanswered(&self) -> usize {
        self.unanswered
    }

    /// When the first release is due.
    pub(super) fn next_due(&self) -> Option<Moment> {
        self.due.first().map(|(at, _)| *at)
    }

    /// Adds a release that is sent when it is due.
    pub(super) fn insert(&mut self, id: u64, pending: PendingRelease) {
        let due = Some(pending.due);
        self.put(id, pending, due);
    }

    /// Adds a call for the keeper to run. Its release is not due, because the call takes care of it.
    pub(super) fn insert_orphaned(&mut self, id: u64, orphaned: OrphanedCall) {
        self.put(id, orphaned.pending, None);
        self.orphaned_calls.push_back((id, orphaned.call));
    }

    /// Takes the next release that is due by `now`.
    pub(super) fn take_due(&mut self, now: Moment) -> Option<(u64, PendingRelease)> {
        self.due.first().filter(|(at, _)| *at <= now)?;
        let (_, id) = self.due.pop_first()?;
        let entry = self.entries.get_mut(&id).expect("every due release has an entry");
        entry.due = None;
        Some((id, entry.pending.clone()))
    }

    fn get(&self, id: u64) -> Option<&PendingRelease> {
        self.entries.get(&id).map(|entry| &entry.pending)
    }

    /// Removes a release. The caller drops the returned value after it has unlocked the mutex.
    fn remove(&mut self, id: u64) -> Option<impl Sized + use<>> {
        let entry = self.entries.remove(&id)?;
        self.unanswered -= usize::from(entry.pending.is_unanswered());
        if let Some(due) = entry.due {
            self.due.remove(&(due, id));
        }
        Some(entry)
    }

    /// For a new keeper: makes the releases due again that the old keeper was sending.
    pub(super) fn take_over(&mut self, now: Moment) {
        let with_call: BTreeSet<_> = self.orphaned_calls.iter().map(|(id, _)| *id).collect();
        for (id, entry) in &mut self.entries {
            if entry.due.is_none() && !with_call.contains(id) {
                entry.due = Some(now);
                self.due.insert((now, *id));
            }
        }
    }

    /// [Hurries](PendingRelease::hurry) each release that is not being sent.
    pub(super) fn hurry(&mut self) {
        for (_, id) in std::mem::take(&mut self.due) {
            let entry = self.entries.get_mut(&id).expect("every due release has an entry");
            entry.pending.hurry();
            entry.due = Some(entry.pending.due);
            self.due.insert((entry.pending.due, id));
        }
    }

    fn put(&mut self, id: u64, pending: PendingRelease, due: Option<Moment>) {
        let unconfirmed = pending.is_unanswered().then(|| self.report.pending_release());
        self.unanswered += usize::from(pending.is_unanswered());
        if let Some(due) = due {
            self.due.insert((due, id));
        }
        let old = self.entries.insert(id, Entry { pending, due, _unconfirmed: unconfirmed });
        debug_assert!(old.is_none(), "each id is used only once");
    }
}
