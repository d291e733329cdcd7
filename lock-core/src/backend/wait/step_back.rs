//! How a client lets other waiters go first. `driver/fairness.rs` decides when it does.
//!
//! A turn has happened when the store shows another grant. A message only tells when to look, because it may announce
//! the client's own release, or that of a lock with the same name in another database.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::watch;

use super::{Attempt, MAX_FLOOR, Pace, WakeSource};
use crate::backend::{Backend, Grant, Inspection, Stop};
use crate::clock::sleep_until;
use crate::{LockKey, Moment, Result};

/// How long a client pauses before it looks for the next grant, for each waiter. So a crowd sends few requests.
const PAUSE_PER_WAITER: Duration = Duration::from_millis(1);

/// The longest such pause. The last look comes this long before the end of a gap, so that no client mistakes the
/// return of another one for a waiter's turn.
const LONGEST_PAUSE: Duration = Duration::from_millis(16);

/// A client that lets other waiters go first. It asks for the lock when they have had their turns, or when the lock has
/// been free for the time `gap`, which shows that none of them wants it.
#[derive(Debug)]
pub(crate) struct StepBack {
    pub(crate) backend: Arc<dyn Backend>,
    pub(crate) key: LockKey,
    /// Whether the caller has passed an owner, which may be the holder.
    pub(crate) may_re_enter: bool,
    /// Whether the store notifies each waiter of each release.
    pub(crate) has_messages: bool,
    /// How many turns the others may have.
    pub(crate) turns: u16,
    pub(crate) gap: Duration,
    /// When this client has released the lock.
    pub(crate) released_at: Moment,
    /// When the client becomes an ordinary waiter at the latest. A task that queues behind it may bring this forward.
    pub(crate) ends_at: watch::Sender<Moment>,
    pub(crate) progress: Arc<Progress>,
}

impl StepBack {
    /// Steps back, and sleeps during each turn until `source` has a message.
    ///
    /// The client avoids an attempt, which could arrive just after the next release and overtake the others. But a
    /// re-entry, or an attempt after the holder's crash, can get a lock that looks held. If either is possible, the
    /// client makes an attempt during a long turn, and returns any grant.
    pub(super) async fn listen<F: Future<Output = Result<Attempt>> + Send>(
        &self,
        source: &impl WakeSource,
        stop: &Stop,
        mut attempt: impl FnMut() -> F + Send,
    ) -> Result<Option<Grant>> {
        let mut pace = Pace::new();
        let mut try_at = None;
        while let Some((seen, woken)) = self.next_holder(stop, || source.woken()).await {
            let remaining = seen.remaining.filter(|remaining| !remaining.is_zero());
            let now = Moment::now();
            let is_new = self.progress.note_holder(seen, stop);
            let next_try = match try_at.filter(|_| !is_new) {
                None => {
                    // On Kubernetes, only an attempt may find that the holder has crashed.
                    let patience = remaining.filter(|_| !self.may_re_enter).unwrap_or(self.gap);
                    now.saturating_add(patience.min(MAX_FLOOR))
                }
                Some(due) if due <= now => match attempt().await? {
                    Attempt::Granted(grant) => return Ok(Some(grant)),
                    Attempt::Busy { remaining } => now.saturating_add(remaining.unwrap_or(MAX_FLOOR).min(MAX_FLOOR)),
                },
                Some(later) => later,
            };
            try_at = Some(next_try);
            if self.progress.turns() >= self.turns {
                self.progress.end(End::Served);
                break;
            }
            tokio::select! {
                biased;
                () = self.ended(stop) => break,
                () = woken => {}
                () = pace.sleep(source, Some(next_try.remaining())) => {}
            }
        }
        Ok(None)
    }

    /// Steps back without messages. No release counts such a client as a waiter, so the others' numbers are too low,
    /// and each stays back for at least a gap.
    pub(crate) async fn poll_store(&self, stop: &Stop) {
        while let Some((seen, ())) = self.next_holder(stop, || ()).await {
            self.progress.note_holder(seen, stop);
            if self.progress.turns() >= self.turns && self.released_at.saturating_add(self.gap) <= Moment::now() {
                return self.progress.end(End::Served);
            }
            tokio::time::sleep(LONGEST_PAUSE).await;
        }
    }

