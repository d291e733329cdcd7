//! How a client lets other waiters go first. `driver/fairness.rs` decides when it does.
//!
//! A turn has happened when the store shows another grant. A message only tells when to look, because it may announce
//! the client's own release, or that of a lock with the same name in another database.

use std::sync::Arc;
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
    /// When the client becomes an ordinary waiter at the latest. A task that queues behind it can bring this forward.
    pub(crate) ends_at: watch::Sender<Moment>,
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
        let (mut turns, mut pace, mut try_at) = (Turns::default(), Pace::new(), Moment::NEVER);
        while let Some((seen, woken)) = self.next_holder(&mut turns, stop, || source.woken()).await {
            let (remaining, now) = (seen.remaining.filter(|remaining| !remaining.is_zero()), Moment::now());
            if turns.note(seen, stop) {
                // On Kubernetes, only an attempt may find that the holder has crashed.
                let patience = remaining.filter(|_| !self.may_re_enter).unwrap_or(self.gap);
                try_at = now.saturating_add(patience.min(MAX_FLOOR));
            } else if try_at <= now {
                try_at = match attempt().await? {
                    Attempt::Granted(grant) => return Ok(Some(grant)),
                    Attempt::Busy { remaining } => now.saturating_add(remaining.unwrap_or(MAX_FLOOR).min(MAX_FLOOR)),
                };
            }
            if turns.count >= self.turns {
                break;
            }
            tokio::select! {
                biased;
                () = self.ended(stop) => break,
                () = woken => {}
                () = pace.sleep(source, Some(try_at.remaining())) => {}
            }
        }
        Ok(None)
    }

    /// Steps back without messages. No release counts such a client as a waiter, so the others' numbers are too low,
    /// and each stays back for at least a gap.
    pub(crate) async fn poll_store(&self, stop: &Stop) {
        let mut turns = Turns::default();
        while let Some((seen, ())) = self.next_holder(&mut turns, stop, || ()).await {
            turns.note(seen, stop);
            if turns.count >= self.turns && self.released_at.saturating_add(self.gap) <= Moment::now() {
                return;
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
        turns: &mut Turns,
        stop: &Stop,
        before_look: impl Fn() -> T + Send + Sync,
    ) -> Option<(Inspection, T)> {
        let free_since = if turns.count == 0 { self.released_at } else { Moment::now() };
        let gap_ends_at = free_since.saturating_add(self.gap);
        // Both count from `free_since`.
        let last_look = self.gap.saturating_sub(LONGEST_PAUSE);
        let mut next_look = (PAUSE_PER_WAITER * self.turns.into()).min(LONGEST_PAUSE);
        while self.lasts_until(free_since.saturating_add(next_look.min(last_look)), stop).await {
            let (noted, free_for) = (before_look(), Moment::now().saturating_duration_since(free_since));
            // An error shows nothing. If it persists, the next attempt reports it.
            if let Ok(seen) = self.backend.inspect(&self.key).await {
                if seen.held {
                    return Some((seen, noted));
                }
                turns.last = seen;
            }
            if free_for >= last_look || gap_ends_at <= Moment::now() {
                if self.lasts_until(gap_ends_at, stop).await {
                    stop.notes().unwanted_at = Some(Moment::now());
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
                () = sleep_until(ends_at) => return,
                _ = changes.changed() => {}
            }
        }
    }
}

/// The grants to other clients that the store has shown.
#[derive(Default)]
struct Turns {
    count: u16,
    /// The last state, also if it was free. So a second grant counts even if it looks like the first.
    last: Inspection,
}

impl Turns {
    /// Returns whether `seen` is a new grant.
    fn note(&mut self, seen: Inspection, stop: &Stop) -> bool {
        let is_new = !seen.has_grant_of(&self.last);
        if is_new && self.count > 0 {
            stop.notes().changed_hands_at = Some(Moment::now());
        }
        stop.report_waiting();
        *self = Self { count: self.count.saturating_add(is_new.into()), last: seen };
        is_new
    }
}
