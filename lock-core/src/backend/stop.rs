use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::wait::StepBack;
use crate::flag::Flag;
use crate::{FencingToken, Moment};

/// The signal by which `Locks` stops a waiting [`Backend::acquire`](super::Backend::acquire), and through which that
/// call reports why it waits. Clones share one signal.
#[derive(Clone, Debug, Default)]
pub struct Stop(Arc<Signals>);

#[derive(Debug, Default)]
struct Signals {
    fired: Flag,
    waiting: Flag,
    notes: Mutex<Notes>,
}

/// What `Locks` and a waiting call tell each other.
#[derive(Debug, Default)]
pub(crate) struct Notes {
    pub(crate) blocker: Option<Blocker>,
    holder: Option<FencingToken>,
    /// When the call has last seen the lock change hands.
    pub(crate) changed_hands_at: Option<Moment>,
    /// Set by `Locks`, and taken by the loop that waits.
    pub(crate) step_back: Option<Box<StepBack>>,
}

/// What keeps a lock busy, other than an ordinary holder.
#[derive(Clone, Debug)]
pub(crate) enum Blocker {
    BeyondLease(String),
    Clash(&'static str),
    LockDelay,
}

impl Stop {
    /// Creates a signal that has not been fired.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Requests that the waiting call leaves any queue and returns.
    pub fn fire(&self) {
        self.0.fired.raise();
    }

    /// Returns whether it has been fired.
    #[must_use]
    pub fn is_fired(&self) -> bool {
        self.0.fired.is_raised()
    }

    /// Waits until it is fired.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is lost if the future is dropped.
    pub async fn fired(&self) {
        self.0.fired.raised().await;
    }

    /// Reports that the store has answered and that the call now waits for its turn. From now on, a timeout of the
    /// caller means contention, not failure.
    pub fn report_waiting(&self) {
        self.0.waiting.raise();
    }

    /// Returns whether [`report_waiting`](Stop::report_waiting) has been called.
    #[must_use]
    pub fn is_waiting(&self) -> bool {
        self.0.waiting.is_raised()
    }

    /// Reports what keeps the lock from being granted although its lease has ended, as in
    /// [`Inspection::blocked_by`](super::Inspection::blocked_by), or `None` if that has ended. If the waiter times out,
    /// its error names the blocker.
    pub fn report_blocker(&self, blocker: Option<String>) {
        self.notes().blocker = blocker.map(Blocker::BeyondLease);
    }

    /// Reports an `entry` under the lock's name that may not be a lock, or `None` if it is gone. If the waiter times
    /// out, its error has this description.
    pub fn report_clash(&self, entry: Option<&'static str>) {
        self.notes().blocker = entry.map(Blocker::Clash);
    }

    /// Reports whether the call has the lock, but waits for former holders to stop after a loss of data. If it times
    /// out meanwhile, its error is `Unavailable`, because no other client has the lock.
    pub fn report_lock_delay(&self, is_waiting: bool) {
        self.notes().blocker = is_waiting.then_some(Blocker::LockDelay);
        self.report_waiting();
    }

    /// Reports the token of the holder that an attempt has found. Returns whether the lock has changed hands during
    /// this call. If the waiter then times out, its error says so.
    ///
    /// A backend that [counts releases](super::wait::WakeSource::releases) need not call this.
    pub fn report_holder(&self, token: FencingToken) -> bool {
        let mut notes = self.notes();
        if notes.holder.replace(token).is_some_and(|earlier| earlier != token) {
            notes.changed_hands_at = Some(Moment::now());
        }
        notes.changed_hands_at.is_some()
    }

    /// Returns how many [other waiters](super::Grant::report_waiters) the call should let go first, if it should step
    /// back. The backend then subscribes and calls [`wait::subscribed`](super::wait::subscribed), without an attempt of
    /// its own. [`wait::notified`](super::wait::notified) does that by itself.
    #[must_use]
    pub fn steps_back_for(&self) -> Option<u64> {
        self.notes().step_back.as_ref().map(|step_back| step_back.turns.into())
    }

    pub(crate) fn notes(&self) -> MutexGuard<'_, Notes> {
        self.0.notes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until the backend calls [`report_waiting`](Stop::report_waiting).
    pub(crate) async fn waiting(&self) {
        self.0.waiting.raised().await;
    }
}
