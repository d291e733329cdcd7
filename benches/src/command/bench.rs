use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;

use clap::Args;
use lock_core::backend::Exclusion;
use lock_lab::existing::ExistingServers;
use lock_lab::failure::Failure;
use lock_lab::progress::Progress;
use lock_lab::strategy::Strategy;
use lock_workloads::peer::Peer;
use lock_workloads::stores::Stores;
use lock_workloads::variant::with_variants;
use lock_workloads::workload::Workload;
use lock_workloads::workload::series::{Measured, measure};
use lock_workloads::workload::size::Size;
use serde::Serialize;

use super::or_interrupted;
use crate::comparison::data::{Environment, Measurement, Profile, StoreInfo};
use crate::figures_page;
use crate::limits::Checked;
use crate::results::Output;
use crate::selection::StoreOptions;
use crate::servers::ServerOptions;
use crate::table::Medium;
use crate::workload_table::table_of;

/// Measure the speed of the strategies and of the stores' raw commands, and compare the ratios with our limits.
///
/// Each workload runs in rounds. In every round, each strategy does a part of the work, and so do the raw commands of
/// its store, which are its floor. The tables show the median of the rounds, and for ratios also the lowest and the
/// highest value. Compare only ratios, because absolute figures depend on the machine and its load. All workloads take
/// about 25 minutes on two cores.
///
/// A missed limit is printed, and changes the exit code only with --check. A lock that breaks although no fault was
/// injected always makes the command fail, unless its page says that it may break. If a workload fails, the others
/// still run, and the command reports an error at the end.
///
/// The figures are also written as JSON lines, in a format that benchmarks of other lock libraries can use, too.
#[derive(Debug, Args)]
pub(crate) struct Bench {
    /// The strategies to measure, separated by commas [default: all].
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    strategy: Vec<String>,
    #[command(flatten)]
    stores: StoreOptions,
    /// The workloads to run, separated by commas [default: all].
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    workload: Vec<Workload>,
    /// How long to measure the throughput of each strategy for each number of tasks, up to 256 tasks [default: 0.9, or
    /// 0.15 with --quick].
    #[arg(long, value_name = "SECONDS")]
    seconds: Option<u32>,
    /// Let the workload `leases` hold 100,000 and a million leases, with a ttl of 90 s instead of 9 s.
    #[arg(long, conflicts_with_all = ["quick", "check", "docs"])]
    million: bool,
    /// Measure much less, only to see that the benchmark works. The figures then mean little.
    #[arg(long)]
    quick: bool,
    /// For tests: measure almost nothing, with long timeouts.
    #[arg(long, hide = true)]
    tiny: bool,
    /// Exit with 1 if a limit is missed. A result beyond its limit is measured again up to three times, and counts as
    /// missed if two of these repeats are beyond the limit, too.
    #[arg(long)]
    check: bool,
    /// Also write the workloads' tables to this file, which is benches/figures.md. They replace those of an earlier run.
    #[arg(long, value_name = "FILE")]
    docs: Option<PathBuf>,
    #[command(flatten)]
    servers: ServerOptions,
    #[command(flatten)]
    output: Output,
}

impl Bench {
    pub(crate) fn run(self) -> Result<u8, Failure> {
        let strategies = self.stores.strategies(&self.strategy)?;
        let locks = |store| {
            let of = |workload: &Workload| {
                workload.locks_on(store, self.size(*workload), &with_variants(*workload, &strategies))
            };
            self.workloads().iter().map(of).sum()
        };
        self.servers.run(locks, |existing| or_interrupted(self.measure(strategies.clone(), existing)))
    }

    fn workloads(&self) -> &[Workload] {
        if self.workload.is_empty() { &Workload::ALL } else { &self.workload }
    }

