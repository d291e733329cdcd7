//! The leases of one client: creates them, keeps them alive, revokes them, and notices their loss.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use etcd_client::{EventType, GetOptions, Txn, TxnOp, TxnResponse, WatchResponse};
use futures_util::future::{join, join_all};
use lock_core::backend::wait::{Taken, Turn};
use lock_core::backend::{Claim, ClaimId, timeout};
use lock_core::{Effect, Error, Moment, Result};
use tokio::task::JoinHandle;

use crate::endpoints::{ActiveWatch, Endpoints, Revoked, WatchEvent, Watched};
use crate::error::{Failure, explain};
use crate::keys::{self, Layout};
use crate::lease::{Lease, LeaseKind, LeaseUse, Proof};
use crate::lease_ids::{FixedIds, random_id};

/// The pause before the watch is started again. It doubles with each failed start, up to [`LONGEST_PAUSE`].
const SHORTEST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct Leases {
    pub(crate) endpoints: Arc<Endpoints>,
    pub(crate) layout: Layout,
    /// Distinguishes our keys from those of other clients.
    pub(crate) instance: String,
    table: Mutex<LeaseTable>,
    /// Taken while a session is created, so that two callers do not create two.
    session_turn: Turn,
    watch: Mutex<Option<JoinHandle<()>>>,
}

#[derive(Debug, Default)]
struct LeaseTable {
    /// The session for new claims, by ttl in seconds.
    sessions: HashMap<i64, Arc<Lease>>,
    /// Sessions that no new claim uses, because the backend was closed or a newer session has replaced them. Each is
    /// revoked after its last use.
    retired: Vec<Arc<Lease>>,
    /// All leases that may still be in use.
    all: HashMap<i64, Weak<Lease>>,
    fixed_ids: FixedIds,
}

impl Leases {
    pub(crate) fn new(endpoints: Arc<Endpoints>, layout: Layout) -> Self {
        let instance = format!("{:032x}", ClaimId::random().bits());
        Self {
            endpoints,
            layout,
            instance,
            table: Mutex::default(),
            session_turn: Default::default(),
            watch: Mutex::default(),
        }
    }

    /// Returns the lease for a claim: the session of its ttl, or its own lease. Creates the lease if necessary.
    pub(crate) async fn lease_for(self: &Arc<Self>, claim: &Claim, seconds: i64) -> Result<LeaseUse, Failure> {
        if claim.lease.is_renewed() { self.session(seconds).await } else { self.fixed_lease(claim.id, seconds).await }
    }

    /// Returns the session of this ttl, and creates it if necessary.
    pub(crate) async fn session(self: &Arc<Self>, seconds: i64) -> Result<LeaseUse, Failure> {
        if let Some(session) = self.usable_session(seconds) {
            return Ok(session);
        }
        let _turn = self.take_turn(&self.session_turn).await?;
        if let Some(session) = self.usable_session(seconds) {
            return Ok(session);
        }
        {
            let table = &mut *self.table();
            table.retired.extend(table.sessions.remove(&seconds));
        }
        // Revoke unused old sessions while creating the new one, so that no claim waits behind their keys.
        let (made, ()) = join(self.create(random_id(), seconds, LeaseKind::Session), self.end_retired()).await;
        let session = made?;
        let table = &mut *self.table();
        // If this took longer than the turn lasts, another caller may have created a session too.
        table.retired.extend(table.sessions.insert(seconds, Arc::clone(&session)));
        Ok(session)
    }

    /// The id that the claim's own lease with this ttl would get now.
    pub(crate) fn fixed_id(&self, claim: ClaimId, seconds: i64) -> i64 {
        self.table().fixed_ids.usable(claim, seconds)
    }

    /// Returns the claim's own lease with this ttl, and creates it if necessary.
    pub(crate) async fn fixed_lease(self: &Arc<Self>, claim: ClaimId, seconds: i64) -> Result<LeaseUse, Failure> {
        let id = self.fixed_id(claim, seconds);
        let known = self.table().all.get(&id).and_then(Weak::upgrade);
        match known.filter(|lease| !lease.is_lost() && !lease.may_have_ended()) {
            Some(lease) => Ok(LeaseUse::of(&lease)),
            None => self.create(id, seconds, LeaseKind::Fixed).await,
        }
    }

    /// Restarts the ttl of a lease, unless another caller has done so since this call began. The restart counts once a
    /// later answer has [proven](Lease::prove) it.
    pub(crate) async fn keep_alive(&self, lease: &Arc<Lease>) -> Result<(), Failure> {
        let started = Moment::now();
        let _turn = self.take_turn(&lease.keep_alive_turn).await?;
        if lease.last_keep_alive().is_some_and(|kept| kept.sent_at >= started) {
            return Ok(());
        }
        self.keep_alive_now(lease).await
    }

