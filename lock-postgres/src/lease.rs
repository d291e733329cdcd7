mod acquisition;
mod backend;
mod blockers;
mod migration;
mod statements;
mod upkeep;
mod wake_ups;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::{Exclusion, Expiry, Fencing, Guarantees, NodeFailure, OwnerCheck, WakeUp};
use lock_core::{LockKey, Release, Result};
use sqlx::{PgPool, Row as _};

use self::blockers::Blockers;
use self::statements::Statements;
use self::upkeep::{RETENTIONS, Upkeep};
use self::wake_ups::WakeUps;
use crate::error::{self, Failure, explain, invalid};
use crate::fence::FenceFunction;
use crate::wire::connections::{Answer, Connections};
use crate::wire::login::{Limits, Server};
use crate::wire::names::Names;
use crate::wire::statement::Statement;
use crate::wire::value::Value;
use crate::{LeaseOptions, ttl};

const NAME: &str = "postgres-lease";

/// Keeps each lock as a row of a table in PostgreSQL.
///
/// If the data that the lock protects is in the same database, [`FenceTransaction`](crate::FenceTransaction) makes sure
/// that only the holder of the lock can write it.
///
/// # Tables
///
/// - `hasp_lease` has one row for each lock that was used within the [retention](field@LeaseOptions::retention): its
///   name, the claim that holds it, the fencing token, the end of the lease and the label.
/// - `hasp_waiter` has one row for each waiter, so that a release wakes only the next one.
///
/// [`migrate`](Lease::migrate) creates them, with functions for fenced transactions and for clients behind a pooler.
/// [`LeaseOptions`] can change the prefix `hasp` and the schema.
///
/// # Rights
///
/// A user of locks needs SELECT, INSERT, UPDATE and DELETE on both tables. A user that only fences transactions needs
/// SELECT and UPDATE on `hasp_lease`. The user that creates the tables needs CREATE on the schema. Since PostgreSQL 15,
/// only the owner of the database has it on the schema `public`.
///
/// # Connections
///
/// Locks have their own connections: up to four for acquisitions and releases
/// ([`LeaseOptions::connections`](field@LeaseOptions::connections)), one more for renewals, and one for the messages
/// that wake waiters. A renewal takes any of the first five that works, so it needs no new login. A program with several
/// tokio runtimes has them for each of these.
///
/// # Examples
///
/// ```no_run
/// # async fn example() -> lock_core::Result<()> {
/// use lock_core::Locks;
/// use lock_postgres::Lease;
///
/// let lease = Lease::connect("postgres://app:password@db.internal/shop").await?;
/// lease.migrate().await?;
/// let locks = Locks::new(lease);
/// let guard = locks.lock("orders/42")?.acquire().await?;
/// println!("fencing token: {:?}", guard.fencing_token());
/// guard.release().await?;
/// # Ok(())
/// # }
/// ```
pub struct Lease {
    names: Names,
    statements: Arc<Statements>,
    connections: Arc<Connections>,
    /// `None` through a pooler, which delivers no messages.
    wake_ups: Option<WakeUps>,
    poll_interval: Duration,
    /// What a grant needs for `fenced`.
    fence: Arc<FenceFunction>,
    upkeep: Arc<Upkeep>,
}

