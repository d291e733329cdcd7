//! `--at-most-once` and `--at-least-once`: the record of a scheduled run, around the command.

use std::time::Duration;

use clap::Args;
use humantime::format_duration;
use lock_core::{LockKey, Locks, Moment, Once};
use tokio::time::sleep;

use super::held::Held;
use crate::failure::{Failure, NOT_OBTAINED};
use crate::{duration, input};

/// How often a waiter with `--at-most-once` looks whether the holder has recorded this run.
const LOOK: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, Args)]
pub(super) struct OnceOptions {
    /// Record the run with this id, such as its date, before the command starts. If it is recorded already, skip the
    /// command and exit with 75. No machine repeats a command that fails.
    #[arg(long, value_name = "ID", value_parser = parse_id, group = "once")]
    #[arg(requires = "keep", conflicts_with = "restart")]
    at_most_once: Option<String>,
    /// Record the run with this id after the command has exited with 0. If it is recorded already, skip the command and
    /// exit with 75. A machine that waits for the lock repeats a command that fails.
    #[arg(long, value_name = "ID", value_parser = parse_id, group = "once")]
    #[arg(requires = "keep", conflicts_with = "restart")]
    at_least_once: Option<String>,
    /// How long the store keeps the record of a run: well beyond the latest start on any machine.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_limit, requires = "once")]
    keep: Option<Duration>,
}

impl OnceOptions {
    /// Whether a command that cannot start would use up its run.
    pub(super) const fn records_first(&self) -> bool {
        self.at_most_once.is_some()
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
        Ok(Some(Record { once, run: format!("the run `{id}` of `{key}`"), keep, is_first: self.records_first() }))
    }

    fn id(&self) -> Option<&str> {
        self.at_most_once.as_deref().or(self.at_least_once.as_deref())
    }
}

fn parse_id(text: &str) -> Result<String, String> {
    if text.trim().is_empty() {
        return Err("the id is empty; write the time for which the run is scheduled, such as 2026-12-01".to_owned());
    }
    Ok(input::without_line_end(text).to_owned())
}

/// The record of this run.
pub(super) struct Record {
    once: Once,
    /// The run, in words.
    run: String,
    keep: Duration,
    /// Whether it is written before the command.
    is_first: bool,
}

impl Record {
    /// Returns the locks from `acquiring` if the command may start, and fails with 75 if the run is skipped.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, `--at-most-once` may have recorded the run.
    pub(super) async fn admit(&self, acquiring: impl Future<Output = Result<Held, Failure>>) -> Result<Held, Failure> {
        let end = Moment::now().saturating_add(self.keep);
        self.skip_if_recorded().await?;
        if !self.is_first {
            let held = acquiring.await?;
            return self.skip_if_recorded().await.map(|()| held);
        }
        // After `keep`, the record of a machine that began at the same time may have come and gone.
        let held = tokio::select! {
            biased;
            () = sleep(end.remaining()) => return Err(self.too_late()),
            held = acquiring => held?,
            skipped = self.recorded_by_another() => return Err(skipped),
        };
        match self.once.record().await? {
            false => Err(self.skipped()),
            true if end.remaining().is_zero() => Err(self.too_late()),
            true => Ok(held),
        }
    }

    /// Records a command that has exited with 0, unless that was done before it started.
    pub(super) async fn succeeded(&self, held: &Held) {
        if self.is_first {
            return;
        }
        let recorded = async {
            held.check()?;
            self.once.record().await
        };
        if let Err(error) = recorded.await {
            tracing::warn!("{} is done, but not recorded, so it may run again: {error}", self.run);
        }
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
        let record = self.once.record_key();
        let message = format!("skipping {}, which is recorded already; to repeat it, unlock `{record}`", self.run);
        Failure::new(NOT_OBTAINED, message)
    }

    fn too_late(&self) -> Failure {
        let (run, keep) = (&self.run, format_duration(self.keep));
        let message = format!("skipping {run}, because it could not start within --keep {keep}; use a longer --keep");
        Failure::new(NOT_OBTAINED, message)
    }
}
