//! The table: how it is created, and how it stays small.

use std::fmt::{self, Write as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use lock_core::backend::timeout;
use lock_core::cli::NO_DANGER;
use lock_core::tables::Presence;
use lock_core::{Error, Moment};
use sqlx::{Executor, Row};

use crate::connection::Reply;
use crate::error::{Cause, Failure};
use crate::pool::{Pool, Request};
use crate::server::Session;

/// The server's clock, in microseconds since 1970. It stands still during a statement. `UNIX_TIMESTAMP(NOW(6))` would
/// be wrong by an hour when summer time ends.
pub(crate) const NOW: &str = "TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6))";

/// A condition that is true on a writable server, and overflows on a read-only one. That may be a former primary, on
/// which an administrator could still write, and anyone would read old locks.
pub(crate) const WRITABLE: &str = "EXP(1000 * (CONCAT(@@global.read_only) NOT IN ('0', 'OFF')))";

/// How long the row of a free lock stays. So a token grows even if the server's clock is set back by almost this much.
const RETENTION: Duration = Duration::from_secs(24 * 60 * 60);

/// How many old rows a clean-up deletes. A client cleans up when it connects, and after half as many grants.
const CLEAN_UP: u32 = 1_000;

/// Writes bytes as a literal that means the same in every character set and `sql_mode`, and needs no escaping.
pub(crate) struct Hex<'a>(pub(crate) &'a [u8]);

impl fmt::Display for Hex<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("X'")?;
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))?;
        f.write_char('\'')
    }
}

/// `Display` is its name.
#[derive(Debug)]
pub(crate) struct Table {
    name: String,
    pub(crate) pool: Arc<Pool>,
    grants: AtomicU32,
    pub(crate) presence: Presence,
}

impl Table {
    pub(crate) fn new(name: String, pool: Arc<Pool>) -> Arc<Self> {
        Arc::new(Self { name, pool, grants: AtomicU32::new(0), presence: Presence::default() })
    }

    /// Stored format, version 1. The columns are binary, because a collation may treat different keys as equal.
    pub(crate) fn definition(&self) -> String {
        format!(
            "CREATE TABLE IF NOT EXISTS {self} (
    name VARBINARY(512) NOT NULL PRIMARY KEY,
    claim VARBINARY(64) NOT NULL COMMENT 'the holder, or empty after a release',
    token BIGINT NOT NULL COMMENT 'the fencing token of the last grant',
    expires BIGINT NOT NULL COMMENT 'the end of the lease, in microseconds since 1970',
    label VARBINARY(256),
    KEY expires (expires)
) ENGINE=InnoDB ROW_FORMAT=DYNAMIC"
        )
    }

    /// Logs in, and cleans up if the table is there. Returns the setting with which a crash can undo a commit.
    pub(crate) async fn open(&self) -> Result<Option<String>, Failure> {
        let began_at = Moment::now();
        let session = self.pool.server.log_in().await?;
        let lossy_setting = session.settings.lossy_setting();
        match self.pool.adopt(session, began_at, Arc::default()).await {
            Ok(()) => self.presence.note_tables(),
            Err(failure) if failure.lacks_table() => return Ok(lossy_setting),
            Err(failure) => return Err(failure),
        }
        self.clean_up().await;
        Ok(lossy_setting)
    }

    /// Creates the table if it is missing, and checks it.
    pub(crate) async fn migrate(&self) -> Result<(), Failure> {
        let mut began_at = Moment::now();
        let mut session = self.pool.server.log_in().await?;
        // `IF NOT EXISTS` needs the permission to create even if the table exists.
        if session.settings.check_table().is_err_and(|failure| failure.lacks_table()) {
            self.create(session).await?;
            began_at = Moment::now();
            session = self.pool.server.log_in().await?;
        }
        self.pool.adopt(session, began_at, Arc::default()).await?;
        self.presence.note_migration();
        Ok(())
    }

    pub(crate) async fn send(&self, request: Request, sql: String) -> Result<Reply, Failure> {
        let began_at = Moment::now();
        let answer = self.pool.send(request, sql).await;
        match &answer {
            Ok(_) => self.presence.note_tables(),
            Err(failure) if failure.lacks_table() => self.presence.note_missing(began_at),
            Err(_) => {}
        }
        answer
    }

    /// Counts a grant, and cleans up in the background if that is due.
    pub(crate) fn note_grant(self: &Arc<Self>) {
        if (self.grants.fetch_add(1, Ordering::Relaxed) + 1).is_multiple_of(CLEAN_UP / 2) {
            let table = Arc::clone(self);
            tokio::spawn(async move { table.clean_up().await });
        }
    }

    pub(crate) fn explain(&self, failure: &Failure, operation: &'static str) -> Error {
        let error = failure.explain(&self.pool.server.name(), operation);
        if failure.lacks_table() { self.presence.explain_missing(error) } else { error }
    }

    async fn create(&self, mut session: Session) -> Result<(), Failure> {
        // Other clients may be creating it too.
        let sql = format!("SET lock_wait_timeout = 60; {}", self.definition());
        let limit = self.pool.server.connect_limit;
        let created = timeout(limit, session.connection.execute(sql.as_str())).await;
        let created = created.map_err(|_| Cause::NoReply(limit))?;
        session.close().await;
        Ok(created.map(drop)?)
    }

    async fn clean_up(&self) {
        let Err(failure) = self.delete_old_rows().await else { return };
        // The server's message could quote a key.
        let number = failure.number();
        if self.explain(&failure, "clean up").is_temporary() {
            tracing::debug!(number, "cannot delete old rows; the next clean-up tries again");
        } else {
            tracing::warn!(name: NO_DANGER, number, "cannot delete old rows of {self}; check the permission DELETE");
        }
    }

    /// Deletes by name, because a `DELETE` of a range could lock the rows of held locks.
    async fn delete_old_rows(&self) -> Result<(), Failure> {
        let retention = RETENTION.as_micros();
        let sql = format!("SELECT name FROM {self} WHERE expires < {NOW} - {retention} LIMIT {CLEAN_UP}");
        let rows = self.send(Request::Read, sql).await?.rows;
        let names = rows.iter().map(|row| Ok(Hex(row.try_get("name")?).to_string()));
        let names = names.collect::<sqlx::Result<Vec<_>>>()?.join(", ");
        if !names.is_empty() {
            let sql = format!("DELETE FROM {self} WHERE name IN ({names}) AND {NOW} - expires > {retention}");
            self.send(Request::Write, format!("{sql} AND {WRITABLE}")).await?;
        }
        Ok(())
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}
