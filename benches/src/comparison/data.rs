//! The result of a comparison, which is also the content of `compare.json`. Everything that a report shows is computed
//! from it, so a report can be written again later.

use lock_lab::recording::Recording;
pub(crate) use lock_workloads::data::{FigureInfo, Measurement, Profile, Ratio, Spread, StoreInfo, WorkloadInfo};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The version of the format of `compare.json`. It changes when a field is removed, or gets another meaning.
pub(crate) const FORMAT: u32 = 1;

/// A comparison of lock strategies: what each one costs, and what breaks it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Comparison {
    /// The version of this format.
    pub(crate) format: u32,
    /// The version of Hasp.
    pub(crate) hasp: String,
    /// How much was measured.
    pub(crate) profile: Profile,
    /// When the run started, as in `2026-12-23T12:34:56Z`.
    pub(crate) started: String,
    /// How long it took, in seconds.
    pub(crate) took_s: f64,
    /// Whether the run was interrupted. Then a part of the results is missing.
    pub(crate) interrupted: bool,
    /// Whether every fault had the documented effect, every workload could be measured, and no lock broke without a
    /// fault.
    pub(crate) as_documented: bool,
    /// The machine and the stores.
    pub(crate) environment: Environment,
    /// The strategies, in the order in which reports show them.
    pub(crate) strategies: Vec<StrategyInfo>,
    /// Other lock libraries that were measured beside the strategies.
    #[serde(default)]
    pub(crate) peers: Vec<PeerInfo>,
    /// The workloads that were measured.
    pub(crate) workloads: Vec<WorkloadInfo>,
    /// The figures of every workload: one entry for each strategy, peer or floor, and for each value of the workload's
    /// parameter.
    pub(crate) measurements: Vec<Measurement>,
    /// The faults that were played.
    pub(crate) scenarios: Vec<ScenarioInfo>,
    /// The effect of each fault on each strategy.
    pub(crate) faults: Vec<FaultResult>,
    /// What was left out, and why, a sentence each.
    pub(crate) left_out: Vec<String>,
    /// The differences from an earlier run, if one was given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) changes: Option<Changes>,
}

/// The machine and the stores of a run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Environment {
    /// The operating system and its kernel.
    pub(crate) system: String,
    /// The name of the processor.
    pub(crate) processor: String,
    /// How many processors the run could use.
    pub(crate) cores: usize,
    /// The memory, in MiB.
    pub(crate) memory_mib: u64,
    /// The machine's load before the run: the average number of processes that ran or waited in the last minute.
    pub(crate) load: f64,
    /// The stores.
    pub(crate) stores: Vec<StoreInfo>,
}

/// A strategy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct StrategyInfo {
    /// Its name, such as `redis-token`.
    pub(crate) name: String,
    /// What it does, in half a line.
    pub(crate) summary: String,
    /// Its group. Reports separate the groups.
    pub(crate) group: StrategyGroup,
    /// What it guarantees, in a few words.
    pub(crate) guarantee: String,
    /// Whether it promises that there is only one holder while no fault occurs.
    pub(crate) excludes: bool,
}

/// Another lock library, with its default settings. No faults are played with it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct PeerInfo {
    /// Its name in the measurements, such as `rslock`.
    pub(crate) name: String,
    /// Its version.
    pub(crate) version: String,
    /// What is measured, in half a line.
    pub(crate) summary: String,
    /// The group of the strategies that use the same store.
    pub(crate) group: StrategyGroup,
}

/// A group of strategies, in the order in which reports show them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum StrategyGroup {
    /// On one Redis server.
    Redis,
    /// On a majority of Redis servers.
    Redlock,
    /// On a store with consensus.
    Consensus,
    /// In PostgreSQL.
    Postgres,
    /// In one process.
    Memory,
    /// Wrong on purpose.
    Naive,
    /// Strategies with a deliberate flaw, which test the faults.
    Mutant,
}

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
    /// Whether the observed effect is the documented one.
    pub(crate) as_documented: bool,
    /// Why the play was inconclusive, or why the fault was not played although it applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) inconclusive_because: Option<String>,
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

/// The documented effect of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Documented {
    /// The lock breaks.
    Breaks,
    /// The lock holds.
    Holds,
    /// The fault does not apply to the strategy.
    NotApplicable,
}

/// The effect of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Effect {
    /// The lock broke, and damage was possible: two clients acted as holders, or a late write was accepted.
    Unsafe,
    /// The lock broke, but only time was lost: it was stuck, or a waiter was late.
    Stuck,
    /// The lock held.
    Holds,
    /// The fault does not apply to the strategy, or was not played.
    NotPlayed,
    /// The play could not be finished. This says nothing about the lock.
    Inconclusive,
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

/// The differences from an earlier run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Changes {
    /// When the earlier run started.
    pub(crate) since: String,
    /// The version of Hasp in the earlier run.
    pub(crate) hasp: String,
    /// How many effects of faults both runs have.
    pub(crate) faults_compared: usize,
    /// The effects that differ.
    pub(crate) faults: Vec<ChangedFault>,
    /// How many ratios both runs have.
    pub(crate) ratios_compared: usize,
    /// How many of them have a median within the range of the earlier run.
    pub(crate) ratios_within: usize,
    /// The ratios that differ by more than their noise: neither median is within the range of the other run.
    pub(crate) ratios: Vec<ChangedRatio>,
}

/// A fault with another effect than in the earlier run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ChangedFault {
    /// The fault.
    pub(crate) scenario: String,
    /// The strategy.
    pub(crate) strategy: String,
    /// The effect in the earlier run.
    pub(crate) before: Effect,
    /// The effect in this run.
    pub(crate) now: Effect,
}

/// A ratio that differs from the earlier run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ChangedRatio {
    /// The workload.
    pub(crate) workload: String,
    /// The strategy.
    pub(crate) subject: String,
    /// The value of the workload's parameter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) at: Option<u32>,
    /// The name of the floor.
    pub(crate) to: String,
    /// The ratio in the earlier run.
    pub(crate) before: Spread,
    /// The ratio in this run.
    pub(crate) now: Spread,
}
