//! One run of a scheduled job, which all machines name by the same id. Its record is a lock that is left in the store.
//!
//! A failed write of the record is retried with the same claim. A new claim would mistake the first attempt for the
//! record of another client.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use super::{Lock, jobs};
use crate::driver::{Driver, Retries};
use crate::{Effect, Error, ErrorKind, Lease, LockGuard, LockKey, LossReason, Moment, Release, Result};

/// Separates the key from the id. With a bare `#`, the record of run 42 of `issue` would collide with the lock
/// `issue#42`. No id contains the separator, so each record belongs to one key and one id.
pub(crate) const SEPARATOR: &str = "#hasp-once:";

/// One run of a scheduled job, from [`Lock::once`].
///
/// | method | writes the record | after a crash or a failure | other machines |
/// | --- | --- | --- | --- |
/// | [`at_most_once`](Once::at_most_once) | before the job | the run is missed | skip at once |
/// | [`at_least_once`](Once::at_least_once) | after the job's success | another machine repeats it | wait, then skip |
///
/// Use the same method on all machines. Neither guarantees exactly one run. For that, commit the job's effect and a row
/// with the run's unique id in one transaction.
///
/// The *record* is the lock `<key>#hasp-once:<id>`, which stays in the store for `keep`. It is as safe as any lock
/// there: if the store loses it, as in a failover of Redis, the job can run again. To repeat a run on purpose, pass
/// [`record_key`](Once::record_key) to [`force_release`](crate::Locks::force_release).
#[derive(Clone, Debug)]
#[must_use = "this runs nothing; call `at_most_once` or `at_least_once`"]
pub struct Once {
    job: Lock,
    record: Lock,
    keep: Duration,
}

/// The outcome of a run on this machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "the job may have failed, or may not have run here"]
#[allow(clippy::exhaustive_enums, reason = "a job succeeds, fails or does not run")]
pub enum Run<T, E = !> {
    /// The job has run here, with this value.
    Done(T),
    /// The job has run here and failed. It is not recorded, so the next machine or call repeats it. A `match` on the
    /// result of [`at_most_once`](Once::at_most_once) needs no arm for it.
    Failed(E),
    /// The job has not run here, because the run is recorded already.
    Skipped,
}

impl Once {
    pub(super) fn new(job: &Lock, id: &str, keep: Duration) -> Result<Self> {
        if !job.mode.is_exclusive() {
            let message = "several holders of a shared lock or a semaphore could run the job; use an exclusive lock";
            return Err(job.handle.driver.error(ErrorKind::Unsupported, "once", message).with_key(&job.key));
        }
        let key = &job.key;
        let most = LockKey::MAX_BYTES - SEPARATOR.len();
        let bytes = key.as_str().len() + id.len();
        let problem = if id.trim().is_empty() {
            "the id of the run is empty; use the time for which it is scheduled, such as `2026-12-01`".to_owned()
        } else if let Some(at) = id.find(char::is_control) {
            format!("the id of the run contains a control character at byte {at}; encode or remove it")
        } else if id.contains(SEPARATOR) {
            format!("the id of the run contains `{SEPARATOR}`, which is reserved for records; use another id")
        } else if bytes > most {
            format!("the key and the id of the run have {bytes} bytes, but the maximum is {most}; shorten one of them")
        } else {
            // With an owner, a second call would re-enter the record.
            let record = Lock { key: LockKey::new(format!("{key}{SEPARATOR}{id}"))?, owner: None, ..job.clone() };
            let once = Self { job: job.clone(), record, keep };
            return once.check_keep().map(|()| once);
        };
        Err(job.handle.driver.error(ErrorKind::InvalidInput, "once", problem).with_key(key))
    }

    /// Returns the key of the record.
    #[must_use]
    pub fn record_key(&self) -> &LockKey {
        &self.record.key
    }

    /// Writes the record, and then runs `body`, unless the run is recorded already. For a job that does damage if it
    /// runs twice, such as sending mail.
    ///
    /// This call does not hold the job's lock, so nothing cancels `body`, and runs with different ids can overlap. To
    /// prevent that, acquire the lock inside `body`.
    ///
    /// # Errors
    ///
    /// As for [`record`](Once::record). `body` has not run then, and other machines may still skip the run.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the run may be recorded although `body` has not started or ended.
    pub async fn at_most_once<F, T>(&self, body: F) -> Result<Run<T>>
    where
        F: AsyncFnOnce() -> T, // write `async || { ... }`
    {
        Ok(if self.record().await? { Run::Done(body().await) } else { Run::Skipped })
    }

