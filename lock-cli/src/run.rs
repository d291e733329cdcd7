//! `hasp run`: runs a command under a lock.
//!
//! Four processes take part. The *launcher* is the one that the user has started. It starts the *supervisor*, which
//! keeps the lock and is the parent of the *command*. So the lock is kept while the user has suspended the job, and if
//! the launcher is killed, the supervisor still stops everything that the command has started.
//!
//! The launcher stays in the process group of the shell's job, because Ctrl-Z must stop the process that the shell has
//! started. The supervisor and the command each have a group of their own. The *observer* notices the signals to the
//! group of the command.

mod background;
mod command;
mod connecting;
mod descendants;
mod events;
mod held;
mod help;
mod launcher;
mod observer;
mod once;
mod progress;
mod script;
mod signals;
mod stopping;
mod supervisor;
mod terminal;

use std::env;
use std::ffi::OsString;
use std::path::Path;
use std::time::Duration;

use clap::{Args, ValueEnum};
use lock_core::LockKey;

pub(crate) use self::command::ExecuteOptions;
pub(crate) use self::observer::ObserveOptions;
use self::once::OnceOptions;
use crate::acquire::AcquireOptions;
use crate::failure::Failure;
use crate::log::{masked, passwords_in};
use crate::store::StoreOptions;
use crate::{duration, key};

/// The hidden command that becomes the user's command.
pub(crate) const EXECUTE: &str = "__execute";

/// The hidden command of the observer.
pub(crate) const OBSERVE: &str = "__observe";

/// This program, even if its file has been replaced meanwhile.
const PROGRAM: &str = "/proc/self/exe";

/// Run a command under a lock, and stop it when the lock is lost.
///
/// hasp waits for the lock, runs the command, and releases the lock when the command and its background processes have
/// ended. It does not wait for a process that was started with setsid, and usually not for one under nohup. Meanwhile
/// the lock is renewed. If that fails for too long, the command gets SIGTERM, and is killed before another client can
/// acquire the lock.
#[derive(Clone, Debug, Args)]
#[command(after_help = help::MORE, after_long_help = help::EXAMPLES, mut_args = help::shorten)]
#[command(override_usage = "hasp run [OPTIONS] <KEY> -- <COMMAND>...")]
#[allow(clippy::struct_excessive_bools, reason = "each is a flag of the command line")]
pub(crate) struct Options {
    /// The name of the lock: all commands with the same key exclude each other, unless they share it.
    #[arg(value_parser = key::parse)]
    key: LockKey,
    /// Also hold this lock; may be repeated. hasp avoids deadlocks, whatever the order of the keys. --shared,
    /// --permits and the record of a scheduled run apply only to the first key.
    #[arg(long, value_name = "KEY", value_parser = key::parse)]
    also: Vec<LockKey>,
    #[command(flatten)]
    acquire: AcquireOptions,
    #[command(flatten)]
    once: OnceOptions,
    /// Keep the lock for at least this time, even if the command ends sooner, so that no other run starts within it.
    /// The time counts from the start of the command, and --max-hold does not limit it.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_ttl)]
    min_hold: Option<Duration>,
    /// The time that the command has to stop after SIGTERM, while the lock still protects it. Then it is killed. If the
    /// lease is about to expire, or --max-hold is almost over, this time is capped at a third of the ttl. If a signal
    /// from outside ends the command, its remaining processes get the full time. If the lock is lost already, the
    /// command is killed within a second.
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration::parse)]
    grace: Duration,
    /// Send signals only to the command, and not to the processes that it has started. Use this if the command passes
    /// signals on itself, so that they do not arrive twice. The kill after --grace still reaches all processes. A
    /// shell without a `trap` passes no signal on, so with -c, write `exec` before the program.
    #[arg(long)]
    single_child: bool,
    /// What to do when the lock is lost, or --max-hold is over.
    #[arg(long, value_name = "ACTION", value_enum, default_value_t = OnLost::Kill)]
    on_lost: OnLost,
    /// After a loss, acquire the lock again and start the command again.
    #[arg(long, conflicts_with = "min_hold")]
    restart: bool,
    /// Wait for a store that is down or full when hasp starts, instead of exiting with 69. With --restart, hasp waits
    /// for ever. Otherwise it waits until --wait is over, or else for 3 minutes, and the wait for the lock gets only
    /// the rest of --wait. With --at-most-once, it waits no longer than --keep.
    #[arg(long)]
    wait_for_store: bool,
    /// Run one string with `sh -c`.
    #[arg(long)]
    shell: bool,
    /// Run this string with `sh -c`, instead of a command after `--`.
    #[arg(long = "command", short = 'c', value_name = "STRING", conflicts_with = "command")]
    string: Option<OsString>,
    #[command(flatten)]
    store: StoreOptions,
    #[arg(from_global)]
    json_log: bool,
    /// The command and its arguments.
    #[arg(last = true, required_unless_present = "string")]
    command: Vec<OsString>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum OnLost {
    /// Stop the command, and exit with 76.
    Kill,
    /// Print a warning, let the command keep running without the lock, and exit with 76.
    Warn,
}

impl Options {
    fn check(&self) -> Result<(), Failure> {
        if self.shell && self.command.len() > 1 {
            return Err(Failure::usage(
                "--shell takes one string; write it in quotes: --shell KEY -- 'make && make install'",
            ));
        }
        Ok(())
    }

    /// The key, and then those of `--also`.
    fn keys(&self) -> Vec<LockKey> {
        [&self.key].into_iter().chain(&self.also).cloned().collect()
    }

    /// The name of the program, for the holder's label.
    fn program_name(&self) -> String {
        // The user may have quoted a whole command line by mistake, including a password.
        let program = self.words()[0].to_string_lossy().into_owned();
        let program = masked(&program, &passwords_in(&program));
        Path::new(&program).file_name().map_or_else(|| "sh".to_owned(), |name| name.to_string_lossy().into_owned())
    }

    /// The program to run, and its arguments.
    fn words(&self) -> Vec<OsString> {
        let shell = if self.shell || self.string.is_some() { ["sh", "-c"].as_slice() } else { &[] };
        shell.iter().map(OsString::from).chain(self.string.iter().chain(&self.command).cloned()).collect()
    }
}

pub(crate) fn run(options: Options) -> Result<u8, Failure> {
    // The supervisor has the same arguments as the launcher.
    if let Ok(launcher) = env::var(launcher::LAUNCHER) {
        let store = options.acquire.fit(options.store.read_inherited()?);
        let acquire = options.acquire.clone();
        return acquire.with_conflict_code(supervisor::run(options, store, &launcher));
    }
    options.check()?;
    let store = options.store.read()?;
    options.keys().iter().for_each(key::check);
    options.once.check();
    let program = &options.words()[0];
    script::check(program);
    if options.once.records_first() {
        script::check_start(program)?;
    }
    launcher::run(&store)
}

pub(crate) fn execute(options: &ExecuteOptions) -> Result<u8, Failure> {
    command::execute(options)
}

pub(crate) fn observe(options: &ObserveOptions) -> Result<u8, Failure> {
    observer::run(options).map_err(|error| Failure::of_system("cannot observe the command", &error))
}
