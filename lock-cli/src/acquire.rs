//! How a command acquires its lock.

mod client;
mod outage;
mod poll_policy;
mod report;
mod wait;

use std::ffi::OsStr;
use std::iter;
use std::sync::Arc;
use std::time::Duration;

use clap::builder::TypedValueParser;
use clap::parser::ValueSource;
use clap::{Arg, Args, Command};
use humantime::format_duration;
use lock_core::backend::Backend;
use lock_core::cli::NO_DANGER;
use lock_core::{ErrorKind, Lease, LockGuard, LockKey, LockSetGuard, Locks, Mode, Options};

pub(crate) use self::client::Client;
use self::client::WantedLock;
use self::report::Report;
use self::wait::{Ending, Wait, timeout_of};
pub(crate) use self::wait::{Schedule, Waiter};
use crate::failure::{Failure, NOT_OBTAINED, for_users};
use crate::mode::ModeOptions;
use crate::store::Store;
use crate::{duration, enclosing, holder};

/// How to hold the lock, how long to wait for it, and how long to keep it.
#[derive(Clone, Debug, Args)]
pub(crate) struct AcquireOptions {
    #[command(flatten)]
    mode: ModeOptions,
    /// The length of the lease, which hasp renews after each third of this time. If this machine crashes, the lock
    /// stays held until the lease ends. On ZooKeeper it stays held until the session ends, and hasp asks for a session
    /// of at least twice this time; the default lease there is 15s.
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = TtlParser)]
    ttl: Ttl,
    /// Wait at most this long for the lock, then exit with 75. By default, wait until the lock is free, even if the
    /// store is down for up to 3 minutes. Behind a holder that hangs, a waiter on PostgreSQL, MySQL, Redis or
    /// Redlock may disconnect and poll, and such waiters get the lock in any order. Readers, permits, standbys and
    /// waiters with ?strategy=fair stay connected.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse, conflicts_with = "no_wait")]
    wait: Option<Duration>,
    /// Like --wait, but a number without a unit means seconds, as in flock.
    #[arg(long, short = 'w', value_name = "SECONDS", value_parser = duration::parse_seconds)]
    #[arg(conflicts_with_all = ["wait", "no_wait"])]
    timeout: Option<Duration>,
    /// Exit with 75 at once if another client holds the lock.
    #[arg(long, short, aliases = ["nonblock", "nb"])]
    no_wait: bool,
    /// Exit with this code instead of 75 if the lock is not obtained. With 0, a skipped job counts as a success.
    /// A scheduled run that may have been missed on all machines still exits with 75.
    #[arg(long, short = 'E', value_name = "CODE")]
    conflict_exit_code: Option<u8>,
    /// The holder's name, which `hasp status` and waiters show. The default is the name of the program.
    #[arg(long, value_name = "TEXT", value_parser = holder::parse_label)]
    label: Option<String>,
    /// Hold the lock for at most this time, then exit with 76. For `hasp run`, this time includes --grace, so the
    /// command gets SIGTERM before it is over. It counts from the moment when hasp has all its locks.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_max_hold)]
    pub(crate) max_hold: Option<Duration>,
    /// The part of `--wait` that was spent in waiting for the store.
    #[arg(skip)]
    pub(crate) waited: Duration,
}

/// The value of `--ttl`. Without the option, ZooKeeper keeps its default session, which most servers grant in full.
#[derive(Clone, Copy, Debug)]
struct Ttl {
    length: Duration,
    is_given: bool,
}

#[derive(Clone)]
struct TtlParser;

impl TypedValueParser for TtlParser {
    type Value = Ttl;

    fn parse_ref(&self, command: &Command, arg: Option<&Arg>, value: &OsStr) -> Result<Ttl, clap::Error> {
        self.parse_ref_(command, arg, value, ValueSource::CommandLine)
    }

    fn parse_ref_(
        &self,
        command: &Command,
        arg: Option<&Arg>,
        value: &OsStr,
        source: ValueSource,
    ) -> Result<Ttl, clap::Error> {
        let length = duration::parse_ttl.parse_ref(command, arg, value)?;
        Ok(Ttl { length, is_given: source != ValueSource::DefaultValue })
    }
}

