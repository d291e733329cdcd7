//! The faults of a comparison, and their effects.

use lock_lab::matrix::Cell;
use lock_lab::recording::Recording;
use lock_lab::scenario::catalogue::{FAMILIES, Family};
use lock_lab::scenario::{Damage, Expected, Observed, Scenario};
use lock_testkit::history::Violation;
use lock_workloads::round;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A fault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ScenarioInfo {
    /// Its number, such as `S07`.
    pub(crate) id: String,
    /// Its name in two to five words, such as "restart without persistence".
    pub(crate) name: String,
    /// What happens, in half a line.
    pub(crate) title: String,
    /// The family that it belongs to, such as "The store loses data".
    pub(crate) family: String,
    /// What happens, step by step.
    pub(crate) steps: Vec<String>,
    /// What happens with a driver, if that differs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) driver_steps: Vec<String>,
}

impl ScenarioInfo {
    pub(crate) fn new(scenario: &Scenario) -> Self {
        Self {
            id: scenario.id.to_owned(),
            name: scenario.name.to_owned(),
            title: scenario.title.to_owned(),
            family: family(scenario).to_owned(),
            steps: scenario.steps.iter().map(|step| (*step).to_owned()).collect(),
            driver_steps: scenario.driver_steps().iter().map(|step| (*step).to_owned()).collect(),
        }
    }
}

fn family(scenario: &Scenario) -> &'static str {
    let contains = |family: &&Family| family.scenarios.iter().any(|other| other.id == scenario.id);
    FAMILIES.iter().find(contains).map_or("", |family| family.title)
}

/// The effect of one fault on one strategy.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct FaultResult {
    /// The fault.
    pub(crate) scenario: String,
    /// The strategy.
    pub(crate) strategy: String,
    /// The documented effect.
    pub(crate) expected: Documented,
    /// Why this effect is expected.
    pub(crate) reason: String,
    /// The observed effect.
    pub(crate) observed: Effect,
    /// Whether two clients may have held the lock at once, although the data stayed intact. `observed` is then `holds`,
    /// and the reports say "overlaps".
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) overlaps: bool,
    /// Whether the observed effect is the documented one. Of a driver, every effect is, except `inconclusive`.
    pub(crate) as_documented: bool,
    /// Why the play was inconclusive, or why the fault was not played although it applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) inconclusive_because: Option<String>,
    /// If the requests of a driver's call were disturbed in turn: the number of the one in the recording, from 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) disturbed_request: Option<usize>,
    /// The anomalies in the history, with the events that show them.
    pub(crate) seen: Vec<Seen>,
    /// What the play measured.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) figures: Vec<PlayFigure>,
    /// How long it took, repetitions included, in seconds.
    pub(crate) took_s: f64,
    /// What happened. None if the fault does not apply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) recording: Option<Recording>,
}

impl FaultResult {
    pub(crate) fn broke(&self) -> bool {
        matches!(self.observed, Effect::Unsafe | Effect::Stuck)
    }

    /// The observed effect in a word.
    pub(crate) const fn in_words(&self) -> &'static str {
        match self.observed {
            Effect::NotPlayed if self.is_of_driver() => "not run",
            _ if self.overlaps => "overlaps",
            effect => effect.in_words(),
        }
    }

    pub(crate) const fn is_of_driver(&self) -> bool {
        matches!(self.expected, Documented::None)
    }

    /// Whether the fault cannot happen to the strategy.
    pub(crate) fn cannot_apply(&self) -> bool {
        self.observed == Effect::NotPlayed && self.expected == Documented::NotApplicable
    }
}

impl From<Cell> for FaultResult {
    fn from(Cell { scenario, strategy, outcome, took, .. }: Cell) -> Self {
        let as_documented = outcome.is_as_documented();
        let overlaps = outcome.observed == Observed::Overlaps;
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
            Observed::LeftOut(reason) => Some(reason.to_string()),
            _ => None,
        };
        Self {
            scenario: scenario.id.to_owned(),
            strategy: strategy.name().to_owned(),
            expected: match outcome.expected {
                Expected::Breaks(_) | Expected::Stuck(_) => Documented::Breaks,
                Expected::Holds(_) | Expected::Overlaps(_) => Documented::Holds,
                Expected::CannotApply(_) => Documented::NotApplicable,
                Expected::Nothing => Documented::None,
            },
            reason: outcome.expected.reason().to_owned(),
            observed,
            overlaps,
            as_documented,
            inconclusive_because,
            disturbed_request: outcome.request.filter(|_| outcome.recording.is_some()),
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

/// The documented effect of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Documented {
    /// The lock breaks or is stuck.
    Breaks,
    /// The lock holds.
    Holds,
    /// The fault does not apply to the strategy.
    NotApplicable,
    /// Nothing is expected, because `--driver` or `--peers` has added the lock.
    None,
}

/// The effect of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Effect {
    /// The lock broke, and damage was possible: two clients acted as holders, or a late write was accepted.
    Unsafe,
    /// Only time was lost: the lock was stuck, or a waiter was late.
    Stuck,
    /// The lock held.
    Holds,
    /// The fault does not apply to the strategy, or was not played.
    NotPlayed,
    /// The play could not be finished. This says nothing about the lock.
    Inconclusive,
}

impl Effect {
    pub(crate) const fn in_words(self) -> &'static str {
        match self {
            Self::Unsafe => "breaks",
            Self::Stuck => "stuck",
            Self::Holds => "holds",
            Self::NotPlayed => "-",
            Self::Inconclusive => "inconclusive",
        }
    }
}

/// An anomaly that was seen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Seen {
    /// Its name, such as `LostUpdate`.
    pub(crate) anomaly: String,
    /// What the name means.
    pub(crate) means: String,
    /// The events that show it.
    pub(crate) events: String,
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

/// A figure that a play measured.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct PlayFigure {
    /// What was counted.
    pub(crate) of: String,
    /// The count.
    pub(crate) value: f64,
    /// The limit. None if the figure is only reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) at_most: Option<f64>,
}
