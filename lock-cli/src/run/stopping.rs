//! When a command is stopped because its lock ends, and why.

use std::time::Duration;

use humantime::format_duration;
use lock_core::{LockGuard, LossReason, Moment};
use tokio::time::sleep;

use super::held::Held;
use crate::failure::for_users;

/// How long before the deadline the command is killed. For a short lease it is a twentieth of the ttl.
const KILL_MARGIN: Duration = Duration::from_millis(500);

/// The longest time from SIGTERM to SIGKILL if another client may already hold the lock.
const KILL_DELAY_AFTER_LOSS: Duration = Duration::from_secs(1);

/// How much time the command gets to end.
pub(super) struct StopTimes {
    /// From SIGTERM to the deadline. It includes `margin`.
    pub(super) grace: Duration,
    /// From SIGKILL to the deadline.
    margin: Duration,
}

impl StopTimes {
    /// `ttl` is what the store has granted, which may be less than `--ttl`.
    pub(super) fn new(ttl: Duration, grace: Duration) -> Self {
        let margin = KILL_MARGIN.min(ttl / 20);
        Self { grace: grace.min(ttl / 3).max(margin * 2), margin }
    }

    /// Waits until the command has to be killed, after it got SIGTERM. `loss` is `None` if the lock is still held.
    pub(super) async fn time_to_kill(&self, held: &Held, loss: Option<LossReason>) {
        match loss {
            None => {
                tokio::select! {
                    () = sleep(self.grace) => {}
                    _ = held.expires_within(self.margin) => {}
                }
            }
            // Kill at once, because another client may hold the lock by now.
            Some(LossReason::Expired) => {}
            Some(_) => sleep(self.grace.min(KILL_DELAY_AFTER_LOSS)).await,
        }
    }
}

/// Explains why the command has to stop. `loss` is `None` if the lock is still held.
pub(super) fn reason(loss: Option<LossReason>, guard: &LockGuard, max_hold: Option<Duration>) -> String {
    let held_for = Moment::now().saturating_duration_since(guard.grant().sent_at);
    let rest = guard.remaining();
    let error = guard.watch().renewal_error();
    match (loss, max_hold) {
        (Some(LossReason::MaxHold), Some(limit)) => format!("--max-hold {} is over", format_duration(limit)),
        (None, Some(limit)) if error.is_none() && limit <= held_for + rest + KILL_MARGIN => {
            format!("--max-hold {} is almost over", format_duration(limit))
        }
        (None, _) => error.map_or_else(|| "the store does not renew it".to_owned(), |error| for_users(&error)),
        (Some(reason), _) => reason.to_string(),
    }
}
