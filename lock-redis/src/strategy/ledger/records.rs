//! The data of a [`Ledger`](super::Ledger). An entry is *in doubt* if its last request was sent before a failover.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use lock_core::Moment;
use lock_core::backend::{ClaimId, Grant, LossSignal, Renewal};
use tokio::sync::Notify;

use crate::connection::background::share_woken_task;
use crate::connection::transport::failovers::Failovers;

/// How many releases each of the two lists keeps. If a lost release is not repeated, its lock ends with its ttl.
const RELEASES: usize = 8_192;

/// The releases of locks that were held for less than this have their own list, so that they cannot displace the
/// others. A release needs repeating only if replication stopped while the lock was held, so the others matter more.
const SHORT_HOLD: Duration = Duration::from_millis(100);

pub(super) struct Records {
    entries: Mutex<Entries>,
    failovers: Failovers,
    /// Notified when an entry is already in doubt as it is recorded.
    late: Notify,
}

#[derive(Default)]
struct Entries {
    held: HashMap<ClaimId, Entry>,
    /// At this number of grants, those that have ended without a release are removed.
    prune_at: usize,
    /// The releases of locks that were held for at least [`SHORT_HOLD`], and of the others. The oldest is first.
    released_after_long: VecDeque<Entry>,
    released_after_short: VecDeque<Entry>,
}

#[derive(Clone)]
pub(super) struct Entry {
    /// It has no loss signal once its release has begun.
    pub(super) grant: Grant,
    /// The end of the longest ttl that a master has given.
    pub(super) ends_at: Moment,
    /// When a released lock is to become free.
    pub(super) free_at: Option<Moment>,
    /// When the last request that has succeeded was sent.
    sent_at: Moment,
    slot: u16,
}

impl Records {
    pub(super) fn new(failovers: Failovers) -> Self {
        Self { entries: Mutex::default(), failovers, late: Notify::new() }
    }

    pub(super) fn add(&self, grant: Grant, slot: u16) -> Grant {
        let mut entries = self.entries();
        if entries.held.len() >= entries.prune_at {
            entries.held.retain(|_, entry| !entry.has_ended());
            entries.prune_at = 2 * entries.held.len() + 64;
        }
        // A repeated acquire finds its own grant.
        let same = entries.of(&grant).map(|same| (same.grant.loss.clone(), same.ends_at));
        let (signal, ends_at) = same.unwrap_or((None, grant.sent_at));
        let grant = grant.with_loss_signal(signal.unwrap_or_default());
        let ends_at = ends_at.max(grant.sent_at.saturating_add(grant.ttl));
        let entry = Entry { grant: grant.clone(), ends_at, free_at: None, sent_at: grant.sent_at, slot };
        self.notify_if_late(&entry);
        entries.held.insert(grant.claim.id, entry);
        grant
    }

    pub(super) fn renewed(&self, grant: &Grant, renewal: &Renewal) {
        if let Some(entry) = self.entries().of(grant) {
            entry.sent_at = renewal.sent_at;
            entry.ends_at = entry.ends_at.max(renewal.sent_at.saturating_add(renewal.ttl));
            self.notify_if_late(entry);
        }
    }

    /// Removes the loss signal, because the lock is expected to disappear from now on.
    pub(super) fn begin_release(&self, grant: &Grant) {
        if let Some(entry) = self.entries().of(grant) {
            entry.grant.loss = None;
        }
    }

    /// Records a release that frees the lock after `delay`.
    pub(super) fn released(&self, grant: &Grant, sent_at: Moment, delay: Duration) {
        let mut entries = self.entries();
        let Some(entry) = entries.take(grant) else { return };
        let free_at = sent_at.saturating_add(delay);
        let entry = Entry { ends_at: entry.ends_at.max(free_at), free_at: Some(free_at), sent_at, ..entry };
        self.notify_if_late(&entry);
        let is_short = free_at < grant.sent_at.saturating_add(SHORT_HOLD);
        let released = if is_short { &mut entries.released_after_short } else { &mut entries.released_after_long };
        while released.len() >= RELEASES || released.front().is_some_and(|oldest| oldest.ends_at < sent_at) {
            released.pop_front();
        }
        released.push_back(entry);
    }

    /// Waits until `find` returns entries.
    pub(super) async fn until_some(&self, find: fn(&Self) -> Vec<Entry>) -> Vec<Entry> {
        loop {
            let mut failovers = self.failovers.subscribe();
            let late = self.late.notified();
            let found = find(self);
            if !found.is_empty() {
                return found;
            }
            tokio::select! {
                _never_closed = failovers.changed() => {}
                () = late => {}
            }
        }
    }