    /// Runs `body` under the lock, unless the run is recorded, and writes the record if `body` returns `Ok`. For a job
    /// that must happen and may be repeated, such as rebuilding an index.
    ///
    /// The other machines wait for the lock, so one of them takes over after a failure or a crash. A failed write of
    /// the record is retried for as long as the lock's lease lasts. If the record cannot be written, the result is
    /// still [`Run::Done`]: a warning is logged, and the job may run again. But if the store no longer has the
    /// lock, the result is `Lost`. Calls with the same [owner](Lock::with_owner) do not wait for each other's bodies.
    ///
    /// The run includes the [blocking work](LockGuard::spawn_blocking) that `body` starts, so `body` should await it.
    /// After `Ok`, the call waits for that work for at most [`Options::grace`](crate::Options::grace), and then asks it
    /// to stop. If the work has not returned by then, or has panicked, the run is not recorded, with the same warning.
    /// `body` does not start while blocking work of an earlier call of this [`Locks`](crate::Locks) still runs.
    ///
    /// # Errors
    ///
    /// As for [`is_recorded`](Once::is_recorded) and [`Lock::run`], which cancels `body` if the lock is lost. Call
    /// `at_least_once` again after `Unavailable` or `Lost`, unless you can rely on another machine. That call skips
    /// the run if `body` had succeeded and was recorded before the loss was noticed.
    ///
    /// # Panics
    ///
    /// If `body` panics, nothing is recorded, the lock is released and the panic is propagated.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, `body` is dropped at its current `await` and the lock is released. The run can be
    /// recorded only if `body` has succeeded. A request that `body` has already sent
    /// [goes on](LockGuard::run).
    pub async fn at_least_once<F, T, E>(&self, body: F) -> Result<Run<T, E>>
    where
        F: AsyncFnOnce(&LockGuard) -> Result<T, E>, // write `async |guard| { ... }`
    {
        // Check before waiting, because the next run may hold the lock until this run's record has expired.
        if self.is_recorded().await? {
            return Ok(Run::Skipped);
        }
        let guard = jobs::acquire_after_former(&self.job, || self.job.acquire()).await?;
        let held = guard.watch().held;
        guard.begin_work();
        let work = async {
            if self.is_recorded().await? {
                return Ok(Run::Skipped);
            }
            guard.check()?;
            let run = body(&guard).await.map_or_else(Run::Failed, Run::Done);
            if matches!(run, Run::Done(_)) {
                // The wait must end, because blocking work may go on until its guard is gone.
                let _returned_or_not = timeout(self.driver().options.grace, held.jobs_ended()).await;
            }
            Ok(run)
        };
        let run = tokio::select! {
            biased;
            _ = guard.lost() => return Err(guard.check().expect_err("a lost lock stays lost")),
            run = work => run?,
        };
        let is_unfinished = held.work(|work| work.has_unfinished_jobs());
        // If the lock is lost by now, a fence may have refused the work, so the run is not recorded. A loss after this
        // check does not prevent the record.
        guard.check()?;
        if matches!(run, Run::Done(_)) {
            let recorded = if is_unfinished {
                let message = "blocking work of the run has panicked or outlasted the grace; await it in the body";
                Err(self.error(ErrorKind::InvalidInput, message))
            } else {
                self.record_within(guard.remaining()).await
            };
            if let Err(error) = recorded {
                self.driver().report.run_unrecorded(&self.job.key, &error);
            }
        }
        // A lease that merely expired covered the whole work. But one that the store has lost may have had a rival.
        if guard.is_held() || guard.lost().await == LossReason::NotHeld {
            guard.run(async |_| ()).await?;
        }
        Ok(run)
    }

    /// Returns whether the store has the record. With [`record`](Once::record), it lets you build the steps of
    /// [`at_least_once`](Once::at_least_once) around a guard of your own, such as one of a [`LockSet`](crate::LockSet).
    /// Await the guard's blocking work before you write the record.
    ///
    /// # Errors
    ///
    /// `Unsupported` if the store [cannot keep a lock without its client](crate::backend::Guarantees::outlives_client),
    /// such as ZooKeeper and `lock_postgres::Advisory`; `InvalidInput` if `keep` is too short for it. `Unavailable` if
    /// it cannot be reached for [`Options::unavailable_after`](crate::Options::unavailable_after).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: it changes nothing.
    pub async fn is_recorded(&self) -> Result<bool> {
        self.read(self.driver().options.unavailable_after).await
    }

