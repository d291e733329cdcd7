//! The option `--servers`: the user's own servers instead of private ones.

use std::fmt;
use std::time::Duration;

use clap::Args;
use lock_lab::existing::{Evictions, ExistingServers};
use lock_lab::failure::Failure;
use lock_lab::strategy::kind::Store;
use tokio::runtime::{Builder, Runtime};
use tokio::signal::ctrl_c;
use tokio::signal::unix::{SignalKind, signal};

use crate::exit::INTERRUPTED;

/// The option `--servers`.
#[derive(Clone, Args)]
pub(crate) struct ServerOptions {
    /// Use your own servers instead of private ones. Example:
    /// `redis=redis://user:password@host:6379/0,etcd=http://host:2379,zookeeper=host:2181`. For PostgreSQL, write
    /// `postgres=postgres://user:password@host:5432/database`. For Redlock, name five servers: `redlock=URL,URL,...`.
    /// Other stores stay private.
    ///
    /// The command uses these servers only as any client does. Its keys have `hasp-compare-` and a random number in
    /// their names, and are removed at the end, also after an error or Ctrl-C. If the command is killed, such keys
    /// remain. On Redis, test locks named `hasp-probe-` exist for a moment, and scripts stay in the script cache.
    /// Faults that need control of the server are left out. A run that may not fit into the free memory of a Redis is
    /// refused.
    #[arg(long, value_name = "STORE=URL")]
    servers: Vec<String>,
}

impl fmt::Debug for ServerOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Without the URLs, which may contain passwords.
        f.debug_struct("ServerOptions").finish_non_exhaustive()
    }
}

/// The exit code of a program that SIGTERM has ended, as shells report it.
const TERMINATED: u8 = 143;

impl ServerOptions {
    /// Checks the servers, runs a command with them, and then removes the keys of the run. `locks` says how many locks
    /// the command may use on a store.
    ///
    /// The command has its own runtime, which ends first. So no task of the command can write another key.
    ///
    /// # Errors
    ///
    /// If a server cannot be used, or if the command or the removal fails.
    pub(crate) fn run<F>(
        &self,
        locks: impl Fn(Store) -> u64 + Send,
        command: impl FnOnce(ExistingServers) -> F,
    ) -> Result<u8, Failure>
    where
        F: Future<Output = Result<u8, Failure>>,
    {
        const LIMIT: Duration = Duration::from_secs(5);

        let runtime = runtime()?;
        if self.servers.is_empty() {
            return runtime.block_on(command(ExistingServers::default()));
        }
        let mut existing = ExistingServers::new(&self.servers)?;
        let evictions = runtime.block_on(Evictions::check_room(&existing, locks))?;
        let checked_and_run = async {
            tokio::select! {
                biased;
                interrupted = ctrl_c() => return Ok(interrupted.map(|()| INTERRUPTED)?),
                checked = existing.check() => checked?,
            }
            if evictions.has_unknown_memory(&existing) {
                eprintln!("warning: a Redis does not report its free memory (INFO); if it fills up, it may evict keys");
            }
            // The command handles Ctrl-C itself, so that it can report what it has done.
            command(existing.clone()).await
        };
        let outcome = runtime.block_on(async {
            let mut terminate = signal(SignalKind::terminate())?;
            tokio::select! {
                biased;
                _ = terminate.recv() => Ok(TERMINATED),
                outcome = checked_and_run => outcome,
            }
        });
        runtime.shutdown_timeout(LIMIT);
        let removed = self::runtime()?.block_on(async {
            existing.remove_keys().await?;
            evictions.check_unchanged().await
        });
        // Both errors matter, and only one can be returned.
        if let (Err(_), Err(error)) = (&outcome, &removed) {
            eprintln!("error: {error}");
        }
        outcome.and_then(|code| removed.map(|()| code))
    }
}

/// A runtime for a command.
pub(crate) fn runtime() -> Result<Runtime, Failure> {
    Ok(Builder::new_multi_thread().enable_all().build()?)
}
