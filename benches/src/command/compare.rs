use std::path::PathBuf;

use clap::Args;
use lock_lab::existing::ExistingServers;
use lock_lab::failure::Failure;
use lock_lab::progress::Progress;
use lock_lab::scenario::{Scenario, catalogue};
use lock_lab::strategy::Strategy;
use lock_lab::strategy::kind::Store;
use lock_lab::{driver, invocation, named};
use lock_workloads::peer::Peer;
use lock_workloads::workload::Workload;
use lock_workloads::workload::size::Size;

use crate::comparison::data::Profile;
use crate::comparison::{self, Plan, REPRESENTATIVE_FAULTS, baseline, file};
use crate::drivers::DriverOptions;
use crate::exit::Misuse;
use crate::report::summary::summary;
use crate::results::Output;
use crate::selection::{Missing, StoreOptions, built};
use crate::servers::ServerOptions;

/// Compare all strategies: what each one costs, and what breaks it.
///
/// The result is a report for people (HTML and Markdown) and for programs (JSON). It says for each strategy what it
/// guarantees, what breaks it, what it costs, and when to use it. For each fault it shows step by step what happened.
///
/// Each workload measures the strategies in turns, together with raw commands of the same store. Compare the ratios to
/// these raw commands, and not the absolute figures, which depend on the machine and its load. The report shows how far
/// the rounds differ.
///
/// The faults are S01, S04, S07, S07+f, S11, S18, S19, S33 and S36. For example, in S07 the holder is paused past its
/// deadline, and then writes. The command `list` describes the steps of each fault. With --full, all faults are played.
/// With --driver or --peers, all faults for drivers are played, even with --quick.
///
/// In a clone, a missing server is installed. If that fails, the other stores are compared, and the report says how to
/// add it. That is an error only if --strategy names one of its strategies. Without a clone, use --stores to leave it
/// out.
///
/// Ctrl-C ends the run, and the report has what was measured until then.
#[derive(Debug, Args)]
pub(crate) struct Compare {
    /// Measure only two workloads, and play eight faults: half a minute, for a demonstration.
    #[arg(long)]
    quick: bool,
    /// For tests: measure almost nothing, with long timeouts.
    #[arg(long, hide = true)]
    tiny: bool,
    /// Measure every workload at every size, and play all faults: half an hour or more.
    #[arg(long, conflicts_with = "quick")]
    full: bool,
    /// The strategies to compare, separated by commas [default: all].
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    strategy: Vec<String>,
    #[command(flatten)]
    stores: StoreOptions,
    #[command(flatten)]
    drivers: DriverOptions,
    /// The workloads to run, separated by commas [default: all, or two with --quick].
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    workload: Vec<Workload>,
    /// The JSON file of an earlier run. The report then marks what has changed by more than its noise.
    #[arg(long, value_name = "FILE")]
    baseline: Option<PathBuf>,
    #[arg(long, hide = true)]
    missing: Vec<Missing>,
    #[command(flatten)]
    servers: ServerOptions,
    #[command(flatten)]
    output: Output,
}

impl Compare {
    pub(crate) fn run(self) -> Result<u8, Failure> {
        let wanted = self.stores.wanted(&self.strategy)?;
        let locks = |store| {
            let of = |workload: Workload| workload.locks_on(store, self.size(workload), &wanted);
            self.workloads().into_iter().map(of).sum()
        };
        self.servers.run(locks, |existing| self.compare(&wanted, existing))
    }

    async fn compare(&self, wanted: &[Strategy], existing: ExistingServers) -> Result<u8, Failure> {
        let mut plan = self.plan(wanted, existing)?;
        let before = self.baseline.as_deref().map(file::read).transpose()?;
        let results = self.output.open()?;
        let mut progress = Progress::on_stderr();
        let drivers = self.drivers.checked(&plan.strategies, &mut progress).await?;
        if self.drivers.are_given() && !self.full {
            plan.scenarios = find(&driver::SCENARIOS)?;
        }
        plan.strategies.extend(drivers);
        let mut comparison = comparison::run(&plan, &std::env::current_exe()?, &mut progress).await?;
        drop(progress);
        comparison.changes = before.map(|before| baseline::changes(&before, &comparison));
        let code = super::finish(&comparison, "compare", summary, &self.output, &results)?;
        if !self.output.json && self.strategy.is_empty() && wanted.len() < StoreOptions::default().wanted(&[])?.len() {
            println!("To compare all stores, run: {} compare", invocation::command());
        }
        match self.strategy.iter().find(|name| plan.strategies.iter().all(|strategy| strategy.name() != *name)) {
            Some(name) if code == 0 => Err(Misuse(format!("{name} was left out, because its store is missing")).into()),
            _ => Ok(code),
        }
    }

    const fn profile(&self) -> Profile {
        match (self.quick, self.full) {
            (true, _) => Profile::Quick,
            (_, true) => Profile::Full,
            _ => Profile::Default,
        }
    }

    fn workloads(&self) -> Vec<Workload> {
        if self.workload.is_empty() { Workload::of_profile(self.profile()) } else { self.workload.clone() }
    }

    const fn size(&self, workload: Workload) -> Size {
        if self.tiny { Size::tiny(workload) } else { Size::of(workload, self.profile()) }
    }

    fn plan(&self, wanted: &[Strategy], existing: ExistingServers) -> Result<Plan, Failure> {
        let (profile, workloads) = (self.profile(), self.workloads());
        let scenarios = match profile {
            Profile::Quick => find(&["S01", "S07", "S07+f", "S11", "S18", "S19", "S33", "S36"])?,
            Profile::Default => find(&REPRESENTATIVE_FAULTS)?,
            Profile::Full => catalogue::all().collect(),
        };
        let is_there = |store| !self.missing.iter().any(|missing| missing.rules_out(store, &existing));
        let mut strategies = built(wanted.iter().copied().filter(|one| is_there(one.kind().store())).collect())?;
        if strategies.is_empty() {
            strategies = vec![named::one("memory")?, named::one("local")?];
        }
        let used = || wanted.iter().map(|strategy| strategy.kind().store()).chain([Store::Redis]);
        let missed = self.missing.iter().filter(|missing| used().any(|store| missing.rules_out(store, &existing)));
        let (left_out, has_redis) = (missed.map(|missing| missing.sentence.clone()).collect(), is_there(Store::Redis));
        let has_peers = (!self.quick || self.drivers.peers) && workloads.iter().any(|workload| workload.has_peers());
        let peers = if has_peers { Peer::of(&strategies, &existing) } else { Vec::new() };
        let workloads = workloads.into_iter().map(|workload| (workload, self.size(workload))).collect();
        let strict = self.drivers.strict(&scenarios)?;
        Ok(Plan { existing, profile, strategies, peers, workloads, scenarios, has_redis, left_out, strict })
    }
}

pub(super) fn find(ids: &[&str]) -> Result<Vec<&'static Scenario>, Failure> {
    Ok(ids.iter().map(|id| catalogue::find(id)).collect::<Result<_, _>>()?)
}