    /// Looks at the lock until it is held. Returns that state, and what `before_look` has returned just before. Returns
    /// `None` if the step back is over.
    ///
    /// The pauses double. That misses few turns, because a client that needs longer to get the lock also needs longer
    /// to release it.
    async fn next_holder<T: Send>(
        &self,
        stop: &Stop,
        before_look: impl Fn() -> T + Send + Sync,
    ) -> Option<(Inspection, T)> {
        let free_since = *self.progress.state().free_since.get_or_insert_with(Moment::now);
        let gap_ends_at = free_since.saturating_add(self.gap);
        // Both count from `free_since`.
        let last_look = self.gap.saturating_sub(LONGEST_PAUSE);
        let mut next_look = (PAUSE_PER_WAITER * self.turns.into()).min(LONGEST_PAUSE);
        while self.lasts_until(free_since.saturating_add(next_look.min(last_look)), stop).await {
            let noted = before_look();
            let free_for = Moment::now().saturating_duration_since(free_since);
            // An error shows nothing. If it persists, the next attempt reports it.
            if let Ok(seen) = self.backend.inspect(&self.key).await {
                if seen.held {
                    return Some((seen, noted));
                }
                self.progress.state().last = seen;
            }
            if free_for >= last_look || gap_ends_at <= Moment::now() {
                if self.lasts_until(gap_ends_at, stop).await {
                    self.progress.end(End::Unwanted { at: Moment::now() });
                }
                break;
            }
            next_look = free_for * 2;
        }
        None
    }

    /// Sleeps until `moment`, and returns whether the step back goes on. It ends only between two requests, because
    /// `Locks` runs every call of a backend to its end.
    async fn lasts_until(&self, moment: Moment, stop: &Stop) -> bool {
        tokio::select! {
            biased;
            () = self.ended(stop) => false,
            () = sleep_until(moment) => true,
        }
    }

    /// Waits until the caller is gone, or the time is up.
    async fn ended(&self, stop: &Stop) {
        let mut changes = self.ends_at.subscribe();
        loop {
            let ends_at = *changes.borrow_and_update();
            tokio::select! {
                biased;
                () = stop.fired() => return,
                () = sleep_until(ends_at) => return self.progress.end(End::OutOfTime),
                _ = changes.changed() => {}
            }
        }
    }
}

/// How far the step back after one release has come. If its caller gives up, another one can continue it.
#[derive(Debug)]
pub(crate) struct Progress(Mutex<State>);

#[derive(Debug)]
struct State {
    /// The grants to other clients that the store has shown.
    turns: u16,
    /// The last state, also if it was free. So a second grant counts even if it looks like the first.
    last: Inspection,
    /// When the current gap has begun. `None` during a turn.
    free_since: Option<Moment>,
    end: Option<End>,
}

/// Why a step back has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// The waiters have had their turns.
    Served,
    /// No other client has taken the lock for a whole gap.
    Unwanted {
        at: Moment,
    },
    OutOfTime,
}

impl Progress {
    pub(crate) fn new(released_at: Moment) -> Self {
        Self(Mutex::new(State { turns: 0, last: Inspection::default(), free_since: Some(released_at), end: None }))
    }

    pub(crate) fn turns(&self) -> u16 {
        self.state().turns
    }

    pub(crate) fn ended(&self) -> Option<End> {
        self.state().end
    }

    pub(crate) fn end(&self, end: End) {
        self.state().end.get_or_insert(end);
    }

    /// Returns whether `seen` is a new grant.
    fn note_holder(&self, seen: Inspection, stop: &Stop) -> bool {
        let mut state = self.state();
        let is_new = !seen.has_grant_of(&state.last);
        if is_new && state.turns > 0 {
            stop.notes().changed_hands_at = Some(Moment::now());
        }
        stop.report_waiting();
        state.turns = state.turns.saturating_add(is_new.into());
        state.last = seen;
        state.free_since = None;
        is_new
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
