//! Turns what the lab and the strategies say into the data of a comparison.

use std::collections::HashSet;

use lock_core::backend::Exclusion;
use lock_lab::matrix::Cell;
use lock_lab::scenario::catalogue::{FAMILIES, Family};
use lock_lab::scenario::{Damage, Expected, Observed, Scenario};
use lock_lab::strategy::Strategy;
use lock_lab::strategy::kind::{Kind, Store};
use lock_testkit::history::Violation;
use lock_workloads::peer::Peer;
use lock_workloads::round;

use super::data::{
    Comparison, Documented, Effect, FaultResult, Measurement, PeerInfo, PlayFigure, ScenarioInfo, Seen, StrategyGroup,
    StrategyInfo,
};
use super::guarantee;

impl StrategyInfo {
    pub(super) fn new(strategy: &Strategy) -> Self {
        let guarantees = strategy.kind().guarantees();
        Self {
            name: strategy.name().to_owned(),
            summary: strategy.summary().to_owned(),
            group: StrategyGroup::of(strategy),
            guarantee: guarantee::in_words(&guarantees),
            excludes: guarantees.exclusion != Exclusion::BestEffort,
        }
    }
}

impl From<Peer> for PeerInfo {
    fn from(peer: Peer) -> Self {
        Self {
            name: peer.name().to_owned(),
            version: peer.version().to_owned(),
            summary: peer.summary().to_owned(),
            group: StrategyGroup::of_store(peer.store()),
        }
    }
}

impl StrategyGroup {
    fn of(strategy: &Strategy) -> Self {
        match strategy.kind() {
            _ if strategy.name().starts_with("mutant-") => Self::Mutant,
            kind if Kind::NAIVE(kind) => Self::Naive,
            kind => Self::of_store(kind.store()),
        }
    }

    const fn of_store(store: Store) -> Self {
        match store {
            Store::Process => Self::Memory,
            Store::Redis => Self::Redis,
            Store::Nodes => Self::Redlock,
            Store::Etcd | Store::ZooKeeper => Self::Consensus,
            Store::Postgres => Self::Postgres,
        }
    }
}

impl ScenarioInfo {
    pub(super) fn new(scenario: &Scenario) -> Self {
        Self {
            id: scenario.id.to_owned(),
            name: scenario.name.to_owned(),
            title: scenario.title.to_owned(),
            family: family(scenario).to_owned(),
            steps: scenario.steps.iter().map(|step| (*step).to_owned()).collect(),
        }
    }
}

fn family(scenario: &Scenario) -> &'static str {
    let contains = |family: &&Family| family.scenarios.iter().any(|other| other.id == scenario.id);
    FAMILIES.iter().find(contains).map_or("", |family| family.title)
}

impl From<Cell> for FaultResult {
    fn from(Cell { scenario, strategy, outcome, took, .. }: Cell) -> Self {
        let as_documented = outcome.is_as_documented();
        let observed = match &outcome.observed {
            Observed::NotPlayed | Observed::LeftOut(_) => Effect::NotPlayed,
            Observed::Inconclusive(_) => Effect::Inconclusive,
            _ => match outcome.damage() {
                None => Effect::Holds,
                Some(Damage::Unsafe) => Effect::Unsafe,
                Some(Damage::Stuck) => Effect::Stuck,
            },
        };
        let inconclusive_because = match outcome.observed {
            Observed::Inconclusive(reason) => Some(reason),
            Observed::LeftOut(reason) => Some(reason.to_owned()),
            _ => None,
        };
        Self {
            scenario: scenario.id.to_owned(),
            strategy: strategy.name().to_owned(),
            expected: match outcome.expected {
                Expected::Breaks(_) => Documented::Breaks,
                Expected::Holds(_) => Documented::Holds,
                Expected::CannotApply(_) => Documented::NotApplicable,
            },
            reason: outcome.expected.reason().to_owned(),
            observed,
            as_documented,
            inconclusive_because,
            seen: outcome.seen.iter().map(Seen::new).collect(),
            figures: outcome
                .figures
                .iter()
                .map(|figure| PlayFigure { of: figure.of.to_owned(), value: figure.value, at_most: figure.at_most })
                .collect(),
            took_s: round(took.as_secs_f64()),
            recording: outcome.recording,
        }
    }
}

impl Seen {
    fn new(violation: &Violation) -> Self {
        Self {
            anomaly: violation.anomaly.to_string(),
            means: violation.anomaly.summary().to_owned(),
            events: violation.to_string(),
        }
    }
}

impl Comparison {
    /// The strategies that broke without a fault although they promise exclusion, each with the measurement.
    pub(crate) fn unsound(&self) -> impl Iterator<Item = &Measurement> {
        let promises: HashSet<_> =
            self.strategies.iter().filter(|strategy| strategy.excludes).map(|strategy| &strategy.name).collect();
        let measurements = self.measurements.iter();
        measurements.filter(move |measurement| promises.contains(&measurement.subject) && measurement.has_broken())
    }
}
