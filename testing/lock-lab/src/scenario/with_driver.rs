//! Plays and judges a scenario with a driver, of which nothing is known and nothing is expected.

use std::time::Duration;

use lock_testkit::history::{Anomaly, Event, Op, Phase, Violation};

use super::case::Case;
use super::{Expected, Observed, Outcome, Scenario};
use crate::driver::{LONG_LEASE, MOST_REQUESTS, SCENARIOS, SHORT_LEASE};
use crate::failure::NotPlayable;
use crate::lab::Lab;
use crate::strategy::Strategy;

/// Plays the scenario. If it disturbs a request, it is played once for each request of that call. Returns the first
/// play in which the lock did not hold, or else the last one that took effect.
pub(super) async fn run(scenario: &Scenario, lab: &Lab, strategy: &Strategy) -> Outcome {
    let without_play = |observed| Outcome { observed, ..Outcome::not_played(Expected::Nothing) };
    if !SCENARIOS.contains(&scenario.id) {
        return without_play(Observed::LeftOut(NotPlayable::UNKNOWN_LOCK.0));
    }
    let mut earlier = None;
    for turn in 1..=MOST_REQUESTS {
        let outcome = scenario.conclude(lab, strategy, turn).await;
        earlier = Some(match (&outcome.observed, outcome.request) {
            (Observed::Holds, Some(_)) => outcome,
            // For example, the lock cannot change hands while a transaction is open. It may at the next request.
            (Observed::LeftOut(_), Some(_)) => earlier.unwrap_or(outcome),
            (Observed::LeftOut(_), None) => return earlier.unwrap_or(outcome),
            _ => return outcome,
        });
    }
    without_play(Observed::Inconclusive(format!("one call of the driver sends more than {MOST_REQUESTS} requests")))
}

/// Whether an anomaly is real, although the history has only guessed the driver's deadlines and the meaning of "busy".
pub(super) fn is_certain(seen: &Violation) -> bool {
    let has_short_lease = |event: &Event| {
        let lease = event.deadline_ns.map(|deadline| Duration::from_nanos(deadline.saturating_sub(event.t_ns)));
        (event.op, event.phase) == (Op::Acquire, Phase::Ok) && lease.is_some_and(|lease| lease <= SHORT_LEASE)
    };
    match seen.anomaly {
        // A session may be older than its lock, and so end a little earlier. The scenario waits for that end anyway.
        Anomaly::InLeaseOverlap | Anomaly::Stolen => !seen.events.iter().any(has_short_lease),
        // Many locks also answer "busy" after an error, and many releases report nothing.
        Anomaly::UnjustifiedBusy | Anomaly::DishonestOutcome => false,
        _ => true,
    }
}

/// Whether a long lease may have ended during the play, which would hide a second holder or a stuck lock.
pub(super) fn was_too_slow(case: &Case<'_>) -> bool {
    let first = case.history.events().first().map(|event| event.t_ns);
    first.is_some_and(|first| Duration::from_nanos(case.lab.now()().saturating_sub(first)) >= LONG_LEASE)
}
