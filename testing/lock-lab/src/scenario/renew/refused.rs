//! The store refuses the renewals of a holder that is neither paused nor cut off.

use futures_util::FutureExt;
use lock_core::Lease;
use lock_testkit::PostgresServer;
use lock_testkit::history::Anomaly;

use crate::contender::setup::Setup;
use crate::driver::{AFTERMATH, SHORT_LEASE, let_run};
use crate::failure::{Failure, NotPlayable};
use crate::scenario::Expected::Holds;
use crate::scenario::case::Case;
use crate::scenario::with_driver::loss::learns_of_loss;
use crate::scenario::{Scenario, need};
use crate::strategy::kind::{Kind, Store};
use crate::transcript::log_action_on_store;

pub(super) const REFUSED: Scenario = Scenario {
    id: "S69",
    name: "refused renewal",
    title: "the entry is deleted, and the store refuses the holder's renewals",
    steps: &[
        "A acquires the lock with a short, renewed lease, and reads a guarded counter.",
        "A's entry is deleted. A's connections stay up, and the store answers each renewal with a refusal.",
        "A whole lease later, A must know that it has lost the lock.",
        "Otherwise B tries to acquire the lock, and adds one to the counter. A writes the value that it read plus one.",
    ],
    breaks_by: &[Anomaly::LostUpdate],
    tolerated: &[Anomaly::RawOverlap, Anomaly::InLeaseOverlap],
    needs: &[need::SERVER, need::RENEWED_ENTRY],
    expected: &[(Kind::ANY, Holds("a renewal that does not find its entry ends the lease at once"))],
    play: |case| refused(case).boxed(),
};

async fn refused(case: &Case<'_>) -> Result<(), Failure> {
    if let Some(driver) = case.driver() {
        driver.found.renewal.as_ref().filter(|commands| !commands.is_empty()).ok_or(NotPlayable::NO_RENEWAL)?;
        driver.found.has_held.then_some(()).ok_or(NotPlayable::NO_HELD)?;
    }
    let a = case.contender_with("a", Setup::short_driver_lease()).await?;
    let counter = case.table(false);
    let held = a.acquire(Lease::renewed(SHORT_LEASE)).await?;
    let read = a.read(&counter).await?;
    let_run(AFTERMATH).await;
    delete_entry(case)?;
    let_run(SHORT_LEASE).await;
    let knows = if case.is_driver() { learns_of_loss(&a, &held).await? } else { !held.is_held().await? };
    if knows {
        return Ok(());
    }
    // A renewal may have created the entry again, which does no harm while no other client has taken it.
    let b = case.contender("b").await?;
    if let Some(other) = b.try_acquire(case.long()).await? {
        b.increment(&counter, &other).await?;
        a.write(&counter, read + 1, &held).await?;
    }
    Ok(())
}

/// This needs no knowledge of the lock's keys or tables.
fn delete_entry(case: &Case<'_>) -> Result<(), Failure> {
    log_action_on_store("the lock's entry is deleted");
    if case.store() == Store::Postgres {
        return delete_rows(case.lab.postgres()?, &case.key);
    }
    Ok(case.lab.each_redis(case.store())?.iter().try_for_each(|server| server.command(&["FLUSHALL"]))?)
}

/// Deletes the rows of all tables that contain this name of a lock.
fn delete_rows(server: &PostgresServer, key: &str) -> Result<(), Failure> {
    let mut deleted = 0;
    let tables = server.query("SELECT relid::regclass FROM pg_stat_user_tables")?;
    for table in tables.into_iter().flatten().flatten() {
        let sql = format!("DELETE FROM {table} AS hasp_row WHERE strpos(hasp_row::text, '{key}') > 0 RETURNING 1");
        deleted += server.query(&sql)?.len();
    }
    if deleted == 0 { Err(NotPlayable::NO_ROW.into()) } else { Ok(()) }
}
