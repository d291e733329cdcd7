//! What a run measures, and its results. These types are a part of `compare.json`.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// How much a comparison measures and plays.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Profile {
    /// Half a minute: a demonstration.
    Quick,
    /// Four to five minutes.
    Default,
    /// Everything.
    Full,
}

/// A store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StoreInfo {
    /// Its name and number, such as "one Redis" or "five Redis".
    pub name: String,
    /// Its software and version, such as `Redis 7.0.15`.
    pub version: String,
    /// Whether the run started it, and stopped it at the end. Otherwise it was the reader's own.
    pub private: bool,
    /// How many servers the workloads connected to. Faults may start more, such as a replica.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nodes: Option<usize>,
    /// When it wrote to its disk while it was measured. None if it does not tell.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub durability: Option<Durability>,
    /// The strategies that keep their locks in it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub strategies: Vec<String>,
}

impl StoreInfo {
    /// How many nodes it has, and whether it syncs a grant to the disk before it answers.
    pub fn in_short(&self) -> String {
        let sync = self.durability.as_ref().map(|durability| if durability.synced { "sync" } else { "no sync" });
        Vec::from_iter(self.node_count().into_iter().chain(sync.map(str::to_owned))).join(", ")
    }

    /// Its version, and the settings that decide when it syncs.
    pub fn with_settings(&self) -> String {
        format!("{} ({})", self.version, self.durability.as_ref().map_or("durability unknown", |one| &one.settings))
    }

    /// Everything that shapes its figures, as in "Redis 7.0.15 (appendonly=no): 5 nodes, no sync".
    pub fn in_full(&self) -> String {
        match self.in_short() {
            short if short.is_empty() => self.with_settings(),
            short => format!("{}: {short}", self.with_settings()),
        }
    }

    fn node_count(&self) -> Option<String> {
        self.nodes.map(|nodes| format!("{nodes} {}", if nodes == 1 { "node" } else { "nodes" }))
    }
}

/// When a store writes to its disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Durability {
    /// Whether a grant is on the disk before the store answers.
    pub synced: bool,
    /// The settings that decide this, such as `fsync=on, synchronous_commit=on`.
    pub settings: String,
}

/// A workload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct WorkloadInfo {
    /// Its name on the command line, such as `throughput`.
    pub name: String,
    /// Its title in reports.
    pub title: String,
    /// What is measured, and how, in one or two sentences.
    pub method: String,
    /// What the parameter `at` of its measurements is, such as "tasks". None if it has no parameter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parameter: Option<String>,
    /// The name of the figure that ratios are computed from.
    pub main: String,
    /// Whether a greater value of the main figure is better.
    pub more_is_better: bool,
    /// The figures, with their units and explanations.
    pub figures: Vec<FigureInfo>,
}

impl WorkloadInfo {
    /// The unit of a figure.
    pub fn unit(&self, figure: &str) -> &str {
        self.figures.iter().find(|info| info.name == figure).map_or("", |info| &info.unit)
    }
}

/// A kind of figure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FigureInfo {
    /// Its name in `figures`, such as `p50_us`.
    pub name: String,
    /// What it is, such as "half of the pairs were faster".
    pub what: String,
    /// Its unit, such as `us`, `ms`, `1/s`; empty for a plain number.
    pub unit: String,
}

impl FigureInfo {
    /// Its name without the unit: `longest_wait_ms` is "longest wait".
    pub fn short_name(&self) -> String {
        let name = self.name.replace("_per_s", "/s").replace("_per_op", " per op");
        let without_unit = ["_us", "_ms", "_s"].iter().find_map(|unit| name.strip_suffix(unit));
        without_unit.unwrap_or(&name).replace('_', " ")
    }
}

/// The figures of one strategy, peer or floor in one workload.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Measurement {
    /// The name of the workload.
    pub workload: String,
    /// The name of the strategy, of the peer, or of the floor: `raw-...`.
    pub subject: String,
    /// The value of the workload's parameter, such as the number of tasks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<u32>,
    /// The figures by name.
    pub figures: BTreeMap<String, Spread>,
    /// The main figure, divided by that of a floor in the same round. The first ratio is to the floor of the same
    /// store, if it has one.
    pub ratios: Vec<Ratio>,
}

impl Measurement {
    /// Whether the lock broke without a fault: updates were lost that it guarded, or its history has anomalies.
    pub fn has_broken(&self) -> bool {
        let is_above_zero = |name| self.figures.get(name).is_some_and(|figure| figure.highest > 0.0);
        is_above_zero("lost_updates") || is_above_zero("anomalies")
    }

    /// The ratio to the floor on one Redis, which all strategies have.
    pub fn to_one_redis(&self) -> Option<&Ratio> {
        self.ratios.iter().find(|ratio| ["raw-set-nx", "raw-ping", "raw-pexpire"].contains(&&*ratio.to))
    }
}

/// The values of the rounds.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Spread {
    /// The lowest value of all rounds.
    pub lowest: f64,
    /// The median of the rounds.
    pub median: f64,
    /// The highest value of all rounds.
    pub highest: f64,
}

impl Spread {
    /// Whether the value is within the range.
    pub fn contains(self, value: f64) -> bool {
        (self.lowest..=self.highest).contains(&value)
    }
}

/// A ratio to a floor: the same work, done with raw commands of the store.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Ratio {
    /// The name of the floor.
    pub to: String,
    /// The ratios of the rounds. The median is the median of these ratios, and not the ratio of two medians.
    pub spread: Spread,
}
