//! Every scenario.

use super::{Scenario, acquire, clocks, controls, network, pause, reentry, release, renew, session, state, waiting};
use crate::failure::Unknown;

/// Scenarios with a common theme.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Family {
    /// The theme, such as "The store loses data".
    pub title: &'static str,
    /// The scenarios, in the order of the catalogue.
    pub scenarios: &'static [Scenario],
}

/// Every family, in the order of the catalogue.
pub const FAMILIES: [Family; 11] = [
    Family { title: "Controls", scenarios: controls::ALL },
    Family { title: "Acquiring", scenarios: acquire::ALL },
    Family { title: "Holding", scenarios: pause::ALL },
    Family { title: "Clocks", scenarios: clocks::ALL },
    Family { title: "Releasing", scenarios: release::ALL },
    Family { title: "Renewing", scenarios: renew::ALL },
    Family { title: "The store loses data", scenarios: state::ALL },
    Family { title: "The network", scenarios: network::ALL },
    Family { title: "Waiting", scenarios: waiting::ALL },
    Family { title: "Sessions", scenarios: session::ALL },
    Family { title: "Re-entry", scenarios: reentry::ALL },
];

/// Every scenario, in the order of the catalogue.
pub fn all() -> impl Iterator<Item = &'static Scenario> {
    FAMILIES.into_iter().flat_map(|family| family.scenarios)
}

/// Finds a scenario by its id.
///
/// # Errors
///
/// If no scenario has this id. The error lists all ids.
pub fn find(id: &str) -> Result<&'static Scenario, Unknown> {
    let found = all().find(|scenario| scenario.id.eq_ignore_ascii_case(id));
    found.ok_or_else(|| Unknown::new("scenario", id, all().map(|scenario| scenario.id)))
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use lock_core::backend::{Fencing, Guarantees, NodeFailure, OwnerCheck, WakeUp};

    use super::*;
    use crate::scenario::Expected;
    use crate::strategy::{Strategy, ours};

    /// Those whose guarantees this build knows.
    fn strategies() -> Vec<Strategy> {
        if cfg!(feature = "kubernetes") { ours::known() } else { ours::all() }
    }

    type GuaranteeCheck = (fn(&Guarantees) -> bool, &'static [&'static str]);

    /// What a strategy may promise, and the scenarios that show whether it keeps the promise.
    const GUARANTEE_CHECKS: &[GuaranteeCheck] = &[
        (|promised| promised.frees_after_crash, &["S01", "S02", "S05"]),
        (|promised| promised.idempotent_acquire, &["S04"]),
        (|promised| !promised.reentrant, &["S09"]),
        (|promised| !promised.trusts_client_clock, &["S11", "S12"]),
        (|promised| promised.release_check != OwnerCheck::None, &["S18", "S23", "S24"]),
        (|promised| promised.release_check == OwnerCheck::Atomic, &["S19"]),
        (|promised| promised.renew_check == OwnerCheck::Atomic, &["S29"]),
        (|promised| promised.fencing != Fencing::None, &["S07+f", "S15+f", "S46+f", "S56+f"]),
        (|promised| promised.node_failure == NodeFailure::SurvivesMinority, &["S33", "S35"]),
        (|promised| promised.wake_up == WakeUp::Queue, &["S53"]),
        (|promised| promised.fair, &["S53order"]),
    ];

    #[test]
    fn every_scenario_has_an_expectation_and_a_reason_for_every_strategy() {
        let (mut ids, mut names) = (HashSet::new(), HashSet::new());
        for scenario in all() {
            assert!(ids.insert(scenario.id), "two scenarios have the id {}", scenario.id);
            assert!(names.insert(scenario.name), "two scenarios have the name {}", scenario.name);
            let words = scenario.name.split(' ').count();
            assert!((2..=5).contains(&words) && scenario.name.len() <= 40, "{} is no short name", scenario.name);
            assert!(scenario.steps.len() > 1 && !scenario.breaks_by.is_empty(), "{}", scenario.id);
            for strategy in strategies() {
                assert!(!scenario.expect(strategy.kind()).reason().is_empty(), "{}, {strategy:?}", scenario.id);
            }
        }
    }

    #[test]
    #[cfg(feature = "kubernetes")]
    fn no_row_is_hidden_by_a_need_or_by_an_earlier_row() {
        for scenario in all() {
            let kinds = strategies().into_iter().map(|strategy| strategy.kind());
            let applying = kinds.filter(|kind| scenario.needs.iter().all(|need| (need.is_met_by)(*kind)));
            let row_of = |kind| scenario.expected.iter().position(|(group, _)| group(kind));
            let used: HashSet<_> = applying.filter_map(row_of).collect();
            assert_eq!(used.len(), scenario.expected.len(), "{} uses only the rows {used:?}", scenario.id);
        }
    }

    #[test]
    fn a_scenario_breaks_only_strategies_that_do_not_promise_to_survive_it() {
        for strategy in strategies() {
            let guarantees = strategy.kind().guarantees();
            for (promises, ids) in GUARANTEE_CHECKS {
                for id in *ids {
                    let expected = find(id).unwrap().expect(strategy.kind());
                    let agrees = match expected {
                        Expected::Breaks(_) | Expected::Stuck(_) => !promises(&guarantees),
                        Expected::Holds(_) | Expected::Overlaps(_) => promises(&guarantees),
                        Expected::CannotApply(_) | Expected::Nothing => true,
                    };
                    assert!(agrees, "{id} {expected}, and {strategy:?} promises {guarantees:?}");
                }
            }
        }
    }
}
