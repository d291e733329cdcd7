//! How a client lets other waiters go first. `driver/fairness.rs` decides when it does.

use std::sync::Arc;
use std::time::Duration;

use super::{Attempt, MAX_FLOOR, Pace, WakeSource};
use crate::backend::{Backend, Grant, Inspection, Stop};
use crate::clock::sleep_until;
use crate::{LockKey, Moment, Result};

/// How often a client without messages inspects the lock during a gap.
const POLLS_PER_GAP: u32 = 4;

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
    /// How many turns the others may still have.
    pub(crate) turns: u64,
    pub(crate) gap: Duration,
    /// The last release that the client knows of.
    pub(crate) released_at: Moment,
    /// When the client stops stepping back at the latest, and becomes an ordinary waiter.
    pub(crate) ends_at: Moment,
}

impl StepBack {
    /// Steps back, and counts the turns of the others by the messages of `source`.
    ///
    /// After a gap without a message, the client inspects the lock. It avoids an attempt, which could arrive just after
    /// the next release and overtake the others. But a re-entry, or an attempt after the holder's crash, can get a lock
    /// that looks held. If either is possible, the client makes an attempt and returns any grant.
    pub(super) async fn listen<F: Future<Output = Result<Attempt>> + Send>(
        mut self,
        source: &impl WakeSource,
        stop: &Stop,
        mut attempt: impl FnMut() -> F + Send,
    ) -> Result<Option<Grant>> {
        let (mut counted, mut pace) = (source.releases(), Pace::new());
        loop {
            let woken = source.woken();
            let (releases, now) = (source.releases(), Moment::now());
            if releases > counted {
                self.turns = self.turns.saturating_sub(releases - counted);
                (self.released_at, counted) = (now, releases);
                stop.notes().changed_hands_at = Some(now);
                stop.report_waiting();
            }
            if self.turns == 0 || self.ends_at <= now {
                return Ok(None);
            }
            let silence = now.saturating_duration_since(self.released_at);
            let mut pause = self.gap.checked_sub(silence);
            if pause.is_none() {
                let Some(seen) = self.inspect(stop).await else { return Ok(None) };
                if source.releases() > counted {
                    continue;
                }
                if !seen.held {
                    stop.notes().unwanted_at = Some(now);
                    return Ok(None);
                }
                pause = seen.remaining.filter(|remaining| !remaining.is_zero());
                // On Kubernetes, only an attempt may find that the holder has crashed.
                if self.may_re_enter || pause.is_none() || silence > MAX_FLOOR {
                    match attempt().await? {
                        Attempt::Granted(grant) => return Ok(Some(grant)),
                        Attempt::Busy { remaining } => pause = remaining,
                    }
                }
            }
            tokio::select! {
                biased;
                () = stop.fired() => return Ok(None),
                () = woken => {}
                () = pace.sleep(source, pause) => {}
                () = sleep_until(self.ends_at) => {}
            }
        }
    }

    /// Steps back without messages, by polling the lock. Polling misses short turns, so this takes at least a gap.
    pub(crate) async fn poll_store(mut self, stop: &Stop) {
        let earliest_end = self.released_at.saturating_add(self.gap);
        let mut last = Inspection::default();
        while self.ends_at > Moment::now() {
            let looked_at = Moment::now();
            let Some(seen) = self.inspect(stop).await else { return };
            if seen.held && !seen.has_grant_of(&last) {
                self.turns = self.turns.saturating_sub(1);
            }
            if seen.held || last.held {
                self.released_at = looked_at;
            }
            let (now, gap_ends_at) = (Moment::now(), self.released_at.saturating_add(self.gap));
            if seen.held && self.turns == 0 && earliest_end <= now {
                return;
            }
            if !seen.held && gap_ends_at <= now {
                stop.notes().unwanted_at = Some(now);
                return;
            }
            last = seen;
            tokio::select! {
                biased;
                () = stop.fired() => return,
                () = sleep_until(now.saturating_add(self.gap / POLLS_PER_GAP).min(gap_ends_at).min(self.ends_at)) => {}
            }
        }
    }

    /// Returns `None` after an error, which ends the step back. If the error persists, the next attempt reports it.
    async fn inspect(&self, stop: &Stop) -> Option<Inspection> {
        let seen = self.backend.inspect(&self.key).await.ok()?;
        if seen.held {
            stop.report_waiting();
        }
        Some(seen)
    }
}
