//! Hooks for the fault lab and the tests. They may change in any release.

use std::sync::Arc;
use std::time::Duration;

use crate::Advisory;
use crate::error::explain;
use crate::lease::statements::Statements;
use crate::lease::upkeep::Upkeep;
use crate::lease::{Lease, NAME};

/// The statement that acquires a lock. The benchmarks run the statements directly, to measure the library's overhead.
pub const ACQUIRE: &str = include_str!("sql/acquire.sql");
/// The statement that renews leases.
pub const RENEW: &str = include_str!("sql/renew.sql");
/// The statement that releases a lock.
pub const RELEASE: &str = include_str!("sql/release.sql");

/// Deletes the rows of locks that nobody has held within the retention, as the client does once a minute.
pub async fn sweep(lease: &Lease) -> lock_core::Result<()> {
    lease.table.upkeep.run().await.map_err(|failure| explain(failure, NAME, "sweep"))
}

/// Rewrites the SQL of the statements, even behind a pooler. The lab uses it to check that it detects broken SQL.
#[must_use]
pub fn with_statements(mut lease: Lease, change: impl FnMut(&str) -> String) -> Lease {
    let changed = Statements::new(&lease.names, change);
    let table = &mut lease.table;
    changed.acquire.set_callable(table.statements.acquire.is_callable());
    changed.release.set_callable(table.statements.release.is_callable());
    table.statements = Arc::new(changed);
    table.upkeep = Upkeep::new(Arc::clone(&table.connections), Arc::clone(&table.statements), table.upkeep.retention);
    lease
}

/// Gives `Advisory` a fixed request timeout in place of its default, which a test on a busy machine could reach.
#[must_use]
pub fn with_request_limit(advisory: Advisory, limit: Duration) -> Advisory {
    advisory.with_request_limit(limit)
}
