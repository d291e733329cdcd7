//! `--at-most-once` and `--at-least-once`: the record of a scheduled run, around the command.

use std::fmt;
use std::time::Duration;

use clap::Args;
use humantime::format_duration;
use lock_any::input;
use lock_core::cli::RECORD_SEPARATOR;
use lock_core::{LockKey, LockSetGuard, Locks, Moment, Once, Options};
use nix::sys::signal::Signal;
use tokio::time::{sleep, timeout};

use super::held::Held;
use crate::acquire::{AcquireOptions, Client, Schedule, Waiter};
use crate::duration;
use crate::failure::{Failure, NOT_OBTAINED, for_users};

/// How long to wait for the record before reporting an `--at-most-once` run as missed. A holder whose label names no
/// run may be about to record this one.
const TIME_TO_RECORD: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, Args)]
pub(super) struct OnceOptions {
    /// Record the run with this id, such as its date, before the command starts. If it is recorded already, skip the
    /// command and exit with 75. No machine repeats a command that fails.
    #[arg(long, value_name = "ID", value_parser = parse_id, group = "once")]
    #[arg(requires = "keep", conflicts_with_all = ["restart", "shared", "permits"])]
    at_most_once: Option<String>,
    /// Record the run with this id after the command has exited with 0. If it is recorded already, skip the command and
    /// exit with 75. If the command fails or is interrupted, a machine that is waiting for the lock repeats it.
    #[arg(long, value_name = "ID", value_parser = parse_id, group = "once")]
    #[arg(requires = "keep", conflicts_with_all = ["restart", "shared", "permits"])]
    at_least_once: Option<String>,
    /// How long the store keeps the record of a run. The record must still exist when the last machine has started and
    /// has waited for the lock, so choose a generous time.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_ttl, requires = "once")]
    keep: Option<Duration>,
}

impl OnceOptions {
    /// Whether the run is recorded before the command starts. Then even a command that cannot start is not repeated.
    pub(super) const fn records_first(&self) -> bool {
        self.at_most_once.is_some()
    }

    /// Whether the exit code 0 records the run.
    pub(super) const fn records_last(&self) -> bool {
        self.at_least_once.is_some()
    }

    /// Warns if the id has invisible characters or surrounding quotes.
    pub(super) fn check(&self) {
        if let Some(id) = self.id() {
            input::warn_of_extras("the id", id);
        }
    }

    /// How long after the start of `hasp` the command may start. After `--keep`, the record of another machine may have
    /// expired, so a later start could repeat the run.
    pub(super) fn max_delay(&self) -> Option<Duration> {
        self.keep.filter(|_| self.records_first())
    }

    /// Returns the record of this run of `key`, if the options ask for one. `hasp` has `waited` for the store.
    pub(super) fn record(&self, locks: &Locks, key: &LockKey, waited: Duration) -> Result<Option<Record>, Failure> {
        let Some((id, keep)) = self.id().zip(self.keep) else { return Ok(None) };
        let record = locks.lock(key)?.once(id, keep)?.record_key().clone();
        let latest_start = self.max_delay().map(|delay| Moment::now().saturating_add(delay.saturating_sub(waited)));
        let schedule = Schedule { record, keep, latest_start };
        Ok(Some(Record { key: key.clone(), id: id.to_owned(), schedule, records_first: self.records_first() }))
    }

    /// Adds the key of the record to a label, if it fits. So other machines see which run holds the lock.
    pub(super) fn label(&self, label: String, key: &LockKey) -> String {
        let with_run = self.id().map(|id| label.clone() + &label_suffix(key, id));
        with_run.filter(|label| label.len() <= Options::MAX_LABEL_LEN).unwrap_or(label)
    }

    fn id(&self) -> Option<&str> {
        self.at_most_once.as_deref().or(self.at_least_once.as_deref())
    }
}

fn parse_id(text: &str) -> Result<String, String> {
    if text.trim().is_empty() {
        return Err("the id is empty; write the time for which the run is scheduled, such as 2026-12-01".to_owned());
    }
    match input::without_line_end(text) {
        id if id.contains(char::is_control) => Err("the id contains a control character; remove it".to_owned()),
        id => Ok(id.to_owned()),
    }
}

/// Other clients compare this suffix of a label, so its format must not change.
fn label_suffix(key: &LockKey, id: &str) -> String {
    format!(" for {key}{RECORD_SEPARATOR}{id}")
}

/// The record of this run. `Display` names the run.
pub(super) struct Record {
    key: LockKey,
    id: String,
    schedule: Schedule,
    /// Whether it is written before the command.
    records_first: bool,
}

