use std::fmt::Write as _;

use clap::Args;
use comfy_table::Cell;
use lock_lab::failure::Failure;
use lock_lab::mutant::catalogue;
use lock_lab::mutation::{self, MutantRun, Verdict};
use lock_lab::progress::Progress;
use lock_lab::script_mutants;

use crate::exit::Misuse;
use crate::report::text::legend;
use crate::table::{good, table, wrong};

/// Check that the faults detect strategies that are wrong on purpose.
///
/// Such a strategy is called a mutant: it is one of our strategies with one deliberate flaw. Each mutant is played once
/// without a fault, and must hold. Then it is played with the faults that must detect its flaw, and must break. A
/// mutant that goes undetected shows that the faults are too weak. Some mutants are for the sweep instead.
///
/// Then each condition of our Lua and SQL is forced to true and to false. A quick test of that script must fail,
/// unless tests/equivalent-mutants.txt of its crate says why none can.
#[derive(Debug, Args)]
pub(crate) struct Mutants {
    /// Change only the conditions whose PATH:LINE: contains one of these texts, and play no faults.
    #[arg(long, value_name = "TEXT", value_delimiter = ',')]
    scripts: Vec<String>,
}

impl Mutants {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let all_detected = !self.scripts.is_empty() || Self::play_faults().await?;
        let counts = script_mutants::run(&self.scripts, &mut Progress::on_stderr())?;
        if counts.made() == 0 {
            return Err(Misuse("--scripts matches no condition; use a text such as .lua or sql/share".into()).into());
        }
        println!("\nMutants of the scripts: {counts}.");
        Ok(u8::from(!all_detected || !counts.is_expected()))
    }

    /// Returns whether all mutants are detected.
    async fn play_faults() -> Result<bool, Failure> {
        let runs = mutation::run(&std::env::current_exe()?, &mut Progress::on_stderr()).await?;
        print!("{}", text(&runs));
        let mut all_detected = runs.iter().all(|run| run.verdict().is_expected());
        for (mutant, found) in mutation::sweep().await? {
            println!("\n{}: {}. Flaw: {}.", mutant.strategy().name(), mutant.strategy().summary(), mutant.flaw);
            match &found {
                Some(found) => println!("The sweep detects it in {}", found.case),
                None => println!("UNDETECTED by the sweep"),
            }
            all_detected &= found.is_some();
        }
        Ok(all_detected)
    }
}

fn text(runs: &[MutantRun]) -> String {
    let (mut table, mut unexpected) = (table(["mutant", "fault", "verdict", "anomalies"]), String::new());
    for run in runs {
        let (name, id, outcome) = (run.mutant.strategy().name(), run.cell.scenario.id, &run.cell.outcome);
        let verdict = match run.verdict() {
            Verdict::Holds => Cell::new("holds"),
            Verdict::Detected => good("detected"),
            Verdict::Hidden => Cell::new("harmless on this version of the server"),
            Verdict::FailsWithoutFault => wrong("BREAKS WITHOUT A FAULT"),
            _ => wrong("UNDETECTED"),
        };
        let anomalies: Vec<_> = outcome.anomalies().iter().map(ToString::to_string).collect();
        table.add_row([Cell::new(name), Cell::new(id), verdict, Cell::new(anomalies.join(", "))]);
        if !run.verdict().is_expected() {
            let _ = writeln!(unexpected, "\nUNEXPECTED  {name}, {id}: observed {:?}", outcome.observed);
            outcome.seen.iter().for_each(|seen| unexpected.push_str(&format!("  {seen}\n")));
        }
    }
    let flaws: String = catalogue::all()
        .map(|mutant| {
            format!("{}: {}. Flaw: {}.\n", mutant.strategy().name(), mutant.strategy().summary(), mutant.flaw)
        })
        .collect();
    let anomalies = runs.iter().flat_map(|run| run.cell.outcome.anomalies());
    let anomalies = legend(anomalies.map(|anomaly| (anomaly, anomaly.summary())));
    format!("{table}\n\n{flaws}\n{anomalies}{unexpected}")
}
