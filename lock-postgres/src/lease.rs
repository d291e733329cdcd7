//! [`Lease`]: how it connects, migrates and inspects. Read [`algorithm`] first.

mod algorithm;
mod arrivals;
mod batch;
mod blockers;
mod migration;
mod presence;
mod renewals;
mod share;
pub(crate) mod statements;
pub(crate) mod upkeep;
pub(crate) mod wake_ups;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use std::{env, fmt};

use lock_core::backend::{
    Backend, Claim, Exclusion, Expiry, Fencing, Grant, Guarantees, Inspection, NodeFailure, OwnerCheck, Renew, Renewal,
    RequestLimit, Stop, Undone, WakeUp, async_trait,
};
use lock_core::{LockKey, Mode, Moment, Release, Result};
use sqlx::PgPool;

use self::algorithm::Table;
use self::arrivals::Arrivals;
use self::batch::{Batch, Step};
use self::presence::lacks_tables;
use self::renewals::Renewals;
use self::share::is_group;
use self::statements::Statements;
use self::upkeep::{Upkeep, VALID_RETENTIONS};
use self::wake_ups::WakeUps;
use crate::LeaseOptions;
use crate::error::{self, Failure, explain, invalid};
use crate::fence::FenceFunction;
use crate::wire::connections::{Answer, Connections};
use crate::wire::names::Names;
use crate::wire::row::{duration, token};
use crate::wire::server::{Server, Source};
use crate::wire::value::Value;

pub(crate) const NAME: &str = "postgres-lease";

/// Keeps each lock as a row of a table in PostgreSQL.
///
/// If the data that the lock protects is in the same database, a [fenced transaction](crate::FenceTransaction) stops a
/// holder that has lost the lock from writing. The front page lists [the guarantees](crate#guarantees).
///
/// # Tables
///
/// - `hasp_lease` has one row for each lock that was used within the [retention](field@LeaseOptions::retention): its
///   name, the claim that holds it, the fencing token, the expiry time and the label. Each reader and each permit has
///   an additional row while it holds the lock.
/// - `hasp_waiter` has one row for each waiter, so that a release wakes only the next one.
///
/// Only [`migrate`](Lease::migrate) creates them, with functions for fenced transactions, for shared locks and
/// semaphores, and for clients behind a pooler. [`LeaseOptions`] can change the prefix `hasp` and the schema.
///
/// # Permissions
///
/// A user of locks needs SELECT, INSERT, UPDATE and DELETE on both tables. A user that only fences transactions needs
/// SELECT and UPDATE on `hasp_lease`. Both need USAGE on the schema, and EXECUTE on the functions, which they have by
/// default. The user that creates the tables needs CREATE on the schema. Since PostgreSQL 15, only the owner of the
/// database has it on the schema `public`.
///
/// # Connections
///
/// `Lease` opens its own connections for each tokio runtime: [up to four](field@LeaseOptions::connections) for
/// acquisitions and releases, one more for renewals, and one for the notifications that wake waiters. A renewal can use
/// any of the first five, so it does not depend on a new login.
///
/// While no synchronous replica answers, each grant that waits for its commit occupies a connection and locks its row.
/// Other clients wait for that commit until the request timeout, and then fail with `Unavailable`. So does `inspect`,
/// unless the name is new. A lock whose release cannot commit stays held until its lease expires.
///
/// # Keys in logs
///
/// `tokio-postgres` logs SQL, which may contain lock keys, at the level `debug`. `Lease` hides these messages from
/// `tracing` subscribers. If your keys are secret and your logger uses the crate `log`, set `tokio_postgres=info`.
///
/// # Examples
///
/// ```no_run
/// # async fn example() -> lock_core::Result<()> {
/// use lock_core::Locks;
/// use lock_postgres::Lease;
///
/// let lease = Lease::connect("postgres://app:password@db.internal/shop").await?;
/// let locks = Locks::new(lease);
/// let guard = locks.lock("orders/42")?.acquire().await?;
/// println!("fencing token: {:?}", guard.fencing_token());
/// guard.release().await?;
/// # Ok(())
/// # }
/// ```
pub struct Lease {
    pub(crate) names: Names,
    pub(crate) table: Table,
    /// Whether `close` logs out.
    pub(crate) logs_out: bool,
}

