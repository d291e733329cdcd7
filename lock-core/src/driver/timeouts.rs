use std::time::Duration;

use super::queue::{Delay, Outage};
use super::{Driver, nested};
use crate::backend::Blocker;
use crate::clock::sleep_until;
use crate::{Advice, Effect, Error, ErrorKind, LockKey, Mode, Moment, Remedy};

/// When an acquisition gives up: at the caller's timeout, or else after a long outage.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timeouts {
    /// The timeout that the caller has passed.
    pub(super) own: Option<OwnTimeout>,
    /// Whether a long outage ends the acquisition. It does only if the caller has set no timeout.
    pub(super) has_outage_timeout: bool,
    /// When the task began to wait. An earlier part of an outage does not count against it.
    pub(super) arrived: Option<Moment>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct OwnTimeout {
    end: Moment,
    length: Duration,
}

impl Timeouts {
    pub(super) fn new(within: Option<Duration>) -> Self {
        Self {
            // A timeout beyond the clock's range never ends.
            own: within.and_then(|length| Some(OwnTimeout { end: Moment::now().checked_add(length)?, length })),
            has_outage_timeout: within.is_none(),
            arrived: None,
        }
    }

    /// The end of the caller's timeout.
    pub(super) fn gives_up_at(self) -> Option<Moment> {
        self.own.map(|own| own.end)
    }

    pub(super) fn are_set(self) -> bool {
        self.own.is_some() || self.has_outage_timeout
    }

    /// Returns when the task gives up, unless the `outage` ends before.
    pub(super) fn end(self, driver: &Driver, outage: Option<&Outage>) -> Option<Moment> {
        match self.own {
            Some(own) => Some(own.end),
            None if self.has_outage_timeout => {
                let began = outage?.since;
                let counts_from = self.arrived.map_or(began, |arrived| arrived.max(began));
                counts_from.checked_add(outage_timeout(driver))
            }
            None => None,
        }
    }

    /// Waits until the acquisition times out.
    pub(super) async fn reached(self, driver: &Driver, outage: Option<&Outage>) {
        match self.end(driver, outage) {
            Some(moment) => sleep_until(moment).await,
            None => std::future::pending().await,
        }
    }

    /// After [`reached`](Self::reached), returns what has delayed the acquisition. Returns `None` if the wait goes on:
    /// the caller has set no timeout, and the store has answered meanwhile.
    pub(super) fn cause(self, driver: &Driver, outage: Option<Outage>, delay: Delay) -> Option<Delay> {
        if self.own.is_some() {
            return Some(delay);
        }
        outage
            .filter(|outage| self.end(driver, Some(outage)).is_some_and(|end| end <= Moment::now()))
            .map(Delay::Outage)
    }

    /// Returns the error for a timeout: `TimedOut` after contention, `Rejected` after refusals, else `Unavailable`.
    pub(super) fn error(self, driver: &Driver, key: &LockKey, mode: Mode, cause: &Delay) -> Error {
        let limit = self.own.map_or_else(|| outage_timeout(driver), |own| own.length);
        let error = |kind, message: String| driver.error(kind, "acquire", message).with_key(key);
        match cause {
            Delay::Contended if matches!(driver.queue.blocker(key), Some(Blocker::LockDelay)) => {
                let message = format!("the store may have lost data, and its lock delay was not over after {limit:?}");
                error(ErrorKind::Unavailable, message)
                    .with_advice(Advice::about(Remedy::LockDelay, "try again in a few seconds"))
            }
            Delay::Contended => timed_out(driver, key, mode, limit),
            Delay::Queued => {
                let message =
                    format!("the store was still admitting other tasks of this process after {limit:?}; wait longer");
                error(ErrorKind::TimedOut, message)
            }
            Delay::Unanswered => error(ErrorKind::Unavailable, format!("the store did not answer within {limit:?}"))
                .with_advice(Advice::about(Remedy::WaitLimit, "check that it is up, or use a longer {timeout}"))
                .with_effect(Effect::Unknown),
            // Only a waiter retries after a refusal.
            Delay::Outage(Outage { last_error, .. }) if last_error.kind() == ErrorKind::Rejected => {
                last_error.clone().after_wait(true)
            }
            Delay::Outage(Outage { last_error, .. }) => {
                let error =
                    error(ErrorKind::Unavailable, format!("still failing after {limit:?}: {}", last_error.problem()));
                let error = error.with_effect(last_error.effect()).with_source_of(last_error);
                last_error.advice().cloned().into_iter().fold(error, Error::with_advice)
            }
        }
    }
}

/// How long an acquisition retries during an outage. If the store is known to be slow, the default grows by the time
/// for three requests.
fn outage_timeout(driver: &Driver) -> Duration {
    const REQUESTS: u32 = 3;

    let grown = driver.backend.grown_request_limit().filter(|_| driver.options.has_default_unavailable_after());
    driver.options.unavailable_after.saturating_add(grown.unwrap_or_default().saturating_mul(REQUESTS))
}

/// Returns the error for a lock that was busy throughout `limit`, or at the only attempt if `limit` is zero.
pub(super) fn timed_out(driver: &Driver, key: &LockKey, mode: Mode, limit: Duration) -> Error {
    let has_changed_hands = driver.queue.changed_hands_at(key) > Some(Moment::now().saturating_sub(limit));
    let blocker = driver.queue.blocker(key);
    let message = if let Some(message) = nested::explain_timeout(driver, key, mode, limit, has_changed_hands) {
        message
    } else if let Some(Blocker::Clash(entry)) = blocker {
        format!(
            "the lock was not free within {limit:?}, because its key holds {entry}; wait longer or use another name"
        )
    } else if let Some(Blocker::BeyondLease(blocker)) = blocker {
        let problem = format!("the lock was not free within {limit:?}, because {blocker} blocks it beyond its lease");
        let advice = Advice::about(Remedy::ForcedRelease, "try again later, or end that with {`force_release`}");
        return driver.error(ErrorKind::TimedOut, "acquire", problem).with_key(key).with_advice(advice);
    } else if limit.is_zero() {
        "another client holds the lock; try again later or wait longer".to_owned()
    } else if has_changed_hands {
        format!("the lock changed hands, but this call had no turn within {limit:?}; try again later or wait longer")
    } else {
        // The lock may still have changed hands, because not every store reports that to a waiter.
        format!("another client holds the lock, or is next, after a wait of {limit:?}; try again later or wait longer")
    };
    driver.error(ErrorKind::TimedOut, "acquire", message).with_key(key)
}
