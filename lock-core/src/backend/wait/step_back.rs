//! How a client lets other waiters go first. `driver/fairness.rs` decides when it does.

use std::time::Duration;

use super::WakeSource;
use crate::backend::{Backend, Inspection, Stop};
use crate::clock::sleep_until;
use crate::{LockKey, Moment};

/// How often a client without messages looks at the lock during a gap.
const LOOKS: u32 = 4;

/// A client that has gone to the back of the queue. It asks for the lock when the others have had their turns, or when
/// the lock has been free for a whole gap, because then none of them wants it.
#[derive(Debug)]
pub(crate) struct StepBack {
    /// How many turns the others may still have.
    pub(crate) turns: u64,
    pub(crate) gap: Duration,
    /// The last release that the client knows of.
    pub(crate) released_at: Moment,
    /// From then on the client is a waiter like any other.
    pub(crate) ends_at: Moment,
}

impl StepBack {
    pub(super) fn is_over(&self) -> bool {
        self.turns == 0 || self.ends_at <= Moment::now()
    }

    /// Waits until the client may try once. `counted` is the number of releases of `source` that it has seen.
    pub(super) async fn listen(&mut self, source: &impl WakeSource, counted: &mut u64) {
        loop {
            let woken = source.woken();
            let releases = source.releases();
            if releases > *counted {
                self.turns = self.turns.saturating_sub(releases - *counted);
                (self.released_at, *counted) = (Moment::now(), releases);
            }
            let gap_ends_at = self.released_at.saturating_add(self.gap);
            if self.is_over() || gap_ends_at <= Moment::now() {
                return;
            }
            tokio::select! {
                biased;
                () = woken => {}
                () = sleep_until(gap_ends_at.min(self.ends_at)) => {}
            }
        }
    }

    /// Notes that an attempt has succeeded, during which this many `releases` were announced.
    pub(super) fn note_grant(&self, stop: &Stop, releases: u64) {
        let mut notes = stop.notes();
        notes.unwanted_at = (releases == 0).then(Moment::now);
        notes.has_overtaken = 0 < releases && releases < self.turns;
    }

    /// Steps back on a store that does not tell each waiter of each release. Looks miss short turns, so this takes at
    /// least a gap.
    pub(crate) async fn look(mut self, backend: &dyn Backend, key: &LockKey, stop: &Stop) {
        let earliest_end = self.released_at.saturating_add(self.gap);
        let mut last = Inspection::default();
        while self.ends_at > Moment::now() {
            let looked_at = Moment::now();
            // The acquisition that follows meets the same failure, and reports it.
            let Ok(seen) = backend.inspect(key).await else { return };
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
                () = sleep_until(now.saturating_add(self.gap / LOOKS).min(gap_ends_at).min(self.ends_at)) => {}
            }
        }
    }
}
