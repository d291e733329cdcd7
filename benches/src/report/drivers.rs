//! What every report says about the locks that `--driver` and `--peers` have added.

use std::collections::BTreeMap;

use lock_lab::driver::SCENARIOS;

use super::findings::Findings;
use super::number::list;
use crate::comparison::data::{Comparison, Effect, StrategyInfo};

/// What a reader of their cells must know.
pub(super) fn warnings(run: &Comparison) -> impl Iterator<Item = String> {
    let all = run.strategies.iter();
    all.flat_map(|one| one.warnings.iter().map(|warning| format!("Warning about {}: {warning}", one.name)))
}

/// What each of them is, and why a cell or a cost is missing, a sentence each.
pub(super) fn notes(findings: &Findings<'_>) -> Vec<String> {
    let run = findings.run;
    let drivers: Vec<_> = run.strategies.iter().filter(|strategy| strategy.driver).collect();
    if drivers.is_empty() {
        return Vec::new();
    }
    let describe = |StrategyInfo { name, summary, version, .. }: &&StrategyInfo| match version {
        Some(version) => format!("{name} {version} ({})", summary.replace('`', "")),
        None => format!("{name} ({summary})"),
    };
    let described: Vec<_> = drivers.iter().map(describe).collect();
    let mut notes = vec![format!("Run as drivers: {}.", described.join(", "))];
    let names = || drivers.iter().map(|driver| &*driver.name);
    for id in SCENARIOS {
        let mut by_reason = BTreeMap::<_, Vec<_>>::new();
        // A verdict has its own list.
        for cell in names().filter(|name| run.verdict(name).is_none()).filter_map(|name| findings.cell(id, name)) {
            if let (Effect::NotPlayed, Some(reason)) = (cell.observed, &cell.inconclusive_because) {
                by_reason.entry(reason).or_default().push(&*cell.strategy);
            }
        }
        notes
            .extend(by_reason.iter().map(|(why, names)| format!("Not run: {id} with {}, because {why}.", list(names))));
    }
    if run.scenarios.iter().any(|info| !SCENARIOS.contains(&&*info.id)) {
        notes.push(format!("Drivers take part only in {}.", list(&SCENARIOS)));
    }
    let untimed: Vec<_> = names().filter(|name| findings.measurement("uncontended", name).is_none()).collect();
    if !untimed.is_empty() && findings.workload("uncontended").is_some() {
        notes.push(format!(
            "No cost: {}, because the driver does not answer `time`, or needs replicas.",
            list(&untimed)
        ));
    }
    notes
}
