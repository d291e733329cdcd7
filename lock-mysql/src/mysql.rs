//! The algorithm: a lease in a row, as in ShedLock, with a fencing token.
//!
//! 1. **Acquire** inserts the row of the key, or takes the row over if it was released or has expired.
//! 2. **Renew** moves the expiry, if the row still has this grant.
//! 3. **Release** empties the claim, if the row still has this grant. The row stays, so that the next token is greater.
//!
//! Each step is one statement, and InnoDB locks the row while it runs. Only the server's clock ends a lease.

mod batch;

use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::wait::{self, Attempt};
use lock_core::backend::{
    Backend, Claim, Exclusion, Expiry, Fencing, Grant, Guarantees, Inspection, NodeFailure, OwnerCheck, Renew, Renewal,
    Stop, Undone, WakeUp, async_trait,
};
use lock_core::{Error, FencingToken, LockKey, Release, Result};
use sqlx::mysql::MySqlRow;
use sqlx::{MySqlPool, Row};

use crate::MySqlOptions;
use crate::connection::Reply;
use crate::error::{Cause, Failure, NAME};
use crate::pool::{Pool, Request};
use crate::server::{Server, Source};
use crate::table::{Hex, NOW, Table, WRITABLE};

/// How often a waiter tries again. The server cannot notify it.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The answer to an acquire if another claim holds the lock. No token is this small.
const BUSY: u64 = 1;

/// Exclusive locks in a table of MySQL or MariaDB. Clones share their connections.
///
/// The constructors refuse a server or a table on which two clients could hold a lock.
///
/// A client uses up to five connections. While the server's commits hang, it replaces about a dozen each minute, and
/// more while leases are about to end. The server keeps the old ones until it recovers.
#[derive(Clone, Debug)]
pub struct MySql {
    pub(crate) table: Arc<Table>,
    guarantees: Guarantees,
}

impl MySql {
    async fn attempt(&self, claim: &Claim, ttl: Duration) -> Result<Option<Grant>, Failure> {
        let table = &self.table;
        let name = Hex(claim.key.as_str().as_bytes());
        let id = format!("'{}'", id_of(claim));
        let label = claim.label.as_ref().map_or_else(|| "NULL".to_owned(), |label| Hex(label.as_bytes()).to_string());
        let micros = ttl.as_micros();
        let is_free = format!("(claim = '' OR expires <= {NOW})");
        // `LAST_INSERT_ID(x)` returns x, and also puts it into the reply: our token, or `BUSY`.
        // An assignment may or may not see the earlier ones, depending on the server. This order works in both ways.
        let sql = format!(
            "INSERT INTO {table} (name, claim, token, expires, label)
             VALUES ({name}, {id}, LAST_INSERT_ID({NOW}), IF({WRITABLE}, {NOW} + {micros}, NULL), {label})
             ON DUPLICATE KEY UPDATE
                token = CASE WHEN {is_free} THEN LAST_INSERT_ID(GREATEST(token + 1, {NOW}))
                             WHEN claim = {id} THEN LAST_INSERT_ID(token)
                             ELSE token + 0 * LAST_INSERT_ID({BUSY}) END,
                label = IF({is_free}, {label}, label),
                claim = IF({is_free}, {id}, claim),
                expires = IF({is_free} OR claim = {id}, GREATEST(expires, {NOW} + {micros}), expires)"
        );
        let Reply { sent_at, insert_id, .. } = table.send(Request::Write, sql).await?;
        let token = match insert_id {
            0 => return Err(Failure::from(Cause::NoToken).of_write()),
            BUSY => return Ok(None),
            token => FencingToken::new(token),
        };
        table.note_grant();
        let grant = Grant::new(claim.clone(), sent_at, ttl).with_fencing_token(token);
        Ok(Some(grant.with_state(table.pool.new_user())))
    }

    /// Renews the leases in `rows`. The reply counts those that were still held.
    async fn extend(&self, request: Request, rows: &str, ttl: Duration, is_last: bool) -> Result<Reply, Failure> {
        let end = format!("{NOW} + {}", ttl.as_micros());
        // A renewal that arrives late must not undo a longer one.
        let expires = if is_last { end } else { format!("GREATEST(expires, {end})") };
        self.update(request, &format!("expires = {expires}"), rows).await
    }

    /// Ends the lease in `row`.
    async fn end(&self, row: &str) -> Result<Release, Failure> {
        match self.update(Request::Write, &format!("claim = '', expires = {NOW}"), row).await {
            Ok(Reply { count: 1.., .. }) => Ok(Release::Released),
            // The first copy of the request may have ended it.
            Ok(Reply { earlier: Some(failure), .. }) => Err(failure),
            Ok(_) => Ok(Release::NotHeld),
            Err(failure) if self.is_dropped(&failure) => Ok(Release::NotHeld),
            Err(failure) => Err(failure),
        }
    }

    /// Changes those of `rows` whose lease has not ended.
    async fn update(&self, request: Request, changes: &str, rows: &str) -> Result<Reply, Failure> {
        let table = &self.table;
        let sql = format!(
            "UPDATE {table} FORCE INDEX (PRIMARY) SET {changes} WHERE {WRITABLE} AND expires > {NOW} AND ({rows})"
        );
        table.send(request, sql).await
    }

