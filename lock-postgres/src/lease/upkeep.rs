//! Keeps the table small: deletes old rows, and warns of a long transaction that stops VACUUM from freeing space.

use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use lock_core::Moment;
use lock_core::cli::NO_DANGER;

use super::statements::Statements;
use crate::error::Failure;
use crate::wire::connections::{Answer, Connections};
use crate::wire::value::Value;

/// How often one client sweeps the table and checks for a long transaction.
const INTERVAL: Duration = Duration::from_secs(60);

/// If `sweep.sql` deletes this many rows, more may be left. A client also sweeps after half as many releases, because
/// its program may exit before [`INTERVAL`] has passed.
const BATCH: i64 = 1_000;

pub(crate) const VALID_RETENTIONS: RangeInclusive<Duration> =
    Duration::from_secs(60)..=Duration::from_secs(366 * 86_400);

#[derive(Debug)]
pub(crate) struct Upkeep {
    connections: Arc<Connections>,
    statements: Arc<Statements>,
    pub(crate) retention: Duration,
    schedule: Mutex<Schedule>,
}

#[derive(Debug)]
struct Schedule {
    last_periodic_run: Moment,
    releases_since_sweep: i64,
}

impl Upkeep {
    pub(crate) fn new(connections: Arc<Connections>, statements: Arc<Statements>, retention: Duration) -> Arc<Self> {
        let schedule = Mutex::new(Schedule { last_periodic_run: Moment::now(), releases_since_sweep: 0 });
        Arc::new(Self { connections, statements, retention, schedule })
    }

    /// Deletes one batch of old rows when a client connects, because a short program exits before any later sweep.
    /// Returns whether that has worked.
    pub(crate) async fn run_at_start(&self) -> bool {
        let Err(failure) = self.sweep().await else { return true };
        tracing::debug!(error = ?failure, "cannot delete old rows; the next sweep tries again");
        false
    }

    /// Counts a release, and starts the upkeep if it is due.
    pub(crate) fn note_release(self: &Arc<Self>) {
        let mut schedule = self.schedule();
        schedule.releases_since_sweep += 1;
        self.spawn_if_due(&mut schedule);
    }

    /// Starts the upkeep if it is due. It runs in the background, and delays no lock.
    pub(crate) fn run_if_due(self: &Arc<Self>) {
        self.spawn_if_due(&mut self.schedule());
    }

    fn schedule(&self) -> MutexGuard<'_, Schedule> {
        self.schedule.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn spawn_if_due(self: &Arc<Self>, schedule: &mut Schedule) {
        let is_time = Moment::now().saturating_duration_since(schedule.last_periodic_run) >= INTERVAL;
        if !is_time && schedule.releases_since_sweep < BATCH / 2 {
            return;
        }
        schedule.releases_since_sweep = 0;
        if is_time {
            schedule.last_periodic_run = Moment::now();
        }
        let upkeep = Arc::clone(self);
        tokio::spawn(async move {
            let ran = if is_time { upkeep.run().await } else { upkeep.sweep().await.map(drop) };
            if let Err(failure) = ran {
                tracing::debug!(error = ?failure, "cannot delete old rows; the next sweep tries again");
            }
        });
    }

    pub(crate) async fn run(&self) -> Result<(), Failure> {
        while self.sweep().await? >= BATCH {}
        let Answer { rows, .. } = self.connections.run(&self.statements.oldest, &[]).await?;
        if let Some(row) = rows.first() {
            let pid: i32 = row.try_get("pid")?;
            let client: String = row.try_get("client")?;
            let age: String = row.try_get("age")?;
            let megabytes: i64 = row.try_get("megabytes")?;
            tracing::warn!(
                name: NO_DANGER,
                pid,
                client,
                age,
                megabytes,
                "the lock table is growing, because this transaction has been open for a long time; end it, and run \
                 VACUUM FULL on the table if it must be small again"
            );
        }
        Ok(())
    }

    async fn sweep(&self) -> Result<i64, Failure> {
        let retention = [Value::Integer(self.retention.as_secs().cast_signed())];
        let Answer { rows, .. } = self.connections.run(&self.statements.sweep, &retention).await?;
        rows.first().map_or(Ok(0), |row| row.try_get("swept")).map_err(Failure::Request)
    }
}
