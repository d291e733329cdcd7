//! Finds and ends the sessions that hold a lock of `Advisory`.

use lock_core::{LockKey, Release};

use super::session::Session;
use crate::error::Failure;
use crate::wire::value::{Value, literal};

/// Names each holder. There are several only if another program takes shared locks.
pub(super) async fn find(session: &mut Session, key: &LockKey) -> Result<Vec<String>, Failure> {
    let rows = session.run(&format!("/* hasp inspect */ SELECT holder FROM {} ORDER BY pid", of(key))).await?;
    rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
}

/// The names of the sessions that hold any advisory lock.
pub(super) async fn of_all_locks(session: &mut Session) -> Result<Vec<String>, Failure> {
    let names = "/* hasp renew */ SELECT application_name FROM pg_stat_activity
        WHERE application_name <> '' AND pid IN (SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND granted)";
    session.run(names).await?.iter().map(|row| Ok(row.try_get(0)?)).collect()
}

/// Ends the session of each holder in `seen` that still holds the lock.
pub(super) async fn end(session: &mut Session, key: &LockKey, seen: &[String]) -> Result<Release, Failure> {
    let seen: Vec<_> = seen.iter().map(String::as_str).collect();
    // The second argument, how long to wait for the end in milliseconds, exists since PostgreSQL 14.
    let end = format!(
        "/* hasp end */ SELECT pg_terminate_backend(pid, 500) FROM {} WHERE holder = ANY ({})",
        of(key),
        Value::Texts(&seen)
    );
    Ok(if session.run(&end).await?.is_empty() { Release::NotHeld } else { Release::Released })
}

/// The number of a lock, as SQL.
pub(super) fn number(key: &LockKey) -> String {
    format!("hashtextextended({}, 0)", literal(key.as_str()))
}

/// The entries of a lock in `pg_locks`, which shows its number in two halves.
pub(super) fn entries(key: &LockKey) -> String {
    format!(
        "pg_locks WHERE locktype = 'advisory' AND granted AND objsubid = 1
            AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
            AND (classid::bigint << 32 | objid::bigint) = {}",
        number(key)
    )
}

/// A subquery for the holders. Our sessions are named after their claim. Other names may repeat, so they get the pid.
fn of(key: &LockKey) -> String {
    format!(
        "(SELECT pid, CASE WHEN application_name ~ '^[0-9a-f]{{32}}$' THEN application_name
            ELSE concat_ws(', ', nullif(application_name, ''), 'server process ' || pid) END AS holder
        FROM (SELECT pid FROM {}) AS entries LEFT JOIN pg_stat_activity USING (pid)) AS holders",
        entries(key)
    )
}