    /// Reads `columns` of those of `rows` that are held.
    async fn select(&self, request: Request, columns: &str, rows: &str) -> Result<Vec<MySqlRow>, Failure> {
        let table = &self.table;
        let sql = format!(
            "SELECT {columns} FROM {table} FORCE INDEX (PRIMARY)
             WHERE {WRITABLE} AND claim <> '' AND expires > {NOW} AND {rows}"
        );
        Ok(table.send(request, sql).await?.rows)
    }
}

/// What the column `claim` has. It is text, so that people can read the table.
fn id_of(claim: &Claim) -> String {
    format!("{:032x}", claim.id.bits())
}

/// The condition for the row `name`, while it has this claim and this token. A late acquire may bring back a claim with
/// a new token, and a server that has lost a commit may give its token to another claim.
fn row_with(name: &[u8], claim: &[u8], token: Option<FencingToken>) -> String {
    let token = token.map_or(0, FencingToken::value);
    format!("(name = {} AND claim = {} AND token = {token})", Hex(name), Hex(claim))
}

fn row_of(grant: &Grant) -> String {
    row_with(grant.claim.key.as_str().as_bytes(), id_of(&grant.claim).as_bytes(), grant.fencing_token)
}

#[async_trait]
impl Backend for MySql {
    fn name(&self) -> &str {
        NAME
    }

    fn guarantees(&self) -> Guarantees {
        self.guarantees
    }

    fn grown_request_limit(&self) -> Option<Duration> {
        self.table.pool.limit.grown()
    }

    async fn try_acquire(&self, claim: &Claim) -> Result<Option<Grant>> {
        let invalid = |error: Error| error.with_key(&claim.key);
        claim.mode.check(self, "acquire").map_err(invalid)?;
        let ttl = self.guarantees.round_ttl(claim.lease.ttl(), NAME, "acquire").map_err(invalid)?;
        if let Some(too_soon) = self.table.presence.too_soon_for(claim, NAME) {
            // A read shows whether the table is still missing, or missing again.
            self.inspect(&claim.key).await?;
            return Err(too_soon);
        }
        self.attempt(claim, ttl).await.map_err(self.failed("acquire", &claim.key))
    }

    async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        let busy = Attempt::Busy { remaining: None };
        let attempt = || async { Ok(self.try_acquire(claim).await?.map_or_else(|| busy.clone(), Attempt::Granted)) };
        wait::poll(stop, POLL_INTERVAL, attempt).await
    }

    async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        batch::renew(self, batch).await
    }

    async fn release(&self, grant: &Grant) -> Result<Release> {
        /// The server does not know who polls. So a busy client steps back as if this many waited.
        const WAITERS: u64 = 5;
        /// This many requests of a distant waiter take longer than the pause between two polls.
        const REQUESTS: u8 = 2;

        grant.assume_waiters(WAITERS, REQUESTS);
        self.end(&row_of(grant)).await.map_err(self.failed("release", &grant.claim.key))
    }

    async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        let row = format!("name = {} AND claim = '{}'", Hex(claim.key.as_str().as_bytes()), id_of(claim));
        let _: Release = self.end(&row).await.map_err(self.failed("abandon", &claim.key))?;
        // The server runs a request that it has received, even if its client has closed the connection.
        Ok(Undone::MayStillLand)
    }

    async fn inspect(&self, key: &LockKey) -> Result<Inspection> {
        let columns = format!("claim, token, label, expires - {NOW} AS remaining");
        let row = format!("name = {}", Hex(key.as_str().as_bytes()));
        let rows = self.select(Request::Read, &columns, &row).await.map_err(self.failed("inspect", key))?;
        rows.first().map_or_else(|| Ok(Inspection::default()), inspection_of).map_err(self.failed("inspect", key))
    }

    async fn list(&self, prefix: &str) -> Result<Vec<LockKey>> {
        // No byte of UTF-8 is 0xff.
        let after = [prefix.as_bytes(), &[0xff]].concat();
        let range = format!("name >= {} AND name < {}", Hex(prefix.as_bytes()), Hex(&after));
        let rows =
            self.select(Request::Read, "name", &range).await.map_err(|failure| self.table.explain(&failure, "list"))?;
        // A name that is no key was not written by a lock.
        Ok(rows.iter().filter_map(|row| LockKey::new(row.try_get_unchecked::<&str, _>("name").ok()?).ok()).collect())
    }

    async fn force_release(&self, key: &LockKey) -> Result<Release> {
        self.force_release_seen(key, &self.inspect(key).await?).await
    }

    async fn force_release_seen(&self, key: &LockKey, seen: &Inspection) -> Result<Release> {
        let Some(holder) = seen.holder.as_ref().filter(|_| seen.held) else { return Ok(Release::NotHeld) };
        let row = row_with(key.as_str().as_bytes(), holder.as_bytes(), seen.fencing_token);
        self.end(&row).await.map_err(self.failed("force_release", key))
    }

    async fn close(&self) -> Result<()> {
        self.table.pool.log_out_if_unused().await;
        Ok(())
    }
}