    /// Restarts the ttl for a renewal. While the cluster is slow, a session also accepts the late answer to an earlier
    /// keep-alive. That gives an earlier deadline, but a new keep-alive would need two more round trips.
    pub(crate) async fn keep_alive_soon(&self, lease: &Arc<Lease>) -> Result<(), Failure> {
        let started = Moment::now();
        // This needs no turn, because a later renewal may already have taken that for the next keep-alive.
        let of_another_caller = async {
            loop {
                lease.next_keep_alive().await;
                let is_new = lease.last_keep_alive().is_some_and(|kept| kept.sent_at >= started);
                if is_new || (lease.is_session() && self.endpoints.is_slow()) {
                    break;
                }
            }
        };
        tokio::select! {
            biased;
            own = self.keep_alive(lease) => own,
            () = of_another_caller => Ok(()),
        }
    }

    /// Restarts the ttl of a lease, and [proves](Lease::prove) the restart with a read.
    pub(crate) async fn restart(&self, lease: &Arc<Lease>) -> Result<(), Failure> {
        self.keep_alive(lease).await?;
        let read = || TxnOp::get(self.marker(lease), Some(GetOptions::new().with_count_only()));
        let (_, proof) = await_proof(lease, self.endpoints.read_txn(|| Txn::new().and_then([read()]))).await?;
        proof.check()
    }

