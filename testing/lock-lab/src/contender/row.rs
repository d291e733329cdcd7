//! A counter in the database that also has the locks. A holder writes to it in a transaction.

use lock_core::LockGuard;
use lock_stores::client;
use lock_testkit::fault::Proxy;
use serde::{Deserialize, Serialize};

use crate::failure::Failure;
use crate::strategy::address::host_in;
use crate::strategy::kind::Store;

/// A row of the table `guarded`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Row {
    pub(crate) url: String,
    pub(crate) name: String,
    /// Whether the transaction checks the lock.
    pub(crate) fenced: bool,
}

impl Row {
    /// The SQL that creates the row.
    pub(crate) fn creation(&self) -> String {
        format!(
            "CREATE TABLE IF NOT EXISTS guarded (name text PRIMARY KEY, value bigint, writes bigint); \
             INSERT INTO guarded VALUES ('{}', 0, 0)",
            self.name
        )
    }

    pub(super) fn through(&self, proxy: &Proxy) -> Self {
        let mut row = self.clone();
        row.url.replace_range(host_in(&self.url), &proxy.addr().to_string());
        row
    }

    pub(super) async fn read(&self) -> Result<u64, Failure> {
        let read = format!("SELECT value FROM guarded WHERE name = '{}'", self.name);
        Ok(client(Store::Postgres)?.database()?.read(&self.url, &read).await?.try_into()?)
    }

    /// Writes in a transaction of its own. Returns whether it was committed.
    pub(super) async fn write(&self, value: u64, guard: &LockGuard) -> Result<bool, Failure> {
        let write = format!("UPDATE guarded SET value = {value}, writes = writes + 1 WHERE name = '{}'", self.name);
        client(Store::Postgres)?.database()?.write(&self.url, &write, guard, self.fenced).await
    }
}