    pub(super) fn grants_in_doubt(&self) -> Vec<Entry> {
        let is_due = |entry: &&Entry| entry.grant.loss.is_some() && self.in_doubt_since(entry).is_some();
        self.entries().held.values().filter(is_due).cloned().collect()
    }

    /// Leaves out claims that hold their lock again. Without a fencing token, the old release would end the new grant.
    pub(super) fn releases_in_doubt(&self) -> Vec<Entry> {
        let entries = self.entries();
        let newest_first = entries.released_after_long.iter().rev().chain(entries.released_after_short.iter().rev());
        let in_doubt = newest_first.filter(|entry| self.in_doubt_since(entry).is_some());
        in_doubt.filter(|entry| !entries.held.contains_key(&entry.grant.claim.id)).cloned().collect()
    }

    pub(super) fn is_in_doubt_for(&self, asked: &Entry, time: Duration) -> bool {
        let since = self.entries().of(&asked.grant).and_then(|entry| self.in_doubt_since(entry));
        since.is_some_and(|since| Moment::now() > since.saturating_add(time))
    }

    /// Records a confirmation, unless a renewal has extended the lease meanwhile. The new master may lack that renewal.
    pub(super) fn confirmed(&self, asked: &Entry, sent_at: Moment) {
        if let Some(entry) = self.entries().of(&asked.grant).filter(|entry| entry.ends_at == asked.ends_at) {
            entry.sent_at = sent_at;
        }
    }

    /// Reports the loss to the holder, unless the lease has expired or is being released.
    pub(super) fn lose(&self, asked: &Entry) {
        let take = |entry: &mut Entry| entry.grant.loss.take().filter(|_| !entry.has_ended());
        let signal = self.entries().of(&asked.grant).and_then(take);
        signal.iter().for_each(LossSignal::fire);
    }

    /// Records that releases were repeated. They stay in the list, because the next master may lack them again.
    pub(super) fn repeated(&self, claims: &HashSet<ClaimId>, sent_at: Moment) {
        let Entries { released_after_long, released_after_short, .. } = &mut *self.entries();
        let released = released_after_long.iter_mut().chain(released_after_short);
        for entry in released.filter(|entry| claims.contains(&entry.grant.claim.id)) {
            entry.sent_at = sent_at;
        }
    }

    fn in_doubt_since(&self, entry: &Entry) -> Option<Moment> {
        self.failovers.since(entry.sent_at, entry.slot).filter(|_| !entry.has_ended())
    }

    fn notify_if_late(&self, entry: &Entry) {
        if self.in_doubt_since(entry).is_some() {
            self.late.notify_waiters();
            share_woken_task();
        }
    }

    fn entries(&self) -> MutexGuard<'_, Entries> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Entries {
    fn of(&mut self, grant: &Grant) -> Option<&mut Entry> {
        self.held.get_mut(&grant.claim.id).filter(|entry| entry.grant.fencing_token == grant.fencing_token)
    }

    fn take(&mut self, grant: &Grant) -> Option<Entry> {
        self.of(grant)?;
        self.held.remove(&grant.claim.id)
    }
}

impl Entry {
    fn has_ended(&self) -> bool {
        self.ends_at.remaining().is_zero()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, mpsc};

    use lock_testkit::support::{TEST_LIMIT, block_until, fixed_claim};
    use tokio::runtime::Handle;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_grant_of_a_former_master_is_found_although_its_holder_blocks_a_worker() {
        let (failovers, ttl) = (Failovers::default(), TEST_LIMIT * 10);
        let grant = Grant::new(fixed_claim("a", ttl), Moment::now(), ttl);
        block_until("the clock has advanced", || Moment::now() > grant.sent_at);
        failovers.note(0..=0);
        let (records, (report, found)) = (Arc::new(Records::new(failovers)), mpsc::channel());
        let watched = Arc::clone(&records);
        drop(tokio::spawn(async move { report.send(watched.until_some(Records::grants_in_doubt).await.len()) }));
        let metrics = Handle::current().metrics();
        block_until("the task waits and both workers are parked", || {
            metrics.global_queue_depth() == 0 && (0..2).all(|worker| metrics.worker_park_unpark_count(worker) % 2 == 1)
        });
        let holder = tokio::spawn(async move {
            records.add(grant, 0);
            found.recv_timeout(TEST_LIMIT)
        });
        assert_eq!(holder.await.unwrap(), Ok(1));
    }
}