    /// Writes the record. Returns true for only one caller while the record lasts, and false for the others.
    ///
    /// # Errors
    ///
    /// As for [`is_recorded`](Once::is_recorded) and [`Lock::acquire`]; `Lost` if the record was not confirmed in
    /// time. After an error the run may be recorded.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the run may be recorded.
    pub async fn record(&self) -> Result<bool> {
        self.write(&self.record, Duration::ZERO).await
    }

    /// Like [`record`](Once::record), after the job. It retries for `limit` if that is longer than
    /// [`Options::unavailable_after`](crate::Options::unavailable_after). Pass the
    /// [`remaining`](LockGuard::remaining) time of the job's lock, because no other machine starts the job until then.
    ///
    /// # Errors
    ///
    /// As for [`record`](Once::record).
    ///
    /// # Cancel safety
    ///
    /// As for [`record`](Once::record).
    pub async fn record_within(&self, limit: Duration) -> Result<bool> {
        self.write(&Lock { is_after_work: true, ..self.record.clone() }, limit).await
    }

    async fn write(&self, record: &Lock, limit: Duration) -> Result<bool> {
        let start = Moment::now();
        let retry_for = || start.saturating_add(limit).remaining().max(self.driver().options.unavailable_after);
        let mut ties = None;
        let guard = loop {
            if self.read(retry_for()).await? {
                return Ok(false);
            }
            // Do not wait for this lock: a waiter would get it when another client's record expires.
            if let Some(guard) = self.record_lock(record, retry_for()).try_acquire_with_retries(retry_for()).await? {
                break guard;
            }
            // Either another client was faster, or several clients have split the votes of Redlock's nodes.
            if self.read(retry_for()).await? {
                return Ok(false);
            }
            let tie = self.error(ErrorKind::Unavailable, "the record is neither free nor written; try again");
            ties.get_or_insert_with(|| Retries::new(self.driver(), retry_for())).pause(tie).await?;
        };
        let answer = guard.release_after_with_retries(self.keep, retry_for()).await?;
        // If this call has taken longer than `keep`, another client's record may have expired in the meantime.
        if answer == Release::Released && Moment::now() < start.saturating_add(self.keep) {
            return Ok(true);
        }
        let message = "the record of the run was not confirmed in time; check the store, or keep records for longer";
        Err(self.error(ErrorKind::Lost, message).with_effect(Effect::Unknown))
    }

    /// Returns the lock of the record. It is acquired, and then confirmed by a delayed release. Nothing renews it in
    /// between, so its lease must outlast the retries of both steps. Retries after `keep` are useless.
    fn record_lock(&self, record: &Lock, retry_for: Duration) -> Lock {
        let ttl = retry_for.saturating_mul(2).min(self.keep).max(self.job.lease.ttl());
        Lock { lease: Lease::fixed(ttl), ..record.clone() }
    }

    async fn read(&self, retry_for: Duration) -> Result<bool> {
        let mut retries = Retries::new(self.driver(), retry_for);
        let found = loop {
            self.driver().check_open("once")?;
            match self.driver().backend.inspect(&self.record.key).await {
                Ok(found) => break found,
                Err(error) => retries.pause(error).await?,
            }
        };
        // A backend that connects on first use knows its guarantees only now.
        if !self.driver().guarantees().outlives_client {
            let message = "this strategy cannot keep the record of a run, because its locks end with their client; use \
                           Redis, etcd or a lease in PostgreSQL";
            return Err(self.error(ErrorKind::Unsupported, message));
        }
        self.check_keep().map(|()| found.held)
    }

    fn check_keep(&self) -> Result<()> {
        let keep = self.keep;
        let least = self.driver().guarantees().min_ttl.max(Duration::from_millis(1));
        if (least..=Lease::MAX_TTL).contains(&keep) {
            return Ok(());
        }
        let message = format!("a record cannot be kept for {keep:?}; choose a time from {least:?} to 365 days");
        Err(self.error(ErrorKind::InvalidInput, message))
    }

    fn driver(&self) -> &Arc<Driver> {
        &self.job.handle.driver
    }

    fn error(&self, kind: ErrorKind, message: impl Into<String>) -> Error {
        self.driver().error(kind, "once", message).with_key(&self.job.key)
    }
}