impl MySql {
    /// The guarantees with the default options. An instance has the `request_limit` of its options. Its `node_failure`
    /// is [`NodeFailure::LosesLocks`] if the server does not write each commit to disk when the client connects.
    pub const GUARANTEES: Guarantees = Guarantees {
        exclusion: Exclusion::WhileLeaseHolds,
        fencing: Fencing::ServerClock,
        fair: false,
        reentrant: false,
        idempotent_acquire: true,
        release_check: OwnerCheck::Atomic,
        renew_check: OwnerCheck::Atomic,
        frees_after_crash: true,
        trusts_client_clock: false,
        wake_up: WakeUp::Poll,
        node_failure: NodeFailure::KeepsLocks,
        expiry: Expiry::Entry,
        outlives_client: true,
        // A shorter lease would leave the holder almost no time after a round trip.
        min_ttl: Duration::from_millis(100),
        ttl_step: Duration::from_micros(1),
        request_limit: MySqlOptions::REQUEST_TIMEOUT,
    };

    /// Connects to `url`, such as `mysql://user:password@host:3306/database`, with the default options. The scheme may
    /// also be `mariadb`, and the parameters are those of sqlx.
    ///
    /// # Errors
    ///
    /// `InvalidInput` if the URL or an option is invalid. `Unavailable` if the server cannot be reached, or is not the
    /// primary. `Rejected` if it refuses the login, or if the server or the table is unsafe. A missing table is no
    /// error here, so that you can [migrate](Self::migrate).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: a connection that has been opened is closed.
    pub async fn connect(url: &str) -> Result<Self> {
        Self::connect_with(url, MySqlOptions::new()).await
    }

    /// Like [`connect`](Self::connect), with options.
    ///
    /// # Errors
    ///
    /// As for [`connect`](Self::connect).
    ///
    /// # Cancel safety
    ///
    /// As for [`connect`](Self::connect).
    pub async fn connect_with(url: &str, options: MySqlOptions) -> Result<Self> {
        Self::open(Source::parse(url)?, options).await
    }

    /// Logs in as `pool` does, with the connect options that it has at each login. The locks have connections of their
    /// own, so they never wait for the program's queries, and do not run the pool's `after_connect`.
    ///
    /// # Errors
    ///
    /// As for [`connect`](Self::connect).
    ///
    /// # Cancel safety
    ///
    /// As for [`connect`](Self::connect).
    pub async fn from_pool(pool: &MySqlPool, options: MySqlOptions) -> Result<Self> {
        Self::open(Source::Pool(pool.clone()), options).await
    }

    /// Creates the table if it is missing. Call it when you set up a database. Only that needs the permission `CREATE`.
    /// Several clients may call it at once.
    ///
    /// **Do not call it at each start.** If the table is dropped, its holders work on until their next renewal, and a
    /// new table would grant their locks again. So a client that has found its table dropped waits one ttl before it
    /// takes a lock. This call ends that wait.
    ///
    /// # Errors
    ///
    /// As for [`connect`](Self::connect).
    ///
    /// # Cancel safety
    ///
    /// The table may or may not have been created.
    pub async fn migrate(&self) -> Result<()> {
        self.table.migrate().await.map_err(|failure| self.table.explain(&failure, "migrate"))
    }

    /// Returns the statement of [`migrate`](Self::migrate), for your own migration tool.
    #[must_use]
    pub fn migration(&self) -> String {
        self.table.definition() + ";\n"
    }

    async fn open(source: Source, options: MySqlOptions) -> Result<Self> {
        let table = Table::new(options.table(), Pool::new(Server::new(source, &options)?, &options));
        let lossy_setting = table.open().await.map_err(|failure| table.explain(&failure, "connect"))?;
        let node_failure = if lossy_setting.is_some() { NodeFailure::LosesLocks } else { NodeFailure::KeepsLocks };
        let guarantees = Guarantees { node_failure, request_limit: options.request_limit, ..Self::GUARANTEES };
        Ok(Self { table, guarantees })
    }

    /// Whether a request has failed because the table is gone, and with it all locks.
    fn is_dropped(&self, failure: &Failure) -> bool {
        failure.lacks_table() && self.table.presence.has_seen_tables()
    }

    fn failed(&self, operation: &'static str, key: &LockKey) -> impl FnOnce(Failure) -> Error {
        move |failure| self.table.explain(&failure, operation).with_key(key)
    }
}

fn inspection_of(row: &MySqlRow) -> Result<Inspection, Failure> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let mut inspection = Inspection::default();
    inspection.held = true;
    inspection.holder = Some(text(row.try_get("claim")?));
    inspection.label = row.try_get::<Option<&[u8]>, _>("label")?.map(text);
    inspection.fencing_token = Some(FencingToken::new(row.try_get_unchecked("token")?));
    inspection.remaining = Some(Duration::from_micros(row.try_get_unchecked("remaining")?));
    Ok(inspection)
}