    async fn measure(&self, strategies: Vec<Strategy>, existing: ExistingServers) -> Result<u8, Failure> {
        let page = match &self.docs {
            Some(path) => {
                Some((path, fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))?))
            }
            None => None,
        };
        // Before the measurements, which take many minutes.
        let page = match &page {
            Some((path, text)) => {
                let no_marks = || format!("{} has no generated tables; they are in benches/figures.md", path.display());
                Some((path, figures_page::written_parts(text).ok_or_else(no_marks)?))
            }
            None => None,
        };
        let results = self.output.open()?;
        let mut environment = Environment::read();
        let (file, path) = results.create("bench", "jsonl")?;
        let mut lines = Lines { file, prints_json: self.output.json };
        let (peers, progress) = (Peer::of(&strategies, &existing), Progress::on_stderr());
        let mut runner =
            Runner { strategies, peers, stores: Stores::new(existing, true), progress, failures: Vec::new() };
        environment.stores = runner.stores.describe(&runner.strategies).await?;
        if !self.output.json {
            let line = |store: &StoreInfo| Medium::Output.escape(&store.in_full()) + "\n";
            runner.progress.print(format_args!("{}", String::from_iter(environment.stores.iter().map(line))));
        }
        let mut all = Vec::new();
        for workload in self.workloads() {
            let mut measured = runner.measure(*workload, self.size(*workload), |_| true).await;
            lines.write(&with_variants(*workload, &runner.strategies), &measured)?;
            if !self.output.json && !measured.is_empty() {
                runner.progress.print(format_args!("{}\n", table_of(*workload, &measured, Medium::Output)));
            }
            all.append(&mut measured);
        }
        let mut limits = Checked::new(&all);
        if self.check {
            self.repeat_missed(&mut limits, &mut runner).await;
        }
        let Runner { strategies, progress, failures, .. } = runner;
        if !self.output.json {
            if let Some(table) = limits.table() {
                progress.print(format_args!("{table}\n"));
            }
            progress.print(format_args!("Figures written to {}", path.display()));
        }
        if let Some((path, parts)) = page {
            let renewed = figures_page::renew(parts, &environment, &all);
            fs::write(path, renewed).map_err(|error| format!("{}: {error}", path.display()))?;
        }
        let promises_exclusion = |name: &str| {
            let strategy = strategies.iter().find(|strategy| strategy.name() == name);
            strategy.is_some_and(|strategy| strategy.kind().guarantees().exclusion != Exclusion::BestEffort)
        };
        let has_broken = all.iter().any(|measured| measured.has_broken() && promises_exclusion(&measured.subject));
        if !failures.is_empty() {
            return Err(failures.join("\n").into());
        }
        Ok(u8::from(has_broken || (self.check && !limits.all_met())))
    }

    /// Measures again what is out of bounds, because other load of the machine may be the cause.
    async fn repeat_missed(&self, limits: &mut Checked, runner: &mut Runner) {
        const REPEATS: usize = 3;

        for _ in 0..REPEATS {
            let mut measured = Vec::new();
            for part in limits.to_repeat() {
                if !self.output.json {
                    runner.progress.print(format_args!("A limit was missed, so this is measured again: {part}"));
                }
                let size = self.size(part.workload).only(part.at);
                let is_wanted = |name: &str| part.subjects.contains(&name);
                measured.append(&mut runner.measure(part.workload, size, is_wanted).await);
            }
            limits.repeat(&measured);
        }
    }

    fn size(&self, workload: Workload) -> Size {
        if self.tiny {
            return Size::tiny(workload);
        }
        let mut size = Size::of(workload, if self.quick { Profile::Quick } else { Profile::Full });
        if let (Workload::Throughput, Some(seconds)) = (workload, self.seconds) {
            size.work = seconds * 1_000 / size.rounds as u32;
        }
        if workload == Workload::Leases && self.million {
            size = Size { at: &[100_000, 1_000_000], work: 30_000, ..size };
        }
        size
    }
}

/// What the workloads of a run use.
struct Runner {
    strategies: Vec<Strategy>,
    peers: Vec<Peer>,
    stores: Stores,
    progress: Progress,
    /// What could not be measured, a sentence each.
    failures: Vec<String>,
}

impl Runner {
    /// Measures the strategies and peers with a wanted name, and their floors. If a part fails, its complete rounds
    /// count, and the others go on.
    async fn measure(&mut self, workload: Workload, size: Size, is_wanted: impl Fn(&str) -> bool) -> Vec<Measurement> {
        let mut strategies = with_variants(workload, &self.strategies);
        strategies.retain(|strategy| is_wanted(strategy.name()));
        let peers: Vec<_> = self.peers.iter().copied().filter(|peer| is_wanted(peer.name())).collect();
        let mut measured = Measured::default();
        measure(&[(workload, size)], &strategies, &peers, &self.stores, &mut self.progress, &mut measured).await;
        self.failures.append(&mut measured.failures);
        measured.measurements
    }
}

/// A JSON line. Benchmarks of other lock libraries write the same fields.
#[derive(Debug, Serialize)]
struct Record<'a> {
    peer: &'a str,
    version: &'a str,
    workload: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    at: Option<u32>,
    /// The median of each figure.
    #[serde(flatten)]
    figures: BTreeMap<&'a str, f64>,
}

/// Writes the JSON lines. Each workload writes its lines when it ends, so that an interrupted run keeps them.
struct Lines {
    file: File,
    prints_json: bool,
}

impl Lines {
    fn write(&mut self, strategies: &[Strategy], measurements: &[Measurement]) -> Result<(), Failure> {
        for Measurement { workload, subject, at, figures, .. } in measurements {
            let strategy = strategies.iter().find(|strategy| strategy.name() == subject);
            let peer = Peer::ALL.into_iter().find(|peer| peer.name() == subject);
            let record = Record {
                peer: strategy.map_or(subject.as_str(), |strategy| strategy.peer()),
                version: peer.map_or(env!("CARGO_PKG_VERSION"), Peer::version),
                workload,
                at: *at,
                figures: figures.iter().map(|(name, spread)| (name.as_str(), spread.median)).collect(),
            };
            let line = serde_json::to_string(&record)?;
            writeln!(self.file, "{line}")?;
            if self.prints_json {
                println!("{line}");
            }
        }
        Ok(())
    }
}
