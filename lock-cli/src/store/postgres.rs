//! Locks in PostgreSQL.

use std::error::Error as _;
use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::Backend;
use lock_core::{Error, LockKey, Result};
use lock_postgres::{Lease, LeaseOptions};

use crate::failure::Failure;
use crate::store::url::Url;

/// What lock-postgres reads from the URL by itself.
const OF_THE_CLIENT: &[&str] = &["sslmode", "sslrootcert", "sslcert", "sslkey", "application_name"];

/// A PostgreSQL server, and the names of our tables there.
#[derive(Clone)]
pub(crate) struct Postgres {
    /// For lock-postgres. It may contain a password.
    pub(crate) url: String,
    pub(crate) options: LeaseOptions,
}

impl Postgres {
    pub(super) fn read(mut url: Url, connect_limit: Duration) -> std::result::Result<Self, Failure> {
        url.take_strategy(&["lease"], "postgres-")?;
        let mut options = LeaseOptions::new().with_connect_limit(connect_limit);
        if let Some(prefix) = url.take("prefix") {
            options = options.with_prefix(prefix);
        }
        if let Some(schema) = url.take("schema") {
            options = options.with_schema(schema);
        }
        if let Some(retention) = url.take_duration("retention")? {
            options = options.with_retention(retention);
        }
        match url.take("pooler").as_deref() {
            None | Some("false") => {}
            Some("true") => options = options.with_pooler(true),
            Some(_) => {
                let message = "the URL of the store has an unknown value of `pooler`; write true if PgBouncer or \
                               another pooler is in front of the server, or false";
                return Err(Failure::usage(message));
            }
        }
        url.check_parameters(
            OF_THE_CLIENT,
            "prefix, schema, pooler, retention, sslmode, sslrootcert, application_name",
        )?;
        if url.hosts.len() > 1 {
            let message = "postgres:// is for one server; write the address that always belongs to the primary";
            return Err(Failure::usage(message));
        }
        Ok(Self { url: url.with_password(), options })
    }

    /// Connects, and creates the tables if they are missing: a user of `hasp` may have no other tool for this.
    pub(super) async fn connect(&self) -> Result<Arc<dyn Backend>> {
        let lease = Lease::connect_with(&self.url, self.options.clone()).await?;
        let any = LockKey::new("hasp").expect("the name is short");
        match lease.inspect(&any).await {
            Err(error) if lacks_tables(&error) => lease.migrate().await?,
            found => drop(found?),
        }
        Ok(Arc::new(lease))
    }
}

/// Whether the server knows no such table (42P01) or, through a pooler, no such function (42883).
fn lacks_tables(error: &Error) -> bool {
    let refusal = error.source().and_then(|source| source.downcast_ref::<sqlx::Error>());
    let code = refusal.and_then(sqlx::Error::as_database_error).and_then(sqlx::error::DatabaseError::code);
    matches!(code.as_deref(), Some("42P01" | "42883"))
}
