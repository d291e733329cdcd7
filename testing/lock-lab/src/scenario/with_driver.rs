//! Plays and judges a scenario with a driver, of which nothing is known and nothing is expected.

mod failed_renewal;
pub(super) mod loss;
mod release;
mod renewal;
mod takeover;
mod waiter;

use std::time::Duration;

use lock_testkit::history::{Anomaly, Event, Op, Phase, Violation};

use super::case::Case;
use super::{Expected, Observed, Outcome, PlayFn, Scenario};
use crate::contender::Contender;
use crate::driver::{Driver, LONG_LEASE, MOST_REQUESTS, SCENARIOS, SHORT_LEASE, within};
use crate::failure::NotPlayable;
use crate::lab::Lab;
use crate::strategy::Strategy;
use crate::strategy::kind::Kind;

/// The steps for drivers of a scenario whose own steps read the store, or call a backend directly.
pub(super) struct Variant {
    id: &'static str,
    steps: &'static [&'static str],
    pub(super) play: PlayFn,
}

impl Variant {
    pub(super) fn of(scenario: &Scenario) -> Option<Self> {
        let all = [
            takeover::RACE,
            release::FREES,
            renewal::ANOTHERS,
            failed_renewal::LOST,
            renewal::EXPIRED,
            waiter::NO_MESSAGE,
            loss::SILENT,
        ];
        all.into_iter().find(|variant| variant.id == scenario.id)
    }
}

/// What happens with a driver, if that differs from the steps of the scenario or these speak of our own strategies.
pub(super) fn steps(scenario: &Scenario) -> &'static [&'static str] {
    match scenario.id {
        "S01" => &[
            "A tries to acquire the lock. The store applies one of its requests, and the network delays the reply.",
            "A is killed.",
            "A new client must get the lock after A's lease has ended.",
        ],
        "S04" => &[
            "A tries to acquire the lock. The reply to one of its requests is lost with its connection.",
            "After an error, A tries again. If it gets the lock, it releases it.",
            "No client believes that it holds the lock now, so a new client must get it at once.",
        ],
        _ => Variant::of(scenario).map_or(&[], |variant| variant.steps),
    }
}

/// Plays the scenario. If it disturbs a request, it is played once for each request of that call. Returns the first
/// play in which the lock did not hold, or else the last one that took effect.
pub(super) async fn run(scenario: &Scenario, lab: &Lab, strategy: &Strategy, driver: &Driver) -> Outcome {
    let without_play = |observed| Outcome { observed, ..Outcome::not_played(Expected::Nothing) };
    if let Some(reason) = why_not(scenario.id, driver) {
        return without_play(Observed::LeftOut(reason));
    }
    let mut earlier = None;
    for turn in 1..=MOST_REQUESTS {
        let outcome = scenario.conclude(lab, strategy, turn).await;
        earlier = Some(match (&outcome.observed, outcome.request) {
            (Observed::Holds, Some(_)) => outcome,
            // The lock cannot change hands while a transaction is open, but it may at the next request. On Redis, a
            // transaction blocks no client, so the other plays must not hide that this request was not judged.
            (Observed::LeftOut(_), Some(_)) if !Kind::REDIS(strategy.kind()) => earlier.unwrap_or(outcome),
            (Observed::LeftOut(_), None) => return earlier.unwrap_or(outcome),
            _ => return outcome,
        });
    }
    without_play(Observed::Inconclusive(format!("one call of the driver sends more than {MOST_REQUESTS} requests")))
}

/// Why a fault cannot happen to this kind of lock.
fn why_not(id: &str, driver: &Driver) -> Option<NotPlayable> {
    match id {
        _ if !SCENARIOS.contains(&id) => Some(NotPlayable::UNKNOWN_LOCK),
        "S07" | "S07+f" | "S18" | "S19" | "S29" | "S31" if driver.found.has_no_lease() => Some(NotPlayable::NO_LEASE),
        "S30" | "S69" if driver.found.ends_with_connection => Some(NotPlayable::NO_LEASE),
        "S36reach" | "S40flush" if !Kind::REDIS(Kind::Driver(driver.store)) => Some(NotPlayable::OTHER_STORE),
        "S12" | "S69" if Kind::CONSENSUS(Kind::Driver(driver.store)) => Some(NotPlayable::ENDS_WITH_SESSION),
        _ => None,
    }
}

/// Whether an anomaly is real, and is due to this scenario. The history has only guessed the driver's deadlines and the
/// meaning of "busy".
pub(super) fn counts(scenario: &Scenario, seen: &Violation) -> bool {
    let has_short_lease = |event: &Event| {
        let lease = event.deadline_ns.map(|deadline| Duration::from_nanos(deadline.saturating_sub(event.t_ns)));
        (event.op, event.phase) == (Op::Acquire, Phase::Ok) && lease.is_some_and(|lease| lease <= SHORT_LEASE)
    };
    match seen.anomaly {
        // A session may be older than its lock, and so end a little earlier. The scenario waits for that end anyway.
        Anomaly::InLeaseOverlap | Anomaly::Stolen => !seen.events.iter().any(has_short_lease),
        // Many locks also answer "busy" after an error, and many releases report nothing.
        Anomaly::UnjustifiedBusy | Anomaly::DishonestOutcome => false,
        // Wrong tokens would otherwise spoil every cell with a hand-over.
        Anomaly::TokenRegression => scenario.breaks_by.contains(&Anomaly::StaleWriteAccepted),
        _ => true,
    }
}

/// Whether a long lease may have ended during the play, which would hide a second holder or a stuck lock.
pub(super) fn was_too_slow(case: &Case<'_>) -> bool {
    let first = case.history.events().first().map(|event| event.t_ns);
    first.is_some_and(|first| Duration::from_nanos(case.lab.now()().saturating_sub(first)) >= LONG_LEASE)
}

/// How many requests a client has sent to all servers.
fn requests(client: &Contender) -> u64 {
    client.proxies().iter().flat_map(|proxy| proxy.counts().into_values()).sum()
}

/// Waits until a client has sent more than `earlier` requests, but no longer than `limit`.
async fn next_request(client: &Contender, earlier: u64, limit: Duration) {
    let sent = async {
        while requests(client) == earlier {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    within(limit, sent).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::strategy::kind::Store;

    #[test]
    fn only_a_driver_on_redis_meets_a_redis_that_loses_its_data() {
        for id in crate::driver::BEYOND_THE_ALGORITHMS {
            let why_not = |store| why_not(id, &Driver::of_shell("mine", store, "true"));
            assert_eq!([Store::Nodes, Store::Etcd].map(why_not), [None, Some(NotPlayable::OTHER_STORE)]);
        }
    }
}
