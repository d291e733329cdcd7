//! Compares strategies: what each one costs, and what breaks it.

pub(crate) mod baseline;
pub(crate) mod data;
pub(crate) mod file;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Instant;

use lock_lab::driver::FAIL_ONLY_IF_BROKEN;
use lock_lab::existing::ExistingServers;
use lock_lab::failure::{Failure, NotPlayable};
use lock_lab::matrix::{self, Cell};
use lock_lab::progress::Progress;
use lock_lab::scenario::Scenario;
use lock_lab::strategy::Strategy;
use lock_lab::verdict::{self, Verdict};
use lock_workloads::peer::Peer;
use lock_workloads::round;
use lock_workloads::stores::Stores;
use lock_workloads::workload::Workload;
use lock_workloads::workload::series::{Measured, measure};
use lock_workloads::workload::size::Size;

use self::data::{Comparison, Effect, Environment, FaultResult, Profile};

/// The faults in which the strategies differ most.
pub(crate) const REPRESENTATIVE_FAULTS: [&str; 9] = ["S01", "S04", "S07", "S07+f", "S11", "S18", "S19", "S33", "S36"];

/// What a run compares.
#[derive(Debug)]
pub(crate) struct Plan {
    /// The user's own servers, which are used instead of private ones.
    pub(crate) existing: ExistingServers,
    pub(crate) profile: Profile,
    pub(crate) strategies: Vec<Strategy>,
    /// The other lock libraries that are measured, too.
    pub(crate) peers: Vec<Peer>,
    pub(crate) workloads: Vec<(Workload, Size)>,
    pub(crate) scenarios: Vec<&'static Scenario>,
    /// Whether there is a Redis, to whose raw commands all costs are relative.
    pub(crate) has_redis: bool,
    /// The stores that are missing, a sentence each.
    pub(crate) left_out: Vec<String>,
    /// With `--strict`, the faults that it accepts.
    pub(crate) strict: Option<Vec<&'static str>>,
}

/// Runs the comparison until it ends, or until the user interrupts it (Ctrl-C). An interrupted comparison has all
/// results up to then. `program` is the executable of the contenders.
///
/// # Errors
///
/// If a server cannot be started or a workload cannot be run. A lock that breaks is a result, not an error.
///
/// # Cancel safety
///
/// Cancel safe: the private servers end with the future.
pub(crate) async fn run(plan: &Plan, program: &Path, progress: &mut Progress) -> Result<Comparison, Failure> {
    let watch = Instant::now();
    let (mut comparison, mut measured, mut cells) = (Comparison::new(plan), Measured::default(), Vec::new());
    let running = measure_and_play(plan, program, &mut comparison.environment, &mut measured, &mut cells, progress);
    let interrupted = tokio::select! {
        biased;
        interrupted = tokio::signal::ctrl_c() => interrupted.map(|()| true)?,
        done = running => done.map(|()| false)?,
    };
    let is_measured = |workload: &Workload| {
        let name = workload.name();
        measured.measurements.iter().any(|measurement| measurement.workload == name)
    };
    comparison.workloads =
        plan.workloads.iter().map(|(workload, _)| *workload).filter(is_measured).map(Workload::info).collect();
    comparison.measurements = measured.measurements;
    comparison.as_documented = measured.failures.is_empty();
    comparison.left_out.extend(measured.failures);
    let allowed = plan.strict.as_deref().unwrap_or_default();
    let own = plan.strategies.iter().filter_map(Strategy::driver).filter(|driver| driver.version.is_none());
    comparison.verdicts = own.map(|driver| Verdict::new(driver, &plan.scenarios, &cells, allowed)).collect();
    for strategy in &mut comparison.strategies {
        let plays = cells.iter().filter(|cell| cell.strategy.name() == strategy.name);
        strategy.warnings.extend(plays.filter_map(verdict::warning).map(str::to_owned));
    }
    comparison.faults = cells.into_iter().map(FaultResult::from).collect();
    comparison.left_out.extend(left_out(&comparison.faults));
    comparison.interrupted = interrupted;
    comparison.took_s = round(watch.elapsed().as_secs_f64());
    let is_own = |fault: &FaultResult| comparison.verdicts.iter().any(|verdict| verdict.strategy == fault.strategy);
    let is_allowed = |fault: &FaultResult| {
        let id = &*fault.scenario;
        (is_own(fault) && allowed.contains(&id)) || (fault.is_of_driver() && FAIL_ONLY_IF_BROKEN.contains(&id))
    };
    comparison.as_documented &= comparison.faults.iter().all(|fault| fault.as_documented || is_allowed(fault))
        && comparison.unsound().next().is_none();
    Ok(comparison)
}

/// The faults that apply but were not played, with a sentence for each reason.
fn left_out(faults: &[FaultResult]) -> Vec<String> {
    let mut by_reason = BTreeMap::<_, Vec<_>>::new();
    for fault in faults.iter().filter(|fault| fault.observed == Effect::NotPlayed && !fault.is_of_driver()) {
        if let Some(reason) = &fault.inconclusive_because {
            by_reason.entry(reason.as_str()).or_default().push(&*fault.scenario);
        }
    }
    let sentence = |(reason, mut ids): (&str, Vec<&str>)| {
        ids.dedup();
        if reason == NotPlayable::NO_CONTROL.0 {
            format!("{} on your own servers, because this needs control of the server", ids.join(", "))
        } else {
            format!("{}, because {reason}", ids.join(", "))
        }
    };
    by_reason.into_iter().map(sentence).collect()
}

async fn measure_and_play(
    plan: &Plan,
    program: &Path,
    environment: &mut Environment,
    measured: &mut Measured,
    cells: &mut Vec<Cell>,
    progress: &mut Progress,
) -> Result<(), Failure> {
    let stores = Stores::new(plan.existing.clone(), plan.has_redis);
    environment.stores = stores.describe(&plan.strategies).await?;
    // If a workload fails, the rest of the run does not depend on it.
    measure(&plan.workloads, &plan.strategies, &plan.peers, &stores, progress, measured).await;
    drop(stores);
    matrix::run(program, &plan.existing, &plan.scenarios, &plan.strategies, progress, cells).await
}

#[cfg(test)]
pub(crate) mod tests {
    use schemars::schema_for;

    use super::*;

    /// A comparison with one of everything.
    pub(crate) fn sample() -> Comparison {
        serde_json::from_str(include_str!("comparison/sample.json")).expect("the sample has the current format")
    }

    #[test]
    fn the_documented_schema_is_the_one_of_the_data() {
        let documented = include_str!("../../docs/compare.schema.json");
        let schema = serde_json::to_string_pretty(&schema_for!(Comparison)).unwrap() + "\n";
        assert!(documented == schema, "docs/compare.schema.json is stale: run ./x api");
    }
}
