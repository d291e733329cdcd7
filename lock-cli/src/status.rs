//! `hasp status`.

#[cfg(feature = "redis")]
mod databases;
mod lock_state;
mod reader;
mod watch;

use std::sync::Arc;

use clap::Args;
use lock_any::input;
use lock_core::{Follower, LockKey};

use crate::failure::Failure;
use crate::store::StoreOptions;
use crate::{key, output, runtime};
use lock_state::LockState;
use reader::Reader;

const HELP: &str = "\
Examples:
  hasp status deploy
  hasp status --prefix orders/ --watch

  # In a script: is the lock held?
  hasp status --exit-code deploy >/dev/null
  case $? in 0) echo held ;; 1) echo free ;; *) echo unknown ;; esac

  # The holder's fencing token; jq may round the number in .fencing_token
  hasp status --json deploy | jq -r .fencing_token_text

The answer is only a snapshot: the lock may change hands at any time. To run
a command only if the lock is free, use `hasp run --no-wait`.

Exit codes:
  0   the store has answered (with --exit-code: a lock is held)
  1   with --exit-code: no lock is held
  64  wrong usage
  69  the store cannot be reached, or refuses the request";

/// The exit code of `--exit-code` if no lock is held.
const NONE_HELD: u8 = 1;

/// Show who holds a lock, and how many clients wait for it
///
/// A field that the store does not report is `-`, or `null` in JSON. For a shared lock, the column HOLDER and the JSON
/// field `holders` show the number of holders.
///
/// Redis cannot always tell waiters from those of a lock with the same name in another database. WAITERS is then a
/// range such as `0-3`, which JSON gives as `waiters_at_least` and `waiters`.
#[derive(Debug, Args)]
#[command(after_long_help = HELP, override_usage = "hasp status [OPTIONS] <KEY>...|--all|--prefix <TEXT>")]
pub(crate) struct Options {
    /// The names of the locks
    #[arg(value_name = "KEY", value_parser = key::parse, required_unless_present_any = ["all", "prefix"])]
    keys: Vec<LockKey>,
    /// Show all locks that are held. On Redis this reads the names of all keys of the database
    #[arg(long, conflicts_with = "keys")]
    all: bool,
    /// Show all locks that are held and whose names begin with this text
    #[arg(long, value_name = "TEXT", conflicts_with_all = ["keys", "all"])]
    prefix: Option<String>,
    /// Print each lock as a JSON object on a line of its own
    #[arg(long)]
    json: bool,
    /// Continue until Ctrl-C: on a terminal, refresh the table; otherwise, print a line for each change
    #[arg(long)]
    watch: bool,
    /// Exit with 1 if no lock is held
    #[arg(long, conflicts_with = "watch")]
    exit_code: bool,
    #[command(flatten)]
    store: StoreOptions,
}

pub(crate) fn run(options: &Options) -> Result<u8, Failure> {
    let mut store = options.store.read_to_operate()?;
    options.keys.iter().for_each(key::check);
    input::warn_of_extras("the prefix", options.prefix.as_deref().unwrap_or_default());
    let prefix = options.prefix.as_deref().or_else(|| options.all.then_some(""));
    runtime::block_on(async {
        let backend = store.connect().await?;
        let follower = match prefix {
            Some(prefix) => Follower::of_prefix(Arc::clone(&backend), prefix),
            None => Follower::new(Arc::clone(&backend), options.keys.clone()),
        };
        let mut reader = Reader {
            follower,
            #[cfg(feature = "redis")]
            databases: databases::Databases::of(&store.kind, &*backend),
        };
        if options.watch {
            let are_named = prefix.is_none();
            return watch::run(reader, are_named, options.json).await;
        }
        let locks = reader.read().await?;
        runtime::close(&backend).await;
        output::print(&if options.json { LockState::json(&locks) } else { LockState::table(&locks) })?;
        let is_held = locks.iter().any(|lock| lock.found.held);
        Ok(if options.exit_code && !is_held { NONE_HELD } else { 0 })
    })
}
