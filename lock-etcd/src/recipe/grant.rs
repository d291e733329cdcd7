//! A grant, and what the backend keeps in it.
//!
//! A renewal that needs another ttl *moves* the grant's key to another lease; see `renewal.rs`.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use lock_core::backend::{ClaimId, Grant, LossSignal};
use lock_core::{FencingToken, Result};

use super::QueueEntry;
use super::claim_keys::ClaimKey;
use crate::error::{Failure, invalid};
use crate::lease::{Lease, LeaseUse, LossSubscription};

/// Makes the grant of an entry that holds the lock. It counts from the last proven restart of the lease.
pub(crate) fn grant(entry: QueueEntry<'_>, revision: i64) -> Result<Grant> {
    let Ok(token) = u64::try_from(revision) else {
        return Err(entry.uncertain_error(Failure::UnexpectedAnswer("a negative revision")));
    };
    let QueueEntry { claim, key, lease, claim_key, .. } = entry;
    let sent_at = lease.alive_since();
    let ttl = lease.granted;
    let state = GrantState::new(claim.id, key, revision, lease, claim_key);
    let signal = state.signal.clone();
    Ok(Grant::new(claim.clone(), sent_at, ttl)
        .with_fencing_token(FencingToken::new(token))
        .with_loss_signal(signal)
        .with_state(Arc::new(state)))
}

/// The private state of a grant: its key, and the lease to which the key is attached.
#[derive(Debug)]
pub(crate) struct GrantState {
    pub(crate) claim: ClaimId,
    pub(crate) key: String,
    /// The create revision of the key, which is also the fencing token.
    pub(crate) revision: i64,
    pub(crate) signal: LossSignal,
    pub(crate) claim_key: ClaimKey,
    attachment: Mutex<Attachment>,
}

#[derive(Debug)]
struct Attachment {
    lease: Arc<Lease>,
    /// This lease, and those to which the key may have moved. Empty once the grant needs no lease any more.
    subscriptions: Vec<LossSubscription>,
    /// The revision at which the key was attached to this lease.
    modified: i64,
    /// The only move that may still change this.
    newest_move: MoveNumber,
}

/// Orders the moves of one grant. They overlap if a keeper has stalled, because it later finishes its calls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct MoveNumber(u64);

impl GrantState {
    fn new(claim: ClaimId, key: String, revision: i64, used: LeaseUse, claim_key: ClaimKey) -> Self {
        let signal = LossSignal::new();
        let lease = Arc::clone(&used);
        let attachment = Attachment {
            lease,
            subscriptions: vec![LossSubscription::new(used, &signal)],
            modified: revision,
            newest_move: MoveNumber::default(),
        };
        Self { claim, key, revision, signal, claim_key, attachment: Mutex::new(attachment) }
    }

    /// Returns the private state of a grant that this backend made.
    pub(crate) fn of<'a>(grant: &'a Grant, operation: &'static str) -> Result<&'a Self> {
        grant.state.as_deref().and_then(|state| state.downcast_ref()).ok_or_else(|| {
            let message = "the grant was made by another backend; pass it to that backend";
            invalid(operation, message).with_key(&grant.claim.key)
        })
    }

    pub(crate) fn lease(&self) -> Arc<Lease> {
        Arc::clone(&self.attachment().lease)
    }

    /// The last known revision at which the key was written.
    pub(crate) fn modified(&self) -> i64 {
        self.attachment().modified
    }

    /// The longest ttl, in seconds, of the key's lease and of those to which the key may have moved.
    pub(crate) fn longest_seconds(&self) -> i64 {
        let attachment = self.attachment();
        attachment.subscriptions.iter().map(|known| known.used.seconds).fold(attachment.lease.seconds, i64::max)
    }

    /// Whether the key may have left its lease, or may still leave it, because a move has no known outcome.
    pub(crate) fn may_have_moved(&self) -> bool {
        let attachment = self.attachment();
        attachment.subscriptions.iter().any(|known| known.used.id != attachment.lease.id)
    }

    /// Begins a move, which overtakes all earlier ones.
    pub(crate) fn begin_move(&self) -> MoveNumber {
        let mut attachment = self.attachment();
        attachment.newest_move.0 += 1;
        attachment.newest_move
    }

    /// Fails if this move has been overtaken.
    pub(crate) fn check_move(&self, number: MoveNumber) -> Result<(), Failure> {
        self.attachment_for(number).map(drop)
    }

    /// Notes that a request is about to move the key to another lease, and that its reply may be lost. Returns whether
    /// the grant did not use that lease yet.
    pub(crate) fn note_possible_move(&self, number: MoveNumber, used: &LeaseUse) -> Result<bool, Failure> {
        let mut attachment = self.attachment_for(number)?;
        let is_new = attachment.subscriptions.iter().all(|known| known.used.id != used.id);
        if is_new {
            attachment.subscriptions.push(LossSubscription::new(LeaseUse::of(used), &self.signal));
        }
        Ok(is_new)
    }