impl Lease {
    /// The guarantees with the default options.
    #[doc(hidden)]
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
        wake_up: WakeUp::Queue,
        node_failure: NodeFailure::KeepsLocks,
        expiry: Expiry::Entry,
        outlives_client: true,
        min_ttl: ttl::MIN,
        ttl_step: Duration::from_micros(1),
        request_limit: LeaseOptions::REQUEST_LIMIT,
    };

    /// The statements, to measure what the rest costs.
    #[doc(hidden)]
    pub const ACQUIRE: &str = include_str!("sql/acquire.sql");
    #[doc(hidden)]
    pub const RENEW: &str = include_str!("sql/renew.sql");
    #[doc(hidden)]
    pub const RELEASE: &str = include_str!("sql/release.sql");

    /// Connects to the server at `url`, such as `postgres://user:password@host:5432/database`, with the default options.
    ///
    /// # Errors
    ///
    /// As for [`connect_with`](Lease::connect_with).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is kept.
    pub async fn connect(url: &str) -> Result<Self> {
        Self::connect_with(url, LeaseOptions::new()).await
    }

    /// Connects to the server at `url` with `options`.
    ///
    /// # Errors
    ///
    /// - `InvalidInput` if the URL or an option is not valid, or if the address belongs to a pooler and
    ///   [`LeaseOptions::pooler`] is not set.
    /// - `Unavailable` if the server does not answer, or is a replica.
    /// - `Rejected` if the server refuses the user, the password or the database.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is kept.
    pub async fn connect_with(url: &str, options: LeaseOptions) -> Result<Self> {
        Self::new(Server::At(error::server(url, NAME)?.into()), options).await
    }

    /// Keeps locks on the server of a pool that the program already has. The locks get connections of their own with the
    /// same settings, so requests that hold all connections of the pool while they wait for a lock cannot prevent its
    /// renewal or release. Each new one uses the latest options of the pool (`set_connect_options`), but not its
    /// `after_connect`.
    ///
    /// # Errors
    ///
    /// As for [`connect_with`](Lease::connect_with).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is kept.
    pub async fn from_pool(pool: &PgPool, options: LeaseOptions) -> Result<Self> {
        Self::new(Server::Of(pool.clone()), options).await
    }

    async fn new(server: Server, options: LeaseOptions) -> Result<Self> {
        let LeaseOptions {
            prefix,
            schema,
            request_limit,
            connect_limit,
            connections,
            pooler,
            poll_interval,
            retention,
        } = options;
        if request_limit.is_zero() || connect_limit.is_zero() || connections == 0 {
            let message = "`request_limit`, `connect_limit` or `connections` is zero; leave it out or set it higher";
            return Err(invalid("connect", message));
        }
        if !RETENTIONS.contains(&retention) {
            let message = format!("a retention of {retention:?} is not valid; use one from a minute to a year");
            return Err(invalid("connect", message));
        }
        let limits = Limits { request: request_limit, connect: connect_limit.max(request_limit) };
        let names = Names::new(&prefix, schema.as_deref())?;
        let statements = Arc::new(Statements::new(&names, str::to_owned));
        let fence = Arc::new(FenceFunction::new(&names));
        let wake_ups = (!pooler).then(|| WakeUps::new(server.clone(), names.channel(), limits));
        let connections = Arc::new(Connections::new(server.clone(), pooler, connections, limits));
        connections.check().await.map_err(|failure| error::explain_connect(failure, NAME, &server.options()))?;
        let upkeep = Upkeep::new(Arc::clone(&connections), Arc::clone(&statements), retention);
        let lease = Self { names, statements, connections, wake_ups, poll_interval, fence, upkeep };
        lease.find_function().await.map_err(|failure| error::explain_connect(failure, NAME, &server.options()))?;
        lease.upkeep.run_at_start().await;
        Ok(lease)
    }

    /// Finds out whether acquisitions through a pooler can call their function, which version 0.1.0 does not create.
    async fn find_function(&self) -> Result<(), Failure> {
        if self.connections.has_pooler() {
            let schema = [Value::Optional(self.names.schema())];
            let Answer { rows, .. } = self.connections.run(&self.statements.callable, &schema).await?;
            self.statements.acquire.set_callable(!rows.is_empty());
        }
        Ok(())
    }

    /// Creates the tables and functions, if they are missing. It may be called each time the program starts, also by
    /// several clients at once. If there is nothing to do, it needs no right. Otherwise the user needs the right to
    /// create tables in the schema, and must own those that exist.
    ///
    /// To create them with other tools, use the SQL of [`migration`](Lease::migration).
    ///
    /// # Errors
    ///
    /// - `Rejected` if the user lacks a right.
    /// - `Rejected` if the tables exist only outside the `search_path`, and neither the options nor the `search_path`
    ///   name a schema for a second set. Clients of different sets do not exclude each other.
    /// - Otherwise as for [`connect_with`](Lease::connect_with).
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, either everything was created or nothing.
    pub async fn migrate(&self) -> Result<()> {
        let explain = |failure| explain(failure, NAME, "migrate");
        self.connections.execute(&self.migration()).await.map_err(explain)?;
        self.find_function().await.map_err(explain)
    }

    /// Returns the SQL that [`migrate`](Lease::migrate) runs.
    #[must_use]
    pub fn migration(&self) -> String {
        migration::sql(&self.statements, &self.names, self.connections.has_pooler())
    }

    /// Deletes the rows of locks that nobody has held within the retention, as this client does once a minute.
    #[doc(hidden)]
    pub async fn sweep(&self) -> Result<()> {
        self.upkeep.run().await.map_err(|failure| explain(failure, NAME, "sweep"))
    }

    /// Changes the SQL of the statements, also through a pooler. The lab of faults tests that it detects wrong ones.
    #[doc(hidden)]
    #[must_use]
    pub fn with_statements(mut self, change: impl FnMut(&str) -> String) -> Self {
        let changed = Statements::new(&self.names, change);
        changed.acquire.set_callable(self.statements.acquire.is_callable());
        self.statements = Arc::new(changed);
        self.upkeep = self.upkeep.with_statements(Arc::clone(&self.statements));
        self
    }

    fn blockers(&self) -> Blockers<'_> {
        Blockers { connections: &self.connections, statements: &self.statements }
    }

    async fn leave(&self, key: &LockKey, id: &str, operation: &'static str) -> Result<()> {
        let values = [Value::Text(key.as_str()), Value::Text(id)];
        let left = self.connections.run(&self.statements.leave, &values).await;
        left.map_err(|failure| explain(failure, NAME, operation).with_key(key))?;
        Ok(())
    }

    /// Releases the lock if `id` holds it.
    async fn free(&self, key: &LockKey, id: &str, operation: &'static str) -> Result<Release> {
        let values = [Value::Text(key.as_str()), Value::Text(id)];
        let released = self.run_release(&self.statements.release, &values).await;
        released.map_err(|failure| explain(failure, NAME, operation).with_key(key))
    }

    async fn run_release(&self, statement: &Statement, values: &[Value<'_>]) -> Result<Release, Failure> {
        let answer = self.connections.run(statement, values).await?;
        let Some(row) = answer.rows.first() else {
            return if answer.is_repeated { Err(Failure::Repeated(None)) } else { Ok(Release::NotHeld) };
        };
        let was_held = row.try_get("was_held").map_err(Failure::Request)?;
        self.upkeep.run_if_due(1);
        Ok(if was_held { Release::Released } else { Release::NotHeld })
    }
}

impl fmt::Debug for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lease")
            .field("connections", &self.connections)
            .field("names", &self.names)
            .finish_non_exhaustive()
    }
}
