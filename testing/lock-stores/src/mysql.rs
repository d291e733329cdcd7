//! MySQL and MariaDB.

use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::{Backend, Guarantees, async_trait};
use lock_mysql::sqlx::mysql::MySqlConnectOptions;
use lock_mysql::sqlx::{self, ConnectOptions as _, Executor as _, MySqlConnection};
use lock_mysql::{MySql, MySqlOptions};
use tokio::sync::Mutex;

use crate::Failure;
use crate::client::{Client, Description, Durability};
use crate::endpoint::Endpoint;
use crate::kind::Kind;
use crate::yardstick::Floor;

/// As in `lock-mysql/src/table.rs`.
const NOW: &str = "TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6))";
const WRITABLE: &str = "EXP(1000 * (CONCAT(@@global.read_only) NOT IN ('0', 'OFF')))";

/// As in `lock-mysql/src/settings.rs`.
const SESSION: &str = "\
    SET NAMES utf8mb4, sql_mode = 'STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION', autocommit = 1, timestamp = DEFAULT,
        innodb_lock_wait_timeout = 1, lock_wait_timeout = 1, sql_select_limit = 18446744073709551615,
        sql_quote_show_create = 1;
    COMMIT AND NO CHAIN NO RELEASE;
    SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED";

/// The default of a lease.
const TTL: Duration = Duration::from_secs(30);

/// The ttl of the rows that are renewed. It must outlast the creation of all of them.
const HELD_TTL: Duration = Duration::from_secs(600);

pub(crate) struct MySqlClient;

#[async_trait]
impl Client for MySqlClient {
    fn guarantees(&self, _: Kind) -> Guarantees {
        MySql::GUARANTEES
    }

    async fn connect(&self, _: Kind, at: &Endpoint) -> lock_core::Result<Arc<dyn Backend>> {
        let options = at.limited(MySqlOptions::new(), MySqlOptions::with_request_limit);
        let backend = MySql::connect_with(at.url(), options).await?;
        if !at.is_migrated {
            backend.migrate().await?;
        }
        Ok(Arc::new(backend))
    }

    async fn floor(&self, at: &Endpoint) -> Result<Arc<dyn Floor>, Failure> {
        MySql::connect(at.url()).await?.migrate().await?;
        let mut connection = log_in(at.url()).await?;
        connection.execute(SESSION).await?;
        Ok(Arc::new(MySqlRows(Mutex::new(connection))))
    }

    async fn describe(&self, urls: &[String]) -> Option<Description> {
        const SETTINGS: &str = "SELECT VERSION(), CONCAT(@@innodb_flush_log_at_trx_commit)";

        let mut connection = log_in(urls.first()?).await.ok()?;
        let (version, flush): (String, String) = sqlx::query_as(SETTINGS).fetch_one(&mut connection).await.ok()?;
        let software = if version.contains("MariaDB") { "MariaDB" } else { "MySQL" };
        let settings = format!("innodb_flush_log_at_trx_commit={flush}");
        let durability = Some(Durability { synced: flush == "1", settings });
        Some(Description { software, version: version.split('-').next()?.to_owned(), durability })
    }

    async fn remove(&self, _: &[String], _: &str) -> Result<usize, Failure> {
        Err("only private servers are measured".into())
    }
}

/// The statements of `lock-mysql/src/mysql.rs`, as text on one connection. Tasks take turns.
struct MySqlRows(Mutex<MySqlConnection>);

#[async_trait]
impl Floor for MySqlRows {
    async fn pair(&self, name: &str, claim: &str) -> Result<(), Failure> {
        let mut connection = self.0.lock().await;
        let name = hex(name);
        let token = acquire(&mut connection, &name, claim, TTL).await?;
        let row = format!("name = {name} AND claim = '{claim}' AND token = {token}");
        let released = update(&mut connection, &format!("claim = '', expires = {NOW}"), &row).await?;
        if released == 1 { Ok(()) } else { Err("a raw lock was lost".into()) }
    }

    async fn request(&self, _: &str) -> Result<(), Failure> {
        Ok(self.0.lock().await.execute("SELECT 1").await.map(drop)?)
    }

    async fn hold(&self, names: &[String]) -> Result<(), Failure> {
        let mut connection = self.0.lock().await;
        // A commit for each row would wait for the disk each time.
        connection.execute("BEGIN").await?;
        for name in names {
            acquire(&mut connection, &hex(name), "raw", HELD_TTL).await?;
        }
        Ok(connection.execute("COMMIT").await.map(drop)?)
    }

    async fn renew(&self, names: &[String]) -> Result<(), Failure> {
        let list = Vec::from_iter(names.iter().map(|name| hex(name))).join(", ");
        let rows = format!("name IN ({list}) AND claim = 'raw'");
        let changes = format!("expires = GREATEST(expires, {NOW} + {})", HELD_TTL.as_micros());
        let renewed = update(&mut *self.0.lock().await, &changes, &rows).await?;
        if renewed == names.len() as u64 { Ok(()) } else { Err("a raw row ended before its renewal".into()) }
    }
}

async fn log_in(url: &str) -> sqlx::Result<MySqlConnection> {
    url.parse::<MySqlConnectOptions>()?.disable_statement_logging().connect().await
}

/// Returns the token. `name` is a literal.
async fn acquire(connection: &mut MySqlConnection, name: &str, claim: &str, ttl: Duration) -> Result<u64, Failure> {
    let micros = ttl.as_micros();
    let is_free = format!("(claim = '' OR expires <= {NOW})");
    let sql = format!(
        "INSERT INTO hasp_lease (name, claim, token, expires, label)
         VALUES ({name}, '{claim}', LAST_INSERT_ID({NOW}), IF({WRITABLE}, {NOW} + {micros}, NULL), NULL)
         ON DUPLICATE KEY UPDATE
            token = CASE WHEN {is_free} THEN LAST_INSERT_ID(GREATEST(token + 1, {NOW}))
                         WHEN claim = '{claim}' THEN LAST_INSERT_ID(token)
                         ELSE token + 0 * LAST_INSERT_ID(1) END,
            label = IF({is_free}, NULL, label),
            claim = IF({is_free}, '{claim}', claim),
            expires = IF({is_free} OR claim = '{claim}', GREATEST(expires, {NOW} + {micros}), expires)"
    );
    match connection.execute(sql.as_str()).await?.last_insert_id() {
        0 | 1 => Err("a raw lock was busy".into()),
        token => Ok(token),
    }
}

/// Changes those of `rows` whose lease has not ended, and returns their number.
async fn update(connection: &mut MySqlConnection, changes: &str, rows: &str) -> sqlx::Result<u64> {
    let sql = format!(
        "UPDATE hasp_lease FORCE INDEX (PRIMARY) SET {changes} WHERE {WRITABLE} AND expires > {NOW} AND ({rows})"
    );
    Ok(connection.execute(sql.as_str()).await?.rows_affected())
}

fn hex(text: &str) -> String {
    let mut literal = "X'".to_owned();
    for byte in text.bytes() {
        // Writing to a string cannot fail.
        let _ = write!(literal, "{byte:02x}");
    }
    literal + "'"
}