    /// Reverts [`note_possible_move`](Self::note_possible_move), because the request had no effect. An overtaken move
    /// reverts nothing, because the newer one may use the same lease.
    pub(crate) fn revert_possible_move(&self, number: MoveNumber, used: &LeaseUse) {
        let Ok(mut attachment) = self.attachment_for(number) else { return };
        let _dropped_outside_the_lock: Vec<_> =
            attachment.subscriptions.extract_if(.., |known| known.used.id == used.id).collect();
        drop(attachment);
    }

    /// Notes that the key has moved to another lease.
    pub(crate) fn note_move(&self, number: MoveNumber, used: LeaseUse, modified: i64) -> Result<(), Failure> {
        // An overtaken move must not subscribe, because its lease may be lost, which would fire the grant's signal.
        let mut attachment = self.attachment_for(number)?;
        let lease = Arc::clone(&used);
        let subscriptions = vec![LossSubscription::new(used, &self.signal)];
        let new = Attachment { lease, subscriptions, modified, newest_move: number };
        let _dropped_outside_the_lock = std::mem::replace(&mut *attachment, new);
        drop(attachment);
        Ok(())
    }

    /// Ends this grant's use of its leases, because the holder has stopped or has lost the lock.
    pub(crate) fn stop_using_leases(&self) {
        let subscriptions = std::mem::take(&mut self.attachment().subscriptions);
        drop(subscriptions);
    }

    fn attachment_for(&self, number: MoveNumber) -> Result<MutexGuard<'_, Attachment>, Failure> {
        Some(self.attachment()).filter(|attachment| attachment.newest_move == number).ok_or(Failure::Overtaken)
    }

    fn attachment(&self) -> MutexGuard<'_, Attachment> {
        self.attachment.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use lock_core::{Mode, Moment};

    use super::*;
    use crate::lease::LeaseKind;
    use crate::recipe::ClaimKeys;

    fn lease(id: i64) -> Arc<Lease> {
        Arc::new(Lease::new(id, 30, Duration::from_secs(30), LeaseKind::Session, Moment::now()))
    }

    fn grant(lease: &Arc<Lease>) -> GrantState {
        let claim = ClaimId::random();
        let claim_key = Arc::new(ClaimKeys::default()).choose("a/", Mode::Exclusive, claim);
        GrantState::new(claim, "a/1f-2".to_owned(), 7, LeaseUse::of(lease), claim_key)
    }

    #[test]
    fn a_lost_lease_notifies_its_grants_and_later_ones() {
        let lease = lease(1);
        let early = grant(&lease);
        lease.mark_lost();
        assert!(early.signal.is_fired() && grant(&lease).signal.is_fired());
    }

    #[test]
    fn a_grant_that_moved_is_notified_only_by_its_new_lease() {
        let (old, new) = (lease(1), lease(2));
        let grant = grant(&old);
        grant.note_move(grant.begin_move(), LeaseUse::of(&new), 9).unwrap();
        old.mark_lost();
        assert!(!grant.signal.is_fired());
        new.mark_lost();
        assert!(grant.signal.is_fired());
    }

    #[test]
    fn a_grant_uses_its_lease_until_it_stops() {
        let (old, new) = (lease(1), lease(2));
        let grant = grant(&old);
        assert!(old.is_used());
        grant.note_move(grant.begin_move(), LeaseUse::of(&new), 9).unwrap();
        assert!(!old.is_used() && new.is_used());
        grant.stop_using_leases();
        assert!(!new.is_used());
    }

    #[test]
    fn an_overtaken_move_changes_nothing() {
        let (new, other) = (lease(2), lease(3));
        let grant = grant(&lease(1));
        let overtaken = grant.begin_move();
        assert!(grant.note_possible_move(overtaken, &LeaseUse::of(&new)).unwrap());
        grant.note_move(grant.begin_move(), LeaseUse::of(&new), 9).unwrap();

        other.mark_lost();
        grant.revert_possible_move(overtaken, &LeaseUse::of(&new));
        grant.note_possible_move(overtaken, &LeaseUse::of(&other)).unwrap_err();
        grant.note_move(overtaken, LeaseUse::of(&other), 8).unwrap_err();
        assert_eq!((grant.lease().id, grant.modified(), new.is_used(), other.is_used()), (2, 9, true, false));
        assert!(!grant.signal.is_fired());
    }

    #[test]
    fn a_dropped_grant_does_not_use_its_lease() {
        let lease = lease(1);
        drop(grant(&lease));
        assert!(!lease.is_used());
    }
}
