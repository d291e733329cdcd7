//! The command line: one command for each job, each in a file of [`command`](crate::command).

use std::io;
use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use lock_lab::contender::process;
use lock_lab::driver::BadDriver;
use lock_lab::existing::ParseError;
use lock_lab::failure::{Failure, Unknown};
use lock_lab::invocation;
use lock_lab::soak::expectation::NotSoakable;
use lock_stores::client::NotBuilt;
use schemars::schema_for;

use crate::command::bench::Bench;
use crate::command::compare::Compare;
use crate::command::drive::Drive;
use crate::command::faults::Faults;
use crate::command::list;
use crate::command::mutants::Mutants;
use crate::command::or_interrupted;
use crate::command::report::Report;
use crate::command::soak::Soak;
use crate::command::sweep::Sweep;
use crate::command::template::Template;
use crate::command::timeline::Timeline;
use crate::comparison::data::Comparison;
use crate::exit::Misuse;
use crate::selection::refuse_outside_lab;
use crate::servers::runtime;

/// Show how fast each lock strategy is, and which faults break it.
///
/// To check your own lock, start from `template`, and pass the result to `faults --driver`.
///
/// The commands start private servers on free ports, and stop them at the end. They use a server
/// that is already running only if you name it with --servers. To use other programs than the installed ones, set
/// HASP_REDIS_SERVER, HASP_ETCD, HASP_ZOOKEEPER_CLASSPATH, HASP_MYSQLD or HASP_KUBE_APISERVER. Kubernetes takes part
/// only if --stores or --strategy names it. MySQL takes part only in `sweep` and `bench`, and only if it is named.
#[derive(Debug, Parser)]
#[command(name = "lock-bench", version, after_help = EXIT_CODES, term_width = 100)]
#[command(disable_help_flag = true)]
struct Cli {
    /// Print this help.
    #[arg(short, long, global = true, action = clap::ArgAction::HelpLong)]
    help: Option<bool>,
    #[command(subcommand)]
    command: Command,
}

const EXIT_CODES: &str = "\
Exit codes:
  0   everything is as documented
  1   a lock broke or held contrary to the documentation, a fault was inconclusive, or --strict failed
  64  the command line or a driver is wrong, or a server's program is missing
  69  another error, such as a directory that cannot be written
  130 Ctrl-C ended the run";

#[derive(Debug, Subcommand)]
enum Command {
    Compare(Compare),
    Report(Report),
    Faults(Faults),
    Template(Template),
    Timeline(Timeline),
    Mutants(Mutants),
    Soak(Soak),
    Sweep(Sweep),
    Bench(Bench),
    /// List the strategies, the steps of each fault, and the anomalies.
    List,
    /// Print the JSON schema of the files that `compare` and `faults` write.
    #[command(name = "__schema", hide = true)]
    Schema,
    #[command(name = "__drive", hide = true)]
    Drive(Drive),
    /// Run a contender: a process that uses locks while a fault is played.
    #[command(name = "__contender", hide = true)]
    Contender {
        #[arg(long)]
        current_thread: bool,
    },
}

/// Runs the program.
pub(crate) fn run() -> ExitCode {
    let cli = match parse() {
        Ok(cli) => cli,
        Err(error) => {
            // An error means that the terminal is closed. The exit code does not depend on it.
            let _ = error.print();
            return if error.use_stderr() { ExitCode::from(USAGE) } else { ExitCode::SUCCESS };
        }
    };
    match cli.command.run() {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::from(if is_usage(&error) { USAGE } else { UNAVAILABLE })
        }
    }
}

/// Reads the command line. Help and errors name the command by which the program was started.
fn parse() -> Result<Cli, clap::Error> {
    let name = invocation::command();
    let usage = format!("{name} timeline [OPTIONS] --strategy <NAME> <ID>\n       {name} timeline --docs <DIR>");
    let command = Cli::command().bin_name(name).mut_subcommand("timeline", |timeline| timeline.override_usage(usage));
    let matches = command.try_get_matches()?;
    refuse_outside_lab(&matches).map_err(|misuse| clap::Error::raw(ErrorKind::InvalidValue, format!("{misuse}\n")))?;
    Cli::from_arg_matches(&matches)
}

/// Whether the user can fix the error: an unknown name, another misuse, a strategy that cannot be soaked, a missing
/// server program or feature, a driver that does not work, or no free port.
fn is_usage(error: &Failure) -> bool {
    let kind = error.downcast_ref::<io::Error>().map(io::Error::kind);
    error.is::<Unknown>()
        || error.is::<ParseError>()
        || error.is::<Misuse>()
        || error.is::<BadDriver>()
        || error.is::<NotBuilt>()
        || error.is::<NotSoakable>()
        || matches!(kind, Some(io::ErrorKind::NotFound | io::ErrorKind::AddrInUse))
}

/// The codes of sysexits.h.
const USAGE: u8 = 64;
const UNAVAILABLE: u8 = 69;

impl Command {
    fn run(self) -> Result<u8, Failure> {
        match self {
            Self::Compare(command) => command.run(),
            Self::Faults(command) => command.run(),
            Self::Bench(command) => command.run(),
            Self::Drive(command) => command.run(),
            Self::Report(command) => command.run(),
            Self::Timeline(command) => runtime()?.block_on(command.run()),
            Self::Mutants(command) => runtime()?.block_on(command.run()),
            Self::Soak(command) => runtime()?.block_on(command.run()),
            Self::Sweep(command) => runtime()?.block_on(or_interrupted(command.run())),
            Self::Template(command) => {
                print!("{}", command.text());
                Ok(0)
            }
            Self::List => {
                print!("{}", list::text());
                Ok(0)
            }
            Self::Schema => {
                println!("{}", serde_json::to_string_pretty(&schema_for!(Comparison))?);
                Ok(0)
            }
            Self::Contender { current_thread } => {
                process::run(current_thread)?;
                Ok(0)
            }
        }
    }
}
