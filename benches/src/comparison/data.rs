//! The result of a comparison, which is also the content of `compare.json`. Everything that a report shows is computed
//! from it, so a report can be written again later.

mod environment;
mod fault;
mod strategy;

use std::collections::HashSet;
use std::time::SystemTime;

use lock_lab::verdict::Verdict;
pub(crate) use lock_workloads::data::{FigureInfo, Measurement, Profile, Ratio, Spread, StoreInfo, WorkloadInfo};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub(crate) use self::environment::Environment;
pub(crate) use self::fault::{Documented, Effect, FaultResult, ScenarioInfo};
pub(crate) use self::strategy::{PeerInfo, StrategyGroup, StrategyInfo};
use super::Plan;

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
    /// What to fix in each lock that `--driver` has added.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) verdicts: Vec<Verdict>,
    /// Whether `--strict` was given, so that the verdicts decide the exit code, too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) strict: bool,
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

impl Comparison {
    /// An empty comparison.
    pub(super) fn new(plan: &Plan) -> Self {
        let mut strategies: Vec<_> = plan.strategies.iter().map(StrategyInfo::new).collect();
        strategies.sort_by_key(|strategy| (!strategy.is_users(), strategy.group));
        Self {
            format: FORMAT,
            hasp: env!("CARGO_PKG_VERSION").to_owned(),
            profile: plan.profile,
            started: humantime::format_rfc3339_seconds(SystemTime::now()).to_string(),
            took_s: 0.0,
            interrupted: false,
            as_documented: true,
            verdicts: Vec::new(),
            strict: plan.strict.is_some(),
            environment: Environment::read(),
            strategies,
            peers: plan.peers.iter().copied().map(PeerInfo::from).collect(),
            workloads: Vec::new(),
            measurements: Vec::new(),
            scenarios: plan.scenarios.iter().map(|scenario| ScenarioInfo::new(scenario)).collect(),
            faults: Vec::new(),
            left_out: plan.left_out.clone(),
            changes: None,
        }
    }

    pub(crate) fn fails_strict(&self) -> bool {
        self.strict && !self.verdicts.iter().all(Verdict::passes)
    }

    /// Whether the run has checked one lock of the user and nothing else, so that its verdict is the whole result.
    pub(crate) const fn has_only_a_verdict(&self) -> bool {
        self.strategies.len() == 1 && self.verdicts.len() == 1
    }

    pub(crate) fn verdict(&self, strategy: &str) -> Option<&Verdict> {
        self.verdicts.iter().find(|verdict| verdict.strategy == strategy)
    }

    /// The strategies that broke without a fault although they promise exclusion, each with the measurement.
    pub(crate) fn unsound(&self) -> impl Iterator<Item = &Measurement> {
        let promises: HashSet<_> =
            self.strategies.iter().filter(|strategy| strategy.excludes).map(|strategy| &strategy.name).collect();
        let measurements = self.measurements.iter();
        measurements.filter(move |measurement| promises.contains(&measurement.subject) && measurement.has_broken())
    }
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