    /// Waits until a third of a lease's ttl has passed. If several callers wait, one of them gets the turn to send the
    /// keep-alive; the others keep waiting.
    pub(crate) async fn turn_when_due<'a>(&self, lease: &'a Lease) -> Result<Taken<'a>, Failure> {
        loop {
            tokio::time::sleep(lease.due_at().remaining()).await;
            let turn = self.take_turn(&lease.keep_alive_turn).await?;
            // Another caller may have restarted the ttl in the meantime.
            if lease.due_at().remaining().is_zero() {
                return Ok(turn);
            }
        }
    }

    /// Sends a keep-alive. The caller has the lease's turn.
    pub(crate) async fn keep_alive_now(&self, lease: &Arc<Lease>) -> Result<(), Failure> {
        if lease.is_lost() {
            return Err(Failure::LeaseGone);
        }
        if lease.may_have_ended() {
            return Err(Failure::LeaseUnproven);
        }
        let kept_lease = Arc::clone(lease);
        let note = move |kept| kept_lease.note_keep_alive(kept);
        let answer = self.endpoints.window().keep_alive(|| self.endpoints.keep_alive(lease.id, note.clone())).await;
        if let Err(Failure::LeaseGone) = &answer {
            self.mark_lost(lease);
        }
        answer
    }

    /// Waits for the turn to send a request on behalf of all callers. A turn ends by itself after the request timeout,
    /// because the caller that took it may be on a runtime that has stalled.
    async fn take_turn<'a>(&self, turn: &'a Turn) -> Result<Taken<'a>, Failure> {
        let limit = self.endpoints.request_timeout();
        timeout(limit, turn.take(limit)).await.map_err(|_elapsed| self.endpoints.timeout_failure())
    }

    /// Revokes a fixed lease that is no longer needed, and does nothing for a session. If the revoke fails, the lease
    /// ends with its ttl. Its id is [avoided](FixedIds) at once, and stays so if the future is dropped.
    pub(crate) fn revoke_fixed(&self, lease: &Lease) -> impl Future<Output = ()> {
        if !lease.is_session() {
            self.table().fixed_ids.avoid(lease.id);
        }
        async move {
            if lease.is_session() {
                return;
            }
            let Revoked { answer, may_still_arrive } = self.endpoints.revoke(lease.id).await;
            match answer {
                Ok(()) | Err(Failure::LeaseGone) => self.mark_lost(lease),
                Err(failure) => {
                    let lease = lease.id;
                    let error = explain(failure, "revoke");
                    tracing::debug!(lease, %error, "an unused lease could not be revoked; it ends with its ttl");
                }
            }
            if !may_still_arrive {
                self.table().fixed_ids.allow(lease.id);
            }
        }
    }

    /// The leases under which this client may have put a key for the claim.
    pub(crate) fn possible_leases(&self, claim: &Claim, seconds: i64) -> Vec<i64> {
        let table = self.table();
        if !claim.lease.is_renewed() {
            return table.fixed_ids.possible(claim.id, seconds);
        }
        let sessions = table.all.values().filter_map(Weak::upgrade);
        sessions.filter(|lease| lease.is_session() && lease.seconds == seconds).map(|lease| lease.id).collect()
    }

    pub(crate) fn note_tombstone(&self, lease: i64) {
        if let Some(lease) = self.table().all.get(&lease).and_then(Weak::upgrade) {
            lease.note_tombstone();
        }
    }

    pub(crate) fn mark_lost(&self, lease: &Lease) {
        lease.mark_lost();
        self.forget(lease.id);
    }

    pub(crate) fn marker(&self, lease: &Lease) -> String {
        self.layout.marker(&self.instance, lease.id)
    }

    /// Revokes every session that is not in use; the others are revoked after their last use. New claims get new
    /// sessions.
    ///
    /// The lease of a fixed grant ends with its grant, whether or not the backend is closed.
    pub(crate) async fn close(&self) -> Result<()> {
        {
            let table = &mut *self.table();
            table.retired.extend(table.sessions.drain().map(|(_, session)| session));
        }
        let outcome = self.revoke_retired().await.map_err(|failure| explain(failure, "close"));
        self.stop_unneeded_watch();
        outcome
    }

    /// Revokes the retired sessions that are not in use any more. A session that cannot be revoked ends with its ttl.
    pub(crate) async fn end_retired(&self) {
        if self.table().retired.iter().all(|lease| lease.is_used()) {
            return;
        }
        let outcome = self.revoke_retired().await;
        self.stop_unneeded_watch();
        if let Err(failure) = outcome {
            let error = explain(failure, "revoke");
            tracing::debug!(%error, "an unused session could not be revoked; it ends with its ttl");
        }
    }

    async fn revoke_retired(&self) -> Result<(), Failure> {
        // No new claim uses a retired session, so an unused one stays unused.
        let unused: Vec<_> = self.table().retired.iter().filter(|lease| !lease.is_used()).map(Arc::clone).collect();
        let revoked = join_all(unused.iter().map(|lease| self.endpoints.revoke(lease.id))).await;
        let mut outcome = Ok(());
        for (lease, Revoked { answer, .. }) in unused.iter().zip(revoked) {
            match answer {
                Ok(()) | Err(Failure::LeaseGone) => self.mark_lost(lease),
                // During an outage, keep the session and revoke it later, because the server may have restarted its
                // ttl. Until then, `abandon` can still find the session.
                Err(failure) => {
                    if !failure.is_outage() {
                        self.forget(lease.id);
                    }
                    outcome = Err(failure);
                }
            }
        }
        outcome
    }

    /// Stops the watch if there is no lease left to watch.
    fn stop_unneeded_watch(&self) {
        // Hold the watch's mutex, so that a caller that creates a lease at the same time starts a new watch.
        let mut watch = self.watch();
        let watched = self.table().all.values().any(|lease| lease.strong_count() > 0);
        if !watched && let Some(watch) = watch.take() {
            watch.abort();
        }
    }

    /// Starts the watch unless it is running. Its task ends with the runtime that started it, so it may need a restart.
    pub(crate) fn ensure_watch(self: &Arc<Self>) {
        let mut watch = self.watch();
        if watch.as_ref().is_none_or(JoinHandle::is_finished) {
            *watch = Some(tokio::spawn(watch_markers(Arc::downgrade(self))));
        }
    }

    async fn create(self: &Arc<Self>, id: i64, seconds: i64, kind: LeaseKind) -> Result<LeaseUse, Failure> {
        let sent_at = Moment::now();
        let granted = self.endpoints.grant(id, seconds).await;
        // The lease exists if the reply to an earlier request was lost, or if the same claim comes again.
        let existed = granted.as_ref().is_err_and(Failure::is_existing_lease);
        let granted = if existed { self.endpoints.time_to_live(id).await?.granted } else { granted? };
        let granted = u64::try_from(granted).map_err(|_negative| Failure::UnexpectedAnswer("a negative ttl"))?;
        let lease = Arc::new(Lease::new(id, seconds, Duration::from_secs(granted), kind, sent_at));
        if existed {
            self.restart(&lease).await?;
        }
        let mut table = self.table();
        if table.all.len() == table.all.capacity() {
            // Remove the unused leases before the table grows.
            table.all.retain(|_, lease| lease.strong_count() > 0);
        }
        table.all.insert(id, Arc::downgrade(&lease));
        drop(table);
        self.ensure_watch();
        Ok(LeaseUse::of(&lease))
    }

    /// Holds the same mutex as [`close`](Self::close), so that a session cannot be retired between this check and its
    /// use.
    fn usable_session(&self, seconds: i64) -> Option<LeaseUse> {
        let table = self.table();
        let session = table.sessions.get(&seconds)?;
        let usable = !session.is_lost() && !session.has_many_tombstones() && !session.may_have_ended();
        usable.then(|| LeaseUse::of(session))
    }

    fn forget(&self, id: i64) {
        let mut table = self.table();
        table.all.remove(&id);
        table.sessions.retain(|_, session| session.id != id);
        table.retired.retain(|session| session.id != id);
    }

    /// The leases with a marker, whose end the watch reports.
    fn marked(&self) -> Vec<Arc<Lease>> {
        self.table().all.values().filter_map(Weak::upgrade).filter(|lease| lease.is_marked()).collect()
    }

    fn note_deletions(&self, message: &WatchResponse) {
        let markers = self.layout.markers(&self.instance);
        for event in message.events().iter().filter(|event| event.event_type() == EventType::Delete) {
            let id = event.kv().and_then(|kv| keys::lease_of_marker(&markers, kv.key()));
            let lease = id.and_then(|id| self.table().all.get(&id).and_then(Weak::upgrade));
            if let Some(lease) = lease {
                self.mark_lost(&lease);
            }
        }
    }

    /// Compares the markers in the store with those that should be there, and marks the missing leases as lost.
    async fn check_markers(&self) -> Result<(), Failure> {
        let marked = self.marked();
        let markers = self.layout.markers(&self.instance);
        let found = self.endpoints.get(markers.as_bytes(), GetOptions::new().with_prefix().with_keys_only()).await?;
        for lease in marked {
            let marker = self.marker(&lease);
            if !found.kvs().iter().any(|kv| kv.key() == marker.as_bytes()) {
                self.mark_lost(&lease);
            }
        }
        Ok(())
    }

    fn table(&self) -> MutexGuard<'_, LeaseTable> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn watch(&self) -> MutexGuard<'_, Option<JoinHandle<()>>> {
        self.watch.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Leases {
    fn drop(&mut self) {
        if let Some(watch) = self.watch().take() {
            watch.abort();
        }
    }
}

/// Watches all leases of a client through their markers. A marker is a key that is attached to a lease, so the server
/// deletes it when the lease ends.
async fn watch_markers(leases: Weak<Leases>) {
    let mut pause = SHORTEST_PAUSE;
    while let Some(strong) = leases.upgrade() {
        let endpoints = Arc::clone(&strong.endpoints);
        let markers = strong.layout.markers(&strong.instance);
        // Check after the watch has started, so that no loss is missed between the two.
        let watch = match endpoints.watch_deletions(&Watched::Prefix(markers)).await {
            Ok(watch) => strong.check_markers().await.map(|()| watch),
            Err(failure) => Err(failure),
        };
        drop(strong);
        match watch {
            Ok(ActiveWatch { mut events, at, signal }) => {
                // No waiter depends on this signal.
                drop(signal);
                pause = SHORTEST_PAUSE;
                loop {
                    match events.next().await {
                        WatchEvent::Started { .. } => {}
                        WatchEvent::Deleted(message) => {
                            let Some(leases) = leases.upgrade() else { return };
                            leases.note_deletions(&message);
                        }
                        WatchEvent::Ended => break,
                        WatchEvent::Failed { .. } => break endpoints.rotate(at),
                    }
                }
            }
            Err(failure) => {
                let error = explain(failure, "watch");
                tracing::debug!(%error, "the watch on the leases failed; starting it again");
                pause = (pause * 2).min(LONGEST_PAUSE);
            }
        }
        // An answer to any request shows that the outage is over.
        let _answered_or_late = join(timeout(pause, endpoints.next_answer()), tokio::time::sleep(SHORTEST_PAUSE)).await;
    }
}

/// Waits for an answer that went through consensus. Also returns what it proves about the lease's last keep-alive.
pub(crate) async fn await_proof<F>(lease: &Lease, answer: F) -> Result<(TxnResponse, Proof), Failure>
where
    F: Future<Output = Result<TxnResponse, Failure>>,
{
    // Read before the request is sent, because its answer proves nothing about a later keep-alive.
    let kept = lease.last_keep_alive();
    let answer = answer.await?;
    let term = answer.header().ok_or(Failure::UnexpectedAnswer("no header"))?.raft_term();
    let proof = kept.map_or(Proof::NotNeeded, |kept| lease.prove(kept, term));
    Ok((answer, proof))
}

/// The error of a request that precedes the claim's first write, and so has no effect on the lock.
pub(crate) fn explain_without_effect(failure: Failure, operation: &'static str) -> Error {
    explain(failure, operation).with_effect(Effect::None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::guarantees::whole_seconds;

    #[test]
    fn a_ttl_is_rounded_up_and_never_truncated() {
        for (millis, seconds) in [(1_000, 1), (1_001, 2), (1_999, 2), (2_000, 2), (30_000, 30)] {
            assert_eq!(whole_seconds(Duration::from_millis(millis), "acquire").unwrap(), seconds);
        }
        assert_eq!(whole_seconds(lock_core::Lease::MAX_TTL, "acquire").unwrap(), 31_536_000);
        for ttl in [Duration::ZERO, Duration::from_nanos(999_999_999), Duration::MAX] {
            let error = whole_seconds(ttl, "renew").unwrap_err();
            assert_eq!((error.kind(), error.effect()), (lock_core::ErrorKind::InvalidInput, Effect::None));
        }
    }
}