impl AcquireOptions {
    /// On ZooKeeper, asks for a session that is long enough for `--ttl`.
    pub(crate) fn fit(&self, mut store: Store) -> Store {
        if self.ttl.is_given {
            store.kind.fit(self.ttl.length);
        }
        store
    }

    /// The value of `--wait`, unless the command waits without a limit or not at all.
    pub(crate) fn max_wait(&self) -> Option<Duration> {
        self.wait.or(self.timeout).filter(|wait| !wait.is_zero())
    }

    /// Returns the name by which other clients know this one. `command` is what runs under the lock, and `pid` the
    /// process that can be asked to release it. `command` must not contain arguments, which may be secret.
    pub(crate) fn label(&self, command: &str, pid: u32) -> String {
        holder::label(self.label.as_deref().unwrap_or(command), pid)
    }

    /// Returns a client of `backend`, which is a connection to `store`.
    pub(crate) fn client(&self, store: &Store, backend: Arc<dyn Backend>, label: &str) -> Client {
        let mut options = Options::new().with_lease(Lease::renewed(self.ttl.length)).with_label(label);
        options.max_hold = self.max_hold;
        Client::new(store.kind.clone(), backend, options)
    }

    /// Acquires the locks, and logs their holder while it waits. `--shared` and `--permits` apply only to the first
    /// key.
    ///
    /// It fails with 75 if another client holds the lock for too long, and with 69 if the store cannot be reached. If
    /// another machine records a scheduled run, it fails with 75 and without a message.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: after a signal, drop the future and call [`shut_down`], which leaves the queue.
    pub(crate) async fn acquire(
        &self,
        client: &mut Client,
        keys: &[LockKey],
        waiter: Waiter<'_>,
    ) -> Result<LockSetGuard, Failure> {
        let mode = self.mode.on(&**client.locks.backend(), client.has_min_replicas())?;
        let modes = iter::once(mode).chain(iter::repeat(Mode::Exclusive));
        let limit = if self.no_wait { Some(Duration::ZERO) } else { self.wait.or(self.timeout) };
        let waits = limit != Some(Duration::ZERO);
        let limit = limit
            .map(|limit| if self.waited.is_zero() { limit } else { timeout_of(limit.saturating_sub(self.waited)) });
        let as_written = Vec::from_iter(keys.iter().cloned().zip(modes).map(|(key, mode)| WantedLock { key, mode }));
        // The set puts the locks into the order in which it acquires them.
        let mut locks = Vec::new();
        let mut enclosed = Vec::new();
        for lock in client.set(&as_written)?.locks() {
            locks.push(WantedLock { key: lock.key().clone(), mode: lock.mode() });
            if enclosing::blocks(&**client.locks.backend(), lock).await {
                enclosed.push(lock.key().clone());
            }
        }
        for key in enclosed.iter().filter(|_| waits) {
            // This process still waits, because it may run in the background and outlive the outer command.
            tracing::error!("{}", nested_message(key));
        }
        let mut wait = Wait::new(client, &locks, limit, waiter);
        let acquired = wait.run(client).await;
        let backend = client.locks.backend();
        let error = match acquired {
            Ok(Ending::Acquired(held)) => {
                self.report_short_session(&**backend, &held);
                return Ok(held);
            }
            Ok(Ending::RecordedElsewhere) => return Err(Failure::silent(NOT_OBTAINED)),
            Err(error) => error,
        };
        match error.key().filter(|_| error.kind() == ErrorKind::TimedOut) {
            Some(key) if enclosed.contains(key) => {
                let message = if waits { format!("`{key}` was not free in time") } else { nested_message(key) };
                Err(Failure::new(NOT_OBTAINED, message))
            }
            Some(key) => Err(self.not_obtained(backend, key, locks.len(), &wait.report).await),
            None => Err(error.into()),
        }
    }

    /// Applies `-E` to the outcome of the program. A command that itself exits with 75 keeps its code.
    pub(crate) fn with_conflict_code(&self, outcome: Result<u8, Failure>) -> Result<u8, Failure> {
        match (outcome, self.conflict_exit_code) {
            // The silent one is a scheduled run that was missed, which is no conflict but a failure.
            (Err(failure), Some(code)) if failure.code == NOT_OBTAINED && !failure.is_silent() => {
                tracing::info!("{failure}");
                Ok(code)
            }
            (outcome, _) => outcome,
        }
    }

