use std::fs;
use std::path::PathBuf;

use clap::Args;
use lock_lab::existing::ExistingServers;
use lock_lab::failure::Failure;
use lock_lab::progress::Progress;
use lock_lab::scenario::catalogue;
use lock_lab::strategy::ours;
use lock_lab::{driver, faults_page};

use crate::comparison::data::{Comparison, Profile};
use crate::comparison::{self, Plan};
use crate::drivers::DriverOptions;
use crate::peers_page;
use crate::report::text;
use crate::results::Output;
use crate::selection::{StoreOptions, built};
use crate::servers::ServerOptions;

/// Play faults with the strategies, and check that each strategy breaks or holds as documented.
///
/// To play a fault, the command starts real servers and clients that use a lock. Then it pauses or kills processes,
/// disturbs their network, or changes their clocks. The strategy "breaks" if data can then be damaged, as by two
/// clients that hold the lock at the same time. It is "stuck" if only time is lost, and it "overlaps" if the fault is
/// meant to give two holders and the data stays intact. Otherwise it "holds". A weak strategy that holds where it must
/// break is an error, too.
///
/// The command `list` describes all faults and anomalies. Playing all faults takes minutes.
///
/// With --driver or --peers, it plays only the faults for drivers, and only with these locks, unless you name others.
/// For your own lock it says what to fix, and also writes that as a JUnit file. On Redis it takes about a minute.
#[derive(Debug, Args)]
pub(crate) struct Faults {
    /// The faults to play, such as `S07 S19` or `S07,S19` [default: all].
    #[arg(value_name = "IDS", value_delimiter = ',')]
    ids: Vec<String>,
    /// The strategies to play them with, separated by commas [default: all].
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    strategy: Vec<String>,
    #[command(flatten)]
    stores: StoreOptions,
    #[command(flatten)]
    drivers: DriverOptions,
    /// Update the generated tables in this file, which is benches/faults.md or docs/faults.md. This needs all faults
    /// and all strategies. With --peers it is docs/drivers.md, and the faults are played three times.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["ids", "strategy", "stores", "driver"])]
    docs: Option<PathBuf>,
    #[command(flatten)]
    servers: ServerOptions,
    #[command(flatten)]
    output: Output,
}

impl Faults {
    pub(crate) fn run(self) -> Result<u8, Failure> {
        self.servers.run(|_| 0, |existing| self.play(existing))
    }

    async fn play(&self, existing: ExistingServers) -> Result<u8, Failure> {
        let mut strategies = if self.docs.is_some() && !self.drivers.peers {
            built(ours::known())
        } else {
            self.stores.strategies(&self.strategy)
        }?;
        let scenarios = match &self.ids[..] {
            [] if self.drivers.are_given() => super::compare::find(&driver::SCENARIOS)?,
            [] => catalogue::all().collect(),
            ids => ids.iter().map(|id| catalogue::find(id)).collect::<Result<Vec<_>, _>>()?,
        };
        let page = match &self.docs {
            Some(path) => {
                Some((path, fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))?))
            }
            None => None,
        };
        let strict = self.drivers.strict(&scenarios)?;
        let results = self.output.open()?;
        let mut progress = Progress::on_stderr();
        let drivers = self.drivers.checked(&strategies, &mut progress).await?;
        if self.drivers.are_given() && self.strategy.is_empty() {
            strategies.clear();
        }
        strategies.extend(drivers);
        let plan = Plan {
            existing,
            profile: Profile::Full,
            strategies,
            peers: Vec::new(),
            workloads: Vec::new(),
            scenarios,
            has_redis: true,
            left_out: Vec::new(),
            strict,
        };
        let mut runs = Vec::new();
        for _ in 0..if page.is_some() && self.drivers.peers { peers_page::RUNS } else { 1 } {
            let run = comparison::run(&plan, &std::env::current_exe()?, &mut progress).await?;
            if run.interrupted && page.is_some() {
                return Err("the run was interrupted, so the tables are not updated".into());
            }
            runs.push(run);
        }
        drop(progress);
        if let Some((path, text)) = page {
            let text = if self.drivers.peers { peers_page::renew(&text, &runs) } else { renew(&text, &runs[0]) }?;
            fs::write(path, text).map_err(|error| format!("{}: {error}", path.display()))?;
        }
        super::finish(&runs[0], "faults", text::effects, &self.output, &results)
    }
}

/// The page with new tables from this run.
fn renew(page: &str, run: &Comparison) -> Result<String, Failure> {
    let effects: Vec<_> = run
        .faults
        .iter()
        .map(|fault| faults_page::Effect {
            scenario: &fault.scenario,
            strategy: &fault.strategy,
            word: fault.in_words(),
        })
        .collect();
    Ok(faults_page::renew(page, &effects).ok_or("the page has no lines that mark the generated tables")?)
}
