//! The command line.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{CommandFactory, Parser, Subcommand};

use crate::failure::{Failure, NOT_OBTAINED, USAGE};
use crate::log::LogOptions;
use crate::{completions, doctor, grant, hold, log, migrate, output, run, status, store, unlock, usage_error};

const HELP: &str = "\
Examples:
  export HASP_STORE=redis://localhost
  hasp run nightly-report -- ./report.sh --all
  hasp status nightly-report
  hasp help run

Exit codes:
  64   wrong usage
  69   the store cannot be reached, or refuses the request
  74   hasp cannot write its output
  75   the lock was not obtained in time
  76   the lock was lost
  141  the program that reads the output has ended
`hasp run` passes on the exit code of its command.";

/// Run a command under a distributed lock, and stop it when the lock is lost
#[derive(Debug, Parser)]
#[command(name = "hasp", version, disable_help_subcommand = true, after_help = HELP)]
struct Arguments {
    #[command(flatten)]
    log: LogOptions,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Run(run::Options),
    Status(status::Options),
    Unlock(unlock::Options),
    Hold(hold::Options),
    Check(grant::CheckOptions),
    Release(grant::ReleaseOptions),
    Doctor(doctor::Options),
    Migrate(migrate::Options),
    Completions(completions::Options),
    Man(completions::ManOptions),
    /// The same as `hasp COMMAND --help`.
    #[command(hide = true)]
    Help {
        command: Option<String>,
    },
    #[command(name = run::EXECUTE, hide = true)]
    Execute(run::ExecuteOptions),
    #[command(name = run::OBSERVE, hide = true)]
    Observe(run::ObserveOptions),
}

/// Why the arguments lead to no command.
enum NoCommand {
    HelpOrWrongUsage(clap::Error),
    PasswordNotHidden(Failure),
}

/// The definition of the command line without hidden commands, for completions, man pages and errors.
fn definition() -> clap::Command {
    let all = Arguments::command();
    let commands = all.get_subcommands().filter(|command| !command.is_hide_set()).cloned().collect::<Vec<_>>();
    // clap cannot remove a subcommand, so this builds a new definition.
    let mut visible = clap::Command::new("hasp").disable_help_subcommand(true).subcommand_required(true);
    visible = visible.args(all.get_arguments().cloned()).subcommands(commands);
    if let Some(about) = all.get_about() {
        visible = visible.about(about.clone());
    }
    visible.version(env!("CARGO_PKG_VERSION")).after_help(HELP)
}

pub(crate) fn run() -> ExitCode {
    let arguments = match store::hide_password_in_arguments() {
        Ok(()) => Arguments::try_parse().map_err(NoCommand::HelpOrWrongUsage),
        Err(failure) => Err(NoCommand::PasswordNotHidden(failure)),
    };
    let log = match &arguments {
        Ok(arguments) => arguments.log.clone(),
        Err(_) => {
            LogOptions { json_log: own_arguments().any(|argument| argument == "--json-log"), ..LogOptions::default() }
        }
    };
    let _flush_on_exit = log::start(&log);
    let outcome = match arguments {
        Ok(arguments) => execute(arguments.command),
        Err(NoCommand::HelpOrWrongUsage(error)) => print_help_or_fail(&error),
        Err(NoCommand::PasswordNotHidden(failure)) => Err(failure),
    };
    outcome.map_or_else(
        |failure| {
            match failure.code {
                _ if failure.is_silent() => {}
                // A busy lock is normal for a cron job on several machines. With `--quiet`, only the exit code shows
                // it.
                NOT_OBTAINED => tracing::info!("{failure}"),
                _ => tracing::error!("{failure}"),
            }
            ExitCode::from(failure.code)
        },
        ExitCode::from,
    )
}

fn execute(command: Command) -> Result<u8, Failure> {
    match command {
        Command::Run(options) => run::run(options),
        Command::Execute(options) => run::execute(&options),
        Command::Observe(options) => run::observe(&options),
        Command::Status(options) => status::run(&options),
        Command::Unlock(options) => unlock::run(&options),
        Command::Hold(options) => hold::run(&options),
        Command::Check(options) => grant::check(&options),
        Command::Release(options) => grant::release(&options),
        Command::Doctor(options) => doctor::run(&options),
        Command::Migrate(options) => migrate::run(&options),
        Command::Completions(options) => completions::run(&options, definition()),
        Command::Man(options) => completions::write_man_pages(&options, definition()),
        Command::Help { command } => help(command.as_deref()),
    }
}

fn help(command: Option<&str>) -> Result<u8, Failure> {
    let arguments = ["hasp"].into_iter().chain(command).chain(["--help"]);
    match definition().try_get_matches_from(arguments) {
        Err(error) if error.kind() == ErrorKind::DisplayHelp => print_help_or_fail(&error),
        _ => Err(Failure::usage(format!("there is no command `{}`; see `hasp --help`", command.unwrap_or_default()))),
    }
}

/// Prints the help, or says what is wrong with the command line.
fn print_help_or_fail(error: &clap::Error) -> Result<u8, Failure> {
    match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => {
            error.print().map(|()| 0).map_err(|error| output::explain(&error))
        }
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => {
            error.print().map(|()| USAGE).map_err(|error| output::explain(&error))
        }
        _ => {
            let arguments: Vec<_> = own_arguments().collect();
            Err(Failure::usage(usage_error::sentence(error, &definition(), &arguments)))
        }
    }
}

/// The arguments without those of the command that `hasp run` runs.
fn own_arguments() -> impl Iterator<Item = OsString> {
    std::env::args_os().skip(1).take_while(|argument| argument != "--")
}