    fn report_short_session(&self, backend: &dyn Backend, held: &LockSetGuard) {
        let granted = held.guards().iter().map(|guard| guard.grant().ttl).max().unwrap_or(Duration::MAX);
        let needed = self.ttl.length.min(self.max_hold.unwrap_or(Duration::MAX));
        if backend.name() == "zookeeper" && self.ttl.is_given && granted.as_millis() < needed.as_millis() {
            let granted = format_duration(granted);
            let ttl = format_duration(self.ttl.length);
            let session = self.ttl.length * 2;
            tracing::warn!(
                name: NO_DANGER,
                "ZooKeeper grants a lease of only {granted} instead of {ttl}; lower --ttl, or raise the servers' \
                 maxSessionTimeout to {}",
                session.as_millis()
            );
        }
    }

    async fn not_obtained(
        &self,
        backend: &Arc<dyn Backend>,
        key: &LockKey,
        lock_count: usize,
        report: &Report,
    ) -> Failure {
        // If the inspection fails, the message just does not name the holder.
        let found = backend.inspect(key).await.ok();
        let has_changed_hands = found.as_ref().is_some_and(|found| report.has_changed_hands(key, found));
        let holder = found.filter(|found| found.held).map(|found| holder::name(&found));
        let is_known = holder.is_some();
        let holder = holder.unwrap_or_else(|| "another client".to_owned());
        let message = match self.max_wait() {
            // Acquiring many keys can time out even if all of them are free.
            Some(wait) if lock_count > 1 && !is_known => {
                let wait = format_duration(wait);
                format!("the {lock_count} locks were not obtained within {wait}; use a longer --wait")
            }
            Some(wait) if has_changed_hands => format!(
                "`{key}` changed hands, but this command had no turn within {}; held by {holder}; use a longer --wait",
                format_duration(wait)
            ),
            Some(wait) => {
                format!("`{key}` was not free within {}, held by {holder}; use a longer --wait", format_duration(wait))
            }
            None => format!("`{key}` is held by {holder}; to wait for it, use --wait 5m"),
        };
        Failure::new(NOT_OBTAINED, message)
    }
}

fn nested_message(key: &LockKey) -> String {
    format!(
        "an enclosing `hasp run` holds `{key}` already, and releases it only when its command ends; remove the inner \
         `hasp`, or give it another key"
    )
}

/// Returns the ttl of a lock that was just acquired. The store may grant less than `--ttl`, and `--max-hold` limits it.
///
/// The remaining time can be less than the ttl, because on etcd and ZooKeeper a lease counts from an earlier request of
/// its session. If less than two thirds remain, the renewal is overdue. The result is then reduced, so that the caller
/// does not give up the lock before that renewal.
pub(crate) fn granted_ttl(guard: &LockGuard, max_hold: Option<Duration>) -> Duration {
    let grant = guard.grant();
    let ttl = grant.ttl.min(grant.claim.lease.ttl()).min(max_hold.unwrap_or(Duration::MAX));
    ttl.min(guard.remaining() * 3 / 2)
}

/// Releases what is left, and leaves every queue. Call it before the program ends.
pub(crate) async fn shut_down(locks: &Locks) {
    if let Err(error) = client::shut_down(locks).await {
        tracing::warn!(name: NO_DANGER, "{}", for_users(&error));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_granted_ttl_follows_the_deadline_only_when_a_renewal_is_overdue() {
        let secs = Duration::from_secs;
        let lock = Locks::new(lock_memory::Memory::new()).lock("a").unwrap().with_lease(Lease::fixed(secs(30)));
        let guard = lock.acquire().await.unwrap();
        tokio::time::advance(secs(9)).await;
        assert_eq!(granted_ttl(&guard, None), secs(30));
        assert_eq!(granted_ttl(&guard, Some(secs(12))), secs(12));
        tokio::time::advance(secs(15)).await;
        assert!((secs(8)..=secs(9)).contains(&granted_ttl(&guard, None)));
    }
}
