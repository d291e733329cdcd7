//! What the reports derive from the faults and figures of a comparison.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::comparison::data::{
    Comparison, Effect, FaultResult, Measurement, Ratio, ScenarioInfo, StoreInfo, StrategyInfo, WorkloadInfo,
};

/// The floor that is the unit of the verdict: a SET NX PX and a script that compares and deletes, on one Redis.
const UNIT: &str = "raw-set-nx";

/// A comparison with an index of its cells.
#[derive(Debug)]
pub(crate) struct Findings<'a> {
    pub(crate) run: &'a Comparison,
    cells: BTreeMap<(&'a str, &'a str), &'a FaultResult>,
    breaks_all: BTreeSet<&'a str>,
}

/// What a cell of the fault matrix says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mark {
    /// The fault breaks this strategy, and another one holds.
    Breaks,
    /// The fault breaks every strategy that it applies to, so the choice of a strategy does not help.
    BreaksAll,
    /// No damage, but the lock is stuck or slow.
    Stuck,
    /// Two clients may hold the lock at once, but the data stays intact.
    Overlaps,
    Holds,
    /// The fault does not apply, or was not played.
    NotPlayed,
    Inconclusive,
}

impl<'a> Findings<'a> {
    pub(crate) fn new(run: &'a Comparison) -> Self {
        let cells = run.faults.iter().map(|cell| ((&*cell.scenario, &*cell.strategy), cell)).collect();
        let mut findings = Self { run, cells, breaks_all: BTreeSet::new() };
        findings.breaks_all =
            run.scenarios.iter().map(|info| &*info.id).filter(|id| findings.no_choice_helps(id)).collect();
        findings
    }

    /// Whether a fault broke every strategy that was played. This says something only if there was a choice between two
    /// strategies that are not wrong on purpose.
    fn no_choice_helps(&self, scenario: &str) -> bool {
        let played: Vec<_> = self.played(scenario).collect();
        let serious = played.iter().filter(|(strategy, _)| strategy.is_serious()).count();
        serious >= 2 && played.iter().all(|(_, cell)| cell.broke())
    }

    /// The conclusive plays of a fault, in the order of the strategies.
    pub(crate) fn played(&self, scenario: &str) -> impl Iterator<Item = (&'a StrategyInfo, &'a FaultResult)> {
        self.run
            .strategies
            .iter()
            .filter_map(|strategy| Some((strategy, self.cell(scenario, &strategy.name)?)))
            .filter(|(_, cell)| cell.broke() || cell.observed == Effect::Holds)
    }

    pub(crate) fn cell(&self, scenario: &str, strategy: &str) -> Option<&'a FaultResult> {
        self.cells.get(&(scenario, strategy)).copied()
    }

    pub(crate) fn broke(&self, scenario: &str, strategy: &str) -> bool {
        self.cell(scenario, strategy).is_some_and(FaultResult::broke)
    }

    pub(crate) fn held(&self, scenario: &str, strategy: &str) -> bool {
        self.cell(scenario, strategy).is_some_and(|cell| cell.observed == Effect::Holds)
    }

    /// Whether any fault was played with this strategy.
    pub(crate) fn was_played(&self, strategy: &str) -> bool {
        self.run.faults.iter().any(|cell| cell.strategy == strategy && cell.observed != Effect::NotPlayed)
    }

    /// Whether a fault cost this strategy time, but endangered no data.
    pub(crate) fn was_only_stuck(&self, scenario: &str, strategy: &str) -> bool {
        self.cell(scenario, strategy).is_some_and(|cell| cell.observed == Effect::Stuck)
    }

    /// Whether a fault broke every strategy that it applies to.
    pub(crate) fn breaks_all(&self, scenario: &str) -> bool {
        self.breaks_all.contains(scenario)
    }

    pub(crate) fn mark(&self, cell: &FaultResult) -> Mark {
        match cell.observed {
            Effect::Unsafe if self.breaks_all(&cell.scenario) => Mark::BreaksAll,
            Effect::Unsafe => Mark::Breaks,
            Effect::Stuck => Mark::Stuck,
            Effect::Holds if cell.overlaps => Mark::Overlaps,
            Effect::Holds => Mark::Holds,
            Effect::NotPlayed => Mark::NotPlayed,
            Effect::Inconclusive => Mark::Inconclusive,
        }
    }

    /// Whether the documentation says something else about the effect.
    pub(crate) fn is_surprise(&self, scenario: &str, strategy: &str) -> bool {
        self.cell(scenario, strategy).is_some_and(|cell| !cell.as_documented)
    }

    /// The faults that broke a strategy, the most telling first: surprises, then damage that the most others avoid.
    pub(crate) fn breaks(&self, strategy: &str) -> Vec<&'a ScenarioInfo> {
        let mut broke: Vec<_> = self.run.scenarios.iter().filter(|info| self.broke(&info.id, strategy)).collect();
        let holders = |info: &&ScenarioInfo| self.played(&info.id).filter(|(_, cell)| !cell.broke()).count();
        broke.sort_by_key(|info| {
            let is_unsafe = self.cell(&info.id, strategy).is_some_and(|cell| cell.observed == Effect::Unsafe);
            (!self.is_surprise(&info.id, strategy), !is_unsafe, Reverse(holders(info)))
        });
        broke
    }

    /// The store of a strategy. Files of version 0.1.0 do not say which one it is.
    pub(crate) fn store(&self, strategy: &str) -> Option<&'a StoreInfo> {
        self.run.environment.stores.iter().find(|store| store.strategies.iter().any(|name| name == strategy))
    }

    pub(crate) fn workload(&self, name: &str) -> Option<&'a WorkloadInfo> {
        self.run.workloads.iter().find(|workload| workload.name == name)
    }

    pub(crate) fn measurement(&self, workload: &str, subject: &str) -> Option<&'a Measurement> {
        self.run.measurements.iter().find(|entry| entry.workload == workload && entry.subject == subject)
    }

    /// What a pair costs, as a multiple of a raw pair on one Redis.
    pub(crate) fn pair(&self, strategy: &str) -> Option<&'a Ratio> {
        self.measurement("uncontended", strategy)?.ratios.iter().find(|ratio| ratio.to == UNIT)
    }

    /// A warning if the rounds disagree so much that the costs say little.
    pub(crate) fn noise(&self) -> Option<String> {
        /// The ratio of the highest to the lowest round from which on the machine counts as busy.
        const TOO_MUCH: f64 = 3.0;

        let spreads = self.run.strategies.iter().flat_map(|one| {
            let time = self.measurement("uncontended", &one.name).and_then(|pair| pair.figures.get("p50_us"));
            time.copied().into_iter().chain(self.pair(&one.name).map(|ratio| ratio.spread))
        });
        let factors = spreads.filter(|spread| spread.lowest > 0.0).map(|spread| spread.highest / spread.lowest);
        let worst = factors.fold(1.0, f64::max);
        (worst >= TOO_MUCH).then(|| {
            format!("Do not rely on the costs: rounds differ by a factor of {worst:.0}. Measure on an idle machine.")
        })
    }

    /// How long after a release the next client has the lock, as text.
    pub(crate) fn hand_over(&self, strategy: &str) -> Option<String> {
        let (workload, measured) = (self.workload("handover")?, self.measurement("handover", strategy)?);
        let unit = workload.unit(&workload.main);
        measured.figures.get(&workload.main).map(|spread| super::number::quantity(spread.median, unit))
    }
}
