//! PostgreSQL.

mod floor;
mod mutants;

use std::sync::Arc;

use futures_util::future::BoxFuture;
use lock_core::backend::{Backend, Guarantees, async_trait};
use lock_core::{ErrorKind, LockGuard, Result};
use lock_postgres::{Advisory, FenceTransaction, Lease, LeaseOptions, was_idle_too_long};
use sqlx::postgres::PgConnectOptions;
use sqlx::{ConnectOptions as _, Connection as _, Executor as _, PgConnection};

use self::floor::PostgresRows;
use crate::Failure;
use crate::address::with_setting;
use crate::client::{Client, Database, Description, Durability};
use crate::endpoint::Endpoint;
use crate::kind::Kind;
use crate::mutant::Mutant;
use crate::yardstick::Floor;

pub(crate) struct PostgresClient;

#[async_trait]
impl Client for PostgresClient {
    fn guarantees(&self, kind: Kind) -> Guarantees {
        match kind {
            Kind::PostgresAdvisory => Advisory::GUARANTEES,
            Kind::PostgresLease => Lease::GUARANTEES,
            other => unreachable!("{other:?} is not on PostgreSQL"),
        }
    }

    async fn connect(&self, kind: Kind, at: &Endpoint) -> Result<Arc<dyn Backend>> {
        Ok(match kind {
            Kind::PostgresAdvisory => Arc::new(advisory(at).await?),
            Kind::PostgresLease => Arc::new(lease(at).await?),
            other => unreachable!("{other:?} is not on PostgreSQL"),
        })
    }

    async fn floor(&self, at: &Endpoint) -> Result<Arc<dyn Floor>, Failure> {
        Ok(Arc::new(PostgresRows::connect(at).await?))
    }

    async fn describe(&self, urls: &[String]) -> Option<Description> {
        // The version without what a distribution has added to it.
        const SETTINGS: &str = "SELECT split_part(current_setting('server_version'), ' ', 1), \
                                current_setting('fsync'), current_setting('synchronous_commit')";

        let mut connection = log_in(urls.first()?).await.ok()?;
        let (version, fsync, commit): (String, String, String) =
            sqlx::query_as(SETTINGS).fetch_one(&mut connection).await.ok()?;
        let settings = format!("fsync={fsync}, synchronous_commit={commit}");
        let durability = Some(Durability { synced: fsync == "on" && commit != "off", settings });
        Some(Description { software: "PostgreSQL", version, durability })
    }

    /// Creates the schema in which the run keeps everything. Connects with the strategy first, because its errors say
    /// what to do.
    async fn prepare(&self, urls: &[String], run: &str) -> Result<(), Failure> {
        let url = &urls[0];
        drop(Lease::connect(url).await?);
        let create = format!("CREATE SCHEMA \"{run}\"");
        let created = log_in(url).await?.execute(create.as_str()).await;
        created.map(drop).map_err(|error| {
            format!("postgres: cannot create a schema ({error}); grant the user the permission CREATE on the database")
                .into()
        })
    }

    /// Removes the schema of the run with everything in it. Returns 1, or 0 if there is no such schema.
    async fn remove(&self, urls: &[String], run: &str) -> Result<usize, Failure> {
        let mut connection = log_in(&urls[0]).await?;
        let find = sqlx::query("SELECT FROM pg_namespace WHERE nspname = $1").bind(run);
        let found = find.fetch_all(&mut connection).await?.len();
        connection.execute(format!("DROP SCHEMA IF EXISTS \"{run}\" CASCADE").as_str()).await?;
        Ok(found)
    }

    fn mutants(&self) -> &'static [Mutant] {
        mutants::ALL
    }

    fn database(&self) -> Result<&dyn Database, Failure> {
        Ok(self)
    }
}

#[async_trait]
impl Database for PostgresClient {
    async fn begin(&self, url: &str, sql: &str) -> Result<Box<dyn Send>, Failure> {
        let mut connection = log_in(url).await?;
        connection.execute(format!("BEGIN; {sql}").as_str()).await?;
        Ok(Box::new(connection))
    }

    async fn read(&self, url: &str, sql: &str) -> Result<i64, Failure> {
        let mut connection = log_in(url).await?;
        Ok(sqlx::query_scalar(sql).fetch_one(&mut connection).await?)
    }

    async fn write(&self, url: &str, sql: &str, guard: &LockGuard, fenced: bool) -> Result<bool, Failure> {
        let mut connection = log_in(url).await?;
        let mut transaction = if fenced {
            match guard.begin_fenced(&mut connection).await {
                Err(error) if error.kind() == ErrorKind::Lost => return Ok(false),
                begun => begun?,
            }
        } else if guard.is_held() {
            connection.begin().await?
        } else {
            return Ok(false);
        };
        // A transaction with a failed statement cannot be committed.
        if transaction.execute(sql).await.is_err() {
            return Ok(false);
        }
        match transaction.commit().await {
            Err(error) if was_idle_too_long(&error) => Ok(false),
            committed => Ok(committed.map(|()| true)?),
        }
    }

    async fn write_then_fence(
        &self,
        url: &str,
        sql: &str,
        guard: &LockGuard,
        pause: BoxFuture<'_, ()>,
    ) -> Result<(), Failure> {
        let mut connection = log_in(url).await?;
        let mut transaction = connection.begin().await?;
        transaction.execute(sql).await?;
        let fenced = guard.fenced(&mut transaction).await;
        pause.await;
        transaction.commit().await?;
        Ok(fenced?)
    }
}

/// A connection without `extra_float_digits`, which a pooler refuses.
async fn log_in(url: &str) -> sqlx::Result<PgConnection> {
    url.parse::<PgConnectOptions>()?.extra_float_digits(None).connect().await
}

/// The server ends an idle session. Otherwise a client that has stopped would keep its lock for ever.
async fn advisory(at: &Endpoint) -> Result<Advisory> {
    let Some(session) = at.session else { return Advisory::connect(at.url()).await };
    Advisory::connect(&with_setting(at.url(), "idle_session_timeout", &session.as_millis().to_string())).await
}

async fn lease(at: &Endpoint) -> Result<Lease> {
    let options = at.limited(LeaseOptions::new(), LeaseOptions::with_request_limit).with_pooler(at.pooler);
    let lease = Lease::connect_with(at.url(), options).await?;
    if !at.is_migrated {
        lease.migrate().await?;
    }
    Ok(lease)
}
