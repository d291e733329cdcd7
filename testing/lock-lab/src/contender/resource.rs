//! The resource that a lock guards: a counter in a real store, which may check fencing tokens.

use std::time::Duration;

use lock_core::FencingToken;
use lock_testkit::fault::Proxy;
use lock_testkit::history::{Actor, Hold};
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Script};
use rusqlite::Connection;
use serde::{Deserialize, Serialize};

use super::row::Row;
use crate::failure::Failure;

/// The table with the one row that all contenders write.
const SQLITE_TABLE: &str =
    "CREATE TABLE IF NOT EXISTS guarded (id INTEGER PRIMARY KEY, value INTEGER NOT NULL, fence INTEGER NOT NULL)";
const SQLITE_ROW: &str = "INSERT OR IGNORE INTO guarded VALUES (1, 0, 0)";
const SQLITE_READ: &str = "SELECT value FROM guarded WHERE id = 1";
const SQLITE_WRITE: &str = "UPDATE guarded SET value = ?1 WHERE id = 1";
/// The statement from `docs/safety.md`. It changes no row if a later holder has already written.
const SQLITE_WRITE_FENCED: &str = "UPDATE guarded SET value = ?1, fence = ?2 WHERE id = 1 AND fence <= ?2";

/// The same check for a hash in Redis.
const REDIS_WRITE_FENCED: &str = r"
local fence = tonumber(redis.call('HGET', KEYS[1], 'fence') or '0')
if tonumber(ARGV[2]) < fence then return 0 end
redis.call('HSET', KEYS[1], 'value', ARGV[1], 'fence', ARGV[2])
return 1
";

/// Counts the writes and returns the number of this one, or 0 if it refuses the write. A token of 0 means that the
/// resource does not check tokens.
const REDIS_WRITE_COUNTED: &str = r"
local fence = tonumber(redis.call('HGET', KEYS[1], 'fence') or '0')
if tonumber(ARGV[1]) > 0 then
    if tonumber(ARGV[1]) < fence then return 0 end
    redis.call('HSET', KEYS[1], 'fence', ARGV[1])
end
return redis.call('HINCRBY', KEYS[1], 'writes', 1)
";

/// A resource that a lock guards. If `fenced` is set, it checks fencing tokens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Resource {
    /// A row of a SQLite table.
    Sqlite { file: String, fenced: bool },
    /// A hash of Redis.
    Redis { url: String, key: String, fenced: bool },
    /// A row in the database that also has the locks.
    Row(Row),
}

impl Resource {
    /// Its name in the history: the path of the file, or the key of the hash.
    pub(crate) fn name(&self) -> &str {
        match self {
            Self::Sqlite { file, .. } => file,
            Self::Redis { key, .. } => key,
            Self::Row(row) => &row.name,
        }
    }

    /// The same resource, reached through a proxy that can delay the write.
    pub(crate) fn through(&self, proxy: &Proxy) -> Self {
        match self {
            Self::Sqlite { .. } => self.clone(),
            Self::Redis { key, fenced, .. } => {
                Self::Redis { url: format!("redis://{}", proxy.addr()), key: key.clone(), fenced: *fenced }
            }
            Self::Row(row) => Self::Row(row.through(proxy)),
        }
    }

    const fn is_fenced(&self) -> bool {
        match self {
            Self::Sqlite { fenced, .. } | Self::Redis { fenced, .. } => *fenced,
            // Its transaction checks the lock itself.
            Self::Row(_) => false,
        }
    }

    /// Reads the counter; zero before the first write.
    pub(crate) async fn read(&self, actor: &Actor) -> Result<u64, Failure> {
        let value = match self {
            Self::Sqlite { file, .. } => open(file)?.query_row(SQLITE_READ, [], |row| row.get(0))?,
            Self::Redis { url, key, .. } => {
                let mut redis = connect(url).await?;
                let value: Option<u64> = redis::cmd("HGET").arg(key).arg("value").query_async(&mut redis).await?;
                value.unwrap_or(0)
            }
            Self::Row(row) => row.read().await?,
        };
        actor.read(self.name(), value);
        Ok(value)
    }

    /// Writes as the holder of a lock, and records the number that the resource gives the write. Only a hash in Redis
    /// numbers its writes.
    pub(super) async fn write_held(&self, hold: &Hold, token: Option<FencingToken>) -> Result<bool, Failure> {
        let Self::Redis { url, key, fenced } = self else { return Err("a table does not number its writes".into()) };
        let token = match token {
            Some(token) if *fenced => token.value(),
            None if *fenced => return Err("the resource requires a fencing token, and the lock has none".into()),
            _ => 0,
        };
        let mut redis = connect(url).await?;
        let script = Script::new(REDIS_WRITE_COUNTED);
        let position: u64 = script.key(key).arg(token).invoke_async(&mut redis).await?;
        if position > 0 {
            hold.wrote_as(key.as_str(), position);
        } else {
            hold.wrote(key.as_str(), false);
        }
        Ok(position > 0)
    }

    /// Writes, and returns whether the write was accepted. A resource that checks tokens requires one.
    pub(crate) async fn write(&self, actor: &Actor, value: u64, token: Option<FencingToken>) -> Result<bool, Failure> {
        if !self.is_fenced() {
            match self {
                Self::Sqlite { file, .. } => drop(open(file)?.execute(SQLITE_WRITE, [value])?),
                Self::Redis { url, key, .. } => {
                    let mut redis = connect(url).await?;
                    redis::cmd("HSET").arg(key).arg("value").arg(value).exec_async(&mut redis).await?;
                }
                Self::Row(_) => return Err("only the holder of a lock writes to this row".into()),
            }
            actor.wrote(self.name(), value);
            return Ok(true);
        }
        let token = token.ok_or("the resource requires a fencing token, and the lock has none")?;
        let accepted = match self {
            Self::Sqlite { file, .. } => open(file)?.execute(SQLITE_WRITE_FENCED, [value, token.value()])? == 1,
            Self::Redis { url, key, .. } => {
                let mut redis = connect(url).await?;
                let script = Script::new(REDIS_WRITE_FENCED);
                script.key(key).arg(value).arg(token.value()).invoke_async::<u64>(&mut redis).await? == 1
            }
            Self::Row(_) => return Err("only the holder of a lock writes to this row".into()),
        };
        actor.wrote_fenced(self.name(), token, accepted);
        Ok(accepted)
    }
}

async fn connect(url: &str) -> Result<MultiplexedConnection, Failure> {
    // No timeout, because a scenario may delay a write in the network for any time.
    let config = AsyncConnectionConfig::new().set_response_timeout(None).set_connection_timeout(None);
    Ok(redis::Client::open(url)?.get_multiplexed_async_connection_with_config(&config).await?)
}

fn open(file: &str) -> Result<Connection, Failure> {
    let table = Connection::open(file)?;
    table.busy_timeout(Duration::from_secs(10))?;
    table.execute(SQLITE_TABLE, [])?;
    table.execute(SQLITE_ROW, [])?;
    Ok(table)
}
