//! `--at-most-once` and `--at-least-once`: the record of a scheduled run, around the command.

use std::time::Duration;

use clap::Args;
use humantime::format_duration;
use lock_any::input;
use lock_core::{LockKey, Locks, Moment, Once};
use nix::sys::signal::Signal;
use tokio::time::sleep;

use super::held::Held;
use crate::duration;
use crate::failure::{Failure, NOT_OBTAINED, for_users};

/// How often a waiter with `--at-most-once` looks whether the holder has recorded this run.
const LOOK: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, Args)]
pub(super) struct OnceOptions {
    /// Record the run with this id, such as its date, before the command starts. If it is recorded already, skip the
    /// command and exit with 75. No machine repeats a command that fails.
    #[arg(long, value_name = "ID", value_parser = parse_id, group = "once")]
    #[arg(requires = "keep", conflicts_with_all = ["restart", "shared", "permits"])]
    at_most_once: Option<String>,
    /// Record the run with this id after the command has exited with 0. If it is recorded already, skip the command and
    /// exit with 75. A machine that waits for the lock repeats a command that fails or is interrupted.
    #[arg(long, value_name = "ID", value_parser = parse_id, group = "once")]
    #[arg(requires = "keep", conflicts_with_all = ["restart", "shared", "permits"])]
    at_least_once: Option<String>,
    /// How long the store keeps the record of a run: well beyond the latest start on any machine, and its wait for
    /// the lock.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_ttl, requires = "once")]
    keep: Option<Duration>,
}

impl OnceOptions {
    /// Whether a command that cannot start would use up its run.
    pub(super) const fn records_first(&self) -> bool {
        self.at_most_once.is_some()
    }

    /// Whether the exit code 0 records the run.
    pub(super) const fn records_last(&self) -> bool {
        self.at_least_once.is_some()
    }

    /// Warns if the id is not what it seems to be.
    pub(super) fn check(&self) {
        if let Some(id) = self.id() {
            input::warn_of_extras("the id", id);
        }
    }

    /// Returns the record of this run of `key`, if the options ask for one.
    pub(super) fn record(&self, locks: &Locks, key: &LockKey) -> Result<Option<Record>, Failure> {
        let Some((id, keep)) = self.id().zip(self.keep) else { return Ok(None) };
        let once = locks.lock(key)?.once(id, keep)?;
        let (run, latest_start) = (format!("the run `{id}` of `{key}`"), Moment::now().saturating_add(keep));
        Ok(Some(Record { once, run, keep, latest_start, is_first: self.records_first() }))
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

/// The record of this run.
pub(super) struct Record {
    once: Once,
    /// The run, in words.
    run: String,
    keep: Duration,
    /// The end of `--at-most-once`. Later, the record of a machine that began at the same time may have come and gone.
    latest_start: Moment,
    /// Whether it is written before the command.
    is_first: bool,
}

impl Record {
    /// Returns the locks from `acquiring`, or fails with 75 if the run is skipped.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it writes no record.
    pub(super) async fn admit(&self, acquiring: impl Future<Output = Result<Held, Failure>>) -> Result<Held, Failure> {
        self.skip_if_recorded().await?;
        if !self.is_first {
            return acquiring.await;
        }
        tokio::select! {
            biased;
            () = sleep(self.latest_start.remaining()) => Err(self.too_late()),
            held = acquiring => held,
            skipped = self.recorded_by_another() => Err(skipped),
        }
    }

    /// The last step before the command, under its locks. Fails with 75 if the run is skipped.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, `--at-most-once` may have recorded the run.
    pub(super) async fn begin(&self, held: &Held) -> Result<(), Failure> {
        if !self.is_first {
            return self.skip_if_recorded().await;
        }
        let in_time = || if self.latest_start.remaining().is_zero() { Err(self.too_late()) } else { Ok(()) };
        held.check()?;
        in_time()?;
        if self.once.record().await? { in_time() } else { Err(self.skipped()) }
    }

    /// Records a command that has exited with 0, unless that was done before it started. One that `signal` has asked to
    /// stop may exit with 0 before its work is done.
    pub(super) async fn succeeded(&self, held: &Held, signal: Option<Signal>) {
        let cause = match (signal, held.check()) {
            _ if self.is_first => return,
            (Some(signal), _) => format!("the command got {signal}"),
            (None, Err(lost)) => lost.to_string(),
            (None, Ok(())) => match self.once.record_within(held.remaining()).await {
                Ok(_) => return,
                Err(error) => for_users(&error),
            },
        };
        self.warn_unrecorded(&cause);
    }

    pub(super) fn warn_unrecorded(&self, cause: &str) {
        tracing::warn!("{} has ended, but is not recorded, so it may run again: {cause}", self.run);
    }

    async fn skip_if_recorded(&self) -> Result<(), Failure> {
        if self.once.is_recorded().await? { Err(self.skipped()) } else { Ok(()) }
    }

    /// Spares a waiter the rest of the holder's command.
    async fn recorded_by_another(&self) -> Failure {
        loop {
            sleep(LOOK).await;
            // The acquisition reports a store that fails.
            if let Ok(true) = self.once.is_recorded().await {
                return self.skipped();
            }
        }
    }

    fn skipped(&self) -> Failure {
        let (run, record) = (&self.run, self.once.record_key());
        let advice = format!("to repeat it, use `hasp unlock --force` with the key `{record}`");
        Failure::new(NOT_OBTAINED, format!("skipping {run}, which is recorded already; {advice}"))
    }

    /// Perhaps no machine has this run, so even `--quiet` reports it.
    fn too_late(&self) -> Failure {
        let (run, keep) = (&self.run, format_duration(self.keep));
        tracing::error!(
            "skipping {run}, because it could not start within --keep {keep}; see what holds the lock with `hasp \
             status`, or use a longer --keep"
        );
        Failure::silent(NOT_OBTAINED)
    }
}