impl Lease {
    /// The guarantees with the default options. An instance has the `request_limit` of its options, and behind a
    /// [pooler](field@LeaseOptions::pooler) its `wake_up` is [`WakeUp::Poll`].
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
        // A shorter lease would leave the holder almost no time after a round trip.
        min_ttl: Duration::from_millis(100),
        ttl_step: Duration::from_micros(1),
        request_limit: LeaseOptions::REQUEST_TIMEOUT,
    };

    /// Connects to `url`, such as `postgres://user:password@host:5432/database`, with the default options.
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
    /// It accepts the URLs, connection strings and environment variables of `psql`. Each login reads `.pgpass` and the
    /// TLS files again.
    ///
    /// # Differences from `psql`
    ///
    /// These can lead to another server or other tables, so the client warns of them:
    ///
    /// - `PGHOSTADDR` does not override an explicit host, and `PGSERVICE` is not read.
    /// - If a URL names the server twice, a socket is preferred, and otherwise the last `host` or `hostaddr`.
    /// - `options` adds to `PGOPTIONS` instead of replacing it.
    ///
    /// The other differences:
    ///
    /// - An unsupported parameter, such as `sslcrl`, causes only a warning. `lock-any` and `hasp` refuse it.
    /// - `connect_timeout` can only lengthen [the connect timeout](field@LeaseOptions::connect_limit).
    /// - A `+` in a URL parameter is a space. Write `%2B` for a plus.
    /// - The files in `~/.postgresql` are not read. Name them in the URL.
    /// - rustls rejects X.509 version 1, P-521 keys, ECDSA signatures with SHA-512, and keys with a passphrase.
    /// - Only `channel_binding=require` enables channel binding. It fails if the server's certificate is signed with
    ///   RSA-PSS.
    /// - `sslmode=prefer` does not fall back to plain text after a failed TLS handshake.
    ///
    /// # TLS
    ///
    /// `sslrootcert` may name the server's self-signed certificate. `sslrootcert=system` means `verify-full` with the
    /// system's CAs. With `require`, a file that is missing at startup turns the check off, with a warning.
    ///
    /// The client normally connects with `tokio-postgres`. It uses sqlx, with the limits that
    /// [`from_pool`](Lease::from_pool) lists, in two cases:
    ///
    /// - Your program enables TLS in sqlx, but not this crate's feature `tls`.
    /// - The server's `scram_iterations` was above 100,000 when the password was set. A file in `sslrootcert` then
    ///   implies `verify-full`.
    ///
    /// # Several hosts
    ///
    /// The client uses the primary, and must be able to read `pg_settings` to find it. When it starts or changes
    /// servers, it fails if another host refuses the login and may be a former primary. Unless that host's
    /// `lc_messages` is English, this includes a host that is starting or has `hot_standby` off.
    ///
    /// The client still connects if the primary proves that this host is its replica:
    ///
    /// - The user needs the role `pg_read_all_stats`.
    /// - The client must reach the primary at the server's own address and port, without a pooler or a tunnel.
    /// - The host must stream directly from the primary, from the address that the URL leads to. It must confirm a new
    ///   change within the request timeout.
    ///
    /// The primary knows a replica only by its IP address. So if several servers share an address, name them all.
    ///
    /// The addresses of one hostname count as one host, and are tried in order. The client goes on to the next address
    /// after half a second without a reply, or when a login has used its share of the connect timeout.
    ///
    /// # Errors
    ///
    /// - `InvalidInput` if the URL or an option is not valid, or if the address belongs to a pooler and
    ///   [`LeaseOptions::pooler`] is not set.
    /// - `Unavailable` if the server does not answer, or is a replica.
    /// - `Rejected` if the server refuses the user, the password or the database.
    /// - `Rejected` without a schema, if the user's `search_path` or `PGOPTIONS` hides tables that it could use.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is kept.
    pub async fn connect_with(url: &str, options: LeaseOptions) -> Result<Self> {
        Self::new(Source::parse(url, NAME)?, options).await
    }

    /// Connects to the same server as an existing pool.
    ///
    /// The locks open their own connections, so they can be renewed and released while the pool is exhausted. Each new
    /// connection uses the pool's latest options (`set_connect_options`), but not its `after_connect`.
    ///
    /// These connections use sqlx, which has some limits:
    ///
    /// - It has no channel binding, and checks no certificate with `sslmode=require`, so use `verify-full`. It trusts
    ///   its built-in CAs in addition to `sslrootcert`.
    /// - It does not skip a silent address of a hostname.
    /// - It hides the warning of a commit whose wait for a synchronous replica was cancelled. That grant then counts,
    ///   although a failover may lose it. So end such a commit with `pg_terminate_backend`, never `pg_cancel_backend`.
    ///
    /// # Errors
    ///
    /// As for [`connect_with`](Lease::connect_with).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is kept.
    pub async fn from_pool(pool: &PgPool, options: LeaseOptions) -> Result<Self> {
        Self::new(Source::Pool(pool.clone()), options).await
    }

    async fn new(source: Source, options: LeaseOptions) -> Result<Self> {
        let LeaseOptions { request_limit, connect_limit, connections, pooler, poll_interval, retention, .. } = options;
        if request_limit.is_zero() || connect_limit.is_zero() || connections == 0 {
            let message = "`request_limit`, `connect_limit` or `connections` is zero; leave it out or set it higher";
            return Err(invalid("connect", message));
        }
        if !VALID_RETENTIONS.contains(&retention) {
            let message = format!("a retention of {retention:?} is not valid; use one from a minute to a year");
            return Err(invalid("connect", message));
        }
        let adaptive_timeout = RequestLimit::new(request_limit, options.has_default_request_limit());
        let server = Arc::new(Server::new(source, options.secrets, adaptive_timeout));
        let timeouts = server.timeouts(request_limit, connect_limit);
        let names = Names::new(&options.prefix, options.schema.as_deref())?;
        let statements = Arc::new(Statements::new(&names, str::to_owned));
        let fence = Arc::new(FenceFunction::new(&names));
        let wake_ups = (!pooler).then(|| WakeUps::new(Arc::clone(&server), names.channel(), timeouts));
        let connections = Arc::new(Connections::new(Arc::clone(&server), pooler, connections, timeouts));
        connections.check().await.map_err(|failure| error::explain_connect(failure, NAME, &server))?;
        let upkeep = Upkeep::new(Arc::clone(&connections), Arc::clone(&statements), retention);
        let table = Table {
            statements,
            connections,
            wake_ups,
            poll_interval,
            fence,
            upkeep,
            presence: Arc::default(),
            schema: options.schema,
            arrivals: Arrivals::default(),
            acquires: Batch::new(Step::Acquire),
            renewals: Renewals::default(),
            releases: Batch::new(Step::Release),
        };
        let lease = Self { names, table, logs_out: false };
        let explain = |failure| error::explain_connect(failure, NAME, &server);
        lease.refuse_other_sets().await.map_err(explain)?;
        lease.find_functions().await.map_err(explain)?;
        if lease.table.upkeep.run_at_start().await {
            lease.table.presence.note_tables();
        }
        Ok(lease)
    }

    /// Fails if another client with the same URL may use other tables, because its user or its environment differs.
    async fn refuse_other_sets(&self) -> Result<(), Failure> {
        if self.names.schema().is_some() {
            return Ok(());
        }
        let values = [Value::Boolean(is_path_in_variable())];
        let Answer { rows, .. } = self.table.connections.run(&self.table.statements.other_sets, &values).await?;
        match rows.first() {
            Some(row) => Err(Failure::OtherSet { own: row.try_get("own")?, other: row.try_get("other")? }),
            None => Ok(()),
        }
    }

    /// Behind a pooler, checks whether the acquire and release functions can be called. An older migration lacks them.
    async fn find_functions(&self) -> Result<(), Failure> {
        if self.table.connections.has_pooler() {
            let schema = [Value::Optional(self.names.schema())];
            let Answer { rows, .. } = self.table.connections.run(&self.table.statements.callable, &schema).await?;
            let mut can_acquire = false;
            let mut can_release = false;
            // There is a row for each of the two functions that this user can call.
            for row in rows {
                if row.try_get("acquires")? {
                    can_acquire = true;
                } else {
                    can_release = true;
                }
            }
            self.table.statements.acquire.set_callable(can_acquire);
            self.table.statements.release.set_callable(can_release);
        }
        Ok(())
    }

    /// Creates or updates the tables and functions. Call it when you set up a database, and after an upgrade of Hasp.
    /// The user needs CREATE on the schema, and must own the existing tables and functions. If there is nothing to do,
    /// it needs no permissions. Several clients may call it at once.
    ///
    /// **Do not call it at each start.** If the tables are dropped, their holders work on until their next renewal, and
    /// new tables would grant their locks again. So a client that has found its tables dropped waits one ttl before it
    /// takes a lock. This call ends that wait.
    ///
    /// Run it again after you rename or copy the schema. Until then, that schema rejects readers, permits and fences.
    ///
    /// To create the tables with other tools, use the SQL of [`migration`](Lease::migration).
    ///
    /// To merge two sets of tables, stop the clients of one set and wait until their leases expire. Then drop that
    /// set's tables and functions, grant the permissions on the other set, and restart those clients with its
    /// [schema](field@LeaseOptions::schema).
    ///
    /// # Errors
    ///
    /// - `Rejected` if the user lacks a permission.
    /// - `Rejected` if the tables exist only outside the `search_path`, and neither the options nor the URL name a
    ///   schema for a second set. Clients of different sets do not exclude each other.
    /// - Otherwise as for [`connect_with`](Lease::connect_with).
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, either everything was created or nothing.
    pub async fn migrate(&self) -> Result<()> {
        let explain = |failure| explain(failure, NAME, "migrate");
        self.table.connections.execute(&self.migration()).await.map_err(explain)?;
        self.table.presence.note_migration();
        self.find_functions().await.map_err(explain)
    }

    /// Returns the SQL that [`migrate`](Lease::migrate) runs.
    #[must_use]
    pub fn migration(&self) -> String {
        migration::sql(&self.table.statements, &self.names, self.table.connections.has_pooler(), is_path_in_variable())
    }

    pub(crate) async fn outdated(&self) -> Result<Vec<String>, Failure> {
        let query = migration::outdated(&self.table.statements, &self.names);
        let Answer { rows, .. } = self.table.connections.execute(&query).await?;
        rows.iter().map(|row| row.try_get("name").map_err(Failure::Request)).collect()
    }

    /// Passes on the `answer` to a request, and notes if it shows that the tables are gone.
    async fn noting_loss<T: Send>(&self, began_at: Moment, answer: Result<T>) -> Result<T> {
        match answer {
            Err(error) if lacks_tables(&error) => {
                self.table.note_if_gone(&error, began_at).await;
                Err(self.table.presence.explain_missing(error))
            }
            answer => answer,
        }
    }

    /// Releases the grant in `found` by force. Each request identifies that grant, because a delayed request must not
    /// end a later grant, even of the same claim.
    async fn end_grant(&self, key: &LockKey, found: &Inspection) -> Result<Release> {
        let explain = |failure| explain(failure, NAME, "force_release").with_key(key);
        let Some(token) = found.fencing_token else { return Ok(Release::NotHeld) };
        // If a transaction blocks the lock, `holder` is only its last holder, whose lease is over.
        let current_holder = found.holder.as_deref().filter(|_| found.blocked_by.is_none());
        match current_holder {
            Some(holder) if is_group(holder) => self.table.release_group(key, token).await.map_err(explain),
            Some(holder) => self.table.free(key, holder, Some(token), "force_release").await,
            None => {
                let was_blocked = self.table.blockers().end_all(key, token).await.map_err(explain)?;
                Ok(if was_blocked { Release::Released } else { Release::NotHeld })
            }
        }
    }
}

