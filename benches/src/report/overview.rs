//! What every report opens with: a row for each strategy, with its store, its cost, and a mark for each fault.

use lock_lab::driver;

use super::findings::Findings;
use super::number::{quantity, ratio};
use crate::comparison::REPRESENTATIVE_FAULTS;
use crate::comparison::data::{FaultResult, ScenarioInfo, Spread, StoreInfo, StrategyGroup, StrategyInfo};

/// The rows and columns, for the page, the picture and the terminal.
pub(super) struct Overview<'a> {
    /// The columns. A run with many faults has columns only for the representative ones.
    pub(super) faults: Vec<&'a ScenarioInfo>,
    pub(super) rows: Vec<Row<'a>>,
    /// How many faults of the run have no column.
    pub(super) more_faults: usize,
}

pub(super) struct Row<'a> {
    pub(super) strategy: &'a StrategyInfo,
    /// Whether the row before it has another group.
    pub(super) begins_group: bool,
    /// Such as "5 nodes, no sync". Empty if the run has not recorded it.
    pub(super) store: String,
    /// What a pair costs: a multiple of a raw Redis pair, or a time if the run has no Redis.
    pub(super) cost: Option<String>,
    /// The same in percent of the longest bar.
    pub(super) bar: Option<Spread>,
    /// One for each column.
    pub(super) cells: Vec<Option<&'a FaultResult>>,
}

impl<'a> Overview<'a> {
    pub(super) fn new(findings: &Findings<'a>) -> Self {
        let run = findings.run;
        let mut faults: Vec<_> = run.scenarios.iter().collect();
        let has_drivers = run.strategies.iter().any(|strategy| strategy.driver);
        // A terminal has no room for all faults of a driver.
        let of_drivers = driver::SCENARIOS.into_iter().filter(|id| !driver::FAIL_ONLY_IF_BROKEN.contains(id));
        let columns = if has_drivers { of_drivers.collect() } else { REPRESENTATIVE_FAULTS.to_vec() };
        if faults.len() > columns.len() {
            faults.sort_by_key(|info| !columns.contains(&&*info.id));
            faults.truncate(columns.len());
        }
        let has_redis = run.strategies.iter().any(|strategy| findings.pair(&strategy.name).is_some());
        let cost = |strategy: &StrategyInfo| {
            if has_redis {
                let spread = findings.pair(&strategy.name)?.spread;
                Some((spread, format!("{}×", ratio(spread.median))))
            } else {
                let spread = *findings.measurement("uncontended", &strategy.name)?.figures.get("p50_us")?;
                Some((spread, quantity(spread.median, "us")))
            }
        };
        let longest =
            run.strategies.iter().filter_map(cost).map(|(cost, _)| cost.highest).fold(f64::MIN_POSITIVE, f64::max);
        let share = |value: f64| (100.0 * value / longest).clamp(0.0, 100.0);
        let row = |(at, strategy): (usize, &'a StrategyInfo)| {
            let (spread, cost) = cost(strategy).unzip();
            Row {
                strategy,
                begins_group: at > 0 && run.strategies[at - 1].group != strategy.group,
                store: store(findings, strategy),
                cost,
                bar: spread.map(|Spread { lowest, median, highest }| Spread {
                    lowest: share(lowest),
                    median: share(median),
                    highest: share(highest),
                }),
                cells: faults.iter().map(|info| findings.cell(&info.id, &strategy.name)).collect(),
            }
        };
        let rows = run.strategies.iter().enumerate().map(row).collect();
        Self { more_faults: run.scenarios.len() - faults.len(), faults, rows }
    }

    /// Whether it has the further columns for drivers.
    pub(super) const fn has_many_faults(&self) -> bool {
        self.faults.len() > REPRESENTATIVE_FAULTS.len()
    }

    /// How to read the bars and the stores.
    pub(super) fn key(&self) -> String {
        let bars = self.cost_title().map(|_| "A bar is the median, and its line spans all rounds. ");
        format!("{}Sync: the store writes a grant to its disk before it answers.", bars.unwrap_or_default())
    }

    /// What the costs are. None if the run has not measured them.
    pub(super) fn cost_title(&self) -> Option<&'static str> {
        let is_ratio = self.rows.iter().find_map(|row| row.cost.as_ref())?.ends_with('×');
        Some(if is_ratio { "acquire and release, × raw Redis commands" } else { "time to acquire and release" })
    }
}

fn store(findings: &Findings<'_>, strategy: &StrategyInfo) -> String {
    match findings.store(&strategy.name) {
        None if strategy.group == StrategyGroup::Memory => "in the process".to_owned(),
        None if strategy.group == StrategyGroup::Local => "directory, no sync".to_owned(),
        None => String::new(),
        // Its locks are only in the memory of the server, whatever the settings are.
        Some(store) if strategy.name == "postgres-advisory" => {
            StoreInfo { durability: None, ..store.clone() }.in_short() + ", no sync"
        }
        Some(store) => store.in_short(),
    }
}

/// Breaks a text into lines of at most `width` letters, between these parts. A longer part gets its own line.
pub(super) fn wrap(parts: impl IntoIterator<Item = impl AsRef<str>>, gap: &str, width: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for part in parts {
        let part = part.as_ref();
        match lines.last_mut() {
            Some(line) if line.chars().count() + gap.len() + part.chars().count() <= width => line.extend([gap, part]),
            _ => lines.push(part.to_owned()),
        }
    }
    lines
}