impl Record {
    /// Acquires the locks, or fails with 75 if the run is skipped.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it writes no record.
    pub(super) async fn admit(
        &self,
        options: &AcquireOptions,
        client: &mut Client,
        keys: &[LockKey],
    ) -> Result<LockSetGuard, Failure> {
        self.skip_if_recorded(&client.locks).await?;
        let acquiring = options.acquire(client, keys, Waiter::Scheduled(&self.schedule));
        let Ok(acquired) = timeout(self.time_to_start(), acquiring).await else {
            // This reports an outage, if that was the cause.
            self.skip_if_recorded(&client.locks).await?;
            return Err(self.too_late());
        };
        match acquired {
            // The wait has ended because another machine has recorded the run.
            Err(busy) if busy.code == NOT_OBTAINED && busy.is_silent() => Err(self.skipped()),
            Err(busy) if busy.code == NOT_OBTAINED => Err(self.give_up(&client.locks, keys, &busy).await),
            acquired => acquired,
        }
    }

    /// The last step before the command, under its locks. Fails with 75 if the run is skipped.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, `--at-most-once` may have recorded the run.
    pub(super) async fn begin(&self, locks: &Locks, held: &Held) -> Result<(), Failure> {
        if !self.records_first {
            return self.skip_if_recorded(locks).await;
        }
        let in_time = || if self.time_to_start().is_zero() { Err(self.too_late()) } else { Ok(()) };
        held.check()?;
        in_time()?;
        if self.once(locks)?.record().await? { in_time() } else { Err(self.skipped()) }
    }

    /// Records the run after its command has exited with 0, unless it was recorded at the start. After a `signal` it
    /// only warns, because an interrupted command may exit with 0 before its work is done.
    pub(super) async fn succeeded(&self, locks: &Locks, held: &Held, signal: Option<Signal>) {
        let cause = match (signal, held.check().and_then(|()| self.once(locks))) {
            (Some(signal), _) if self.records_first => {
                return self.warn_unfinished(&format!("was interrupted by {signal}"));
            }
            _ if self.records_first => return,
            (Some(signal), _) => format!("the command got {signal}"),
            (None, Err(lost)) => lost.to_string(),
            (None, Ok(once)) => match once.record_within(held.remaining()).await {
                Ok(_) => return,
                Err(error) => for_users(&error),
            },
        };
        self.warn_unrecorded(&cause);
    }

    pub(super) fn warn_unrecorded(&self, cause: &str) {
        tracing::warn!("{self} has ended, but is not recorded, so it may run again: {cause}");
    }

    /// Reports a command that has not succeeded. cron mails only output, and the command may have printed none.
    pub(super) fn warn_unfinished(&self, how: &str) {
        if self.records_first {
            tracing::warn!("{self} {how}, and no machine repeats it; {}", self.how_to_repeat());
        } else {
            tracing::warn!("{self} {how}; it is repeated only if another machine still waits for it");
        }
    }

    fn once(&self, locks: &Locks) -> lock_core::Result<Once> {
        locks.lock(&self.key)?.once(&self.id, self.schedule.keep)
    }

    fn time_to_start(&self) -> Duration {
        self.schedule.latest_start.map_or(Duration::MAX, Moment::remaining)
    }

    async fn skip_if_recorded(&self, locks: &Locks) -> Result<(), Failure> {
        if self.once(locks)?.is_recorded().await? { Err(self.skipped()) } else { Ok(()) }
    }

    /// Gives up on a `busy` lock. The run counts as missed, unless another machine is doing it or has recorded it.
    async fn give_up(&self, locks: &Locks, keys: &[LockKey], busy: &Failure) -> Failure {
        // A holder writes the record before it releases the lock. So reading the holder first, and then the record,
        // cannot miss both.
        let acquired_first = keys.iter().min().unwrap_or(&self.key);
        let label =
            locks.backend().inspect(acquired_first).await.ok().and_then(|found| found.label).unwrap_or_default();
        if let Some(holder) = label.strip_suffix(&label_suffix(&self.key, &self.id)) {
            return Failure::new(NOT_OBTAINED, format!("skipping {self}, because {holder} holds the lock for it"));
        }
        let has_another_run = label.contains(RECORD_SEPARATOR);
        if self.records_first && !has_another_run {
            sleep(TIME_TO_RECORD).await;
        }
        match locks.backend().inspect(&self.schedule.record).await {
            Ok(record) if record.held => self.skipped(),
            Ok(_) if self.records_first || has_another_run => {
                self.missed(format_args!("which no machine has done: {busy}"))
            }
            _ => self.missed(format_args!("which perhaps no machine has done: {busy}")),
        }
    }

    fn skipped(&self) -> Failure {
        Failure::new(NOT_OBTAINED, format!("skipping {self}, which is recorded already; {}", self.how_to_repeat()))
    }

    fn too_late(&self) -> Failure {
        self.missed(format_args!(
            "because it could not start within --keep {}; see what holds the lock with `hasp status`, or use a longer \
             --keep",
            format_duration(self.schedule.keep)
        ))
    }

    /// Logs a missed run as an error, so that it is shown even with `--quiet`.
    fn missed(&self, why: fmt::Arguments<'_>) -> Failure {
        tracing::error!("skipping {self}, {why}");
        Failure::silent(NOT_OBTAINED)
    }

    fn how_to_repeat(&self) -> String {
        format!("to repeat it, use `hasp unlock --force` with the key `{}`", self.schedule.record)
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the run `{}` of `{}`", self.id, self.key)
    }
}