#[async_trait]
impl Backend for Lease {
    fn name(&self) -> &str {
        NAME
    }

    fn guarantees(&self) -> Guarantees {
        let wake_up = if self.table.wake_ups.is_some() { WakeUp::Queue } else { WakeUp::Poll };
        Guarantees { wake_up, request_limit: self.table.connections.request_timeout(), ..Self::GUARANTEES }
    }

    /// Behind a pooler, writers do not queue, so readers would starve them.
    fn supports(&self, mode: Mode) -> bool {
        match mode {
            Mode::Exclusive | Mode::Permit { .. } => true,
            Mode::Shared => self.table.wake_ups.is_some(),
            _ => false,
        }
    }

    fn grown_request_limit(&self) -> Option<Duration> {
        self.table.connections.grown_timeout()
    }

    async fn try_acquire(&self, claim: &Claim) -> Result<Option<Grant>> {
        claim.mode.check(self, "acquire").map_err(|error| error.with_key(&claim.key))?;
        let began_at = Moment::now();
        self.noting_loss(began_at, self.table.try_acquire(claim).await).await
    }

    async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        claim.mode.check(self, "acquire").map_err(|error| error.with_key(&claim.key))?;
        let began_at = Moment::now();
        self.noting_loss(began_at, self.table.acquire(claim, stop).await).await
    }

    async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        self.table.renew(batch).await
    }

    async fn release(&self, grant: &Grant) -> Result<Release> {
        let began_at = Moment::now();
        match self.table.release(grant).await {
            Err(error) if self.table.note_if_gone(&error, began_at).await => Ok(Release::NotHeld),
            released => released,
        }
    }

    async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        self.table.abandon(claim).await
    }

    async fn inspect(&self, key: &LockKey) -> Result<Inspection> {
        let explain = |failure| explain(failure, NAME, "inspect").with_key(key);
        let values = [Value::Text(key.as_str())];
        let began_at = Moment::now();
        let answer = self.table.connections.run(&self.table.statements.inspect, &values).await;
        let Answer { rows, .. } = self.noting_loss(began_at, answer.map_err(explain)).await?;
        self.table.presence.note_tables();
        let read = || -> Result<(Inspection, bool), sqlx::Error> {
            let row = rows.first().ok_or(sqlx::Error::RowNotFound)?;
            let mut inspection = Inspection::default();
            inspection.holder = row.try_get("claim")?;
            inspection.held = inspection.holder.is_some();
            inspection.label = row.try_get("label")?;
            inspection.fencing_token = row.try_get::<Option<i64>, _>("token")?.map(token);
            inspection.remaining = row.try_get::<Option<i64>, _>("remaining")?.map(duration);
            // Waiters that poll are not in the queue.
            if self.table.wake_ups.is_some() {
                inspection.waiters = Some(row.try_get::<i64, _>("waiters")?.unsigned_abs());
            }
            Ok((inspection, row.try_get("may_be_blocked")?))
        };
        let (mut inspection, may_be_blocked) = read().map_err(Failure::Request).map_err(explain)?;
        if may_be_blocked
            && let Some(blocker) = self.table.blockers().of(key).await.map_err(explain)?.into_iter().next()
        {
            blocker.show_in(&mut inspection);
        } else if let Some(token) = inspection.fencing_token
            && inspection.holder.as_deref().is_some_and(is_group)
        {
            // The group may have ended since the first request, but it had at least one hold at that time.
            let holds = self.table.groups().holds(key, token).await.map_err(explain)?;
            inspection.holders = Some(holds.len().max(1) as u64);
        }
        Ok(inspection)
    }

    async fn list(&self, prefix: &str) -> Result<Vec<LockKey>> {
        let explain = |failure| explain(failure, NAME, "list");
        let began_at = Moment::now();
        let answer = self.table.connections.run(&self.table.statements.list, &[Value::Text(prefix)]).await;
        let Answer { rows, .. } = self.noting_loss(began_at, answer.map_err(explain)).await?;
        let names = rows.iter().map(|row| row.try_get::<String, _>("name")).collect::<Result<BTreeSet<_>, _>>();
        let mut names = names.map_err(Failure::Request).map_err(explain)?;
        names.extend(
            self.table.blockers().with_prefix(prefix).await.map_err(explain)?.into_iter().map(|found| found.name),
        );
        // A row that another program has written may have an invalid name.
        Ok(names.iter().filter_map(|name| LockKey::new(name).ok()).collect())
    }

    async fn force_release(&self, key: &LockKey) -> Result<Release> {
        self.end_grant(key, &self.inspect(key).await?).await
    }

    async fn force_release_seen(&self, key: &LockKey, seen: &Inspection) -> Result<Release> {
        // Inspect again: the lease may have expired since, so that only its fenced transactions block the lock.
        let found = self.inspect(key).await?;
        if found.has_grant_of(seen) { self.end_grant(key, &found).await } else { Ok(Release::NotHeld) }
    }

    async fn close(&self) -> Result<()> {
        if let Some(wake_ups) = &self.table.wake_ups {
            wake_ups.close();
        }
        if self.logs_out {
            self.table.connections.log_out().await;
        }
        Ok(())
    }
}

impl fmt::Debug for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lease")
            .field("connections", &self.table.connections)
            .field("names", &self.names)
            .finish_non_exhaustive()
    }
}

/// Whether the environment sets the `search_path`, so that the URL does not show it.
fn is_path_in_variable() -> bool {
    env::var("PGOPTIONS").is_ok_and(|options| options.to_ascii_lowercase().replace('-', "_").contains("search_path"))
}
