//! [`Advisory`]: how it connects and inspects. Read [`algorithm`] first.

mod algorithm;
mod sessions;

use std::fmt;
use std::time::Duration;

use lock_core::backend::{
    Backend, Claim, Exclusion, Expiry, Fencing, Grant, Guarantees, Inspection, NodeFailure, OwnerCheck, Renew, Renewal,
    Stop, Undone, WakeUp, async_trait,
};
use lock_core::{Effect, Error, ErrorKind, LockKey, Release, Result};
use sqlx::{PgPool, Row as _};

use self::algorithm::SessionLocks;
use self::sessions::Sessions;
use crate::error;
use crate::wire::login::Server;

const NAME: &str = "postgres-advisory";

/// The longest time that the answer to one request may take.
const REQUEST_LIMIT: Duration = Duration::from_secs(1);

/// Uses PostgreSQL's session locks: `pg_try_advisory_lock`, with a hash of the name.
///
/// | step | statement |
/// | --- | --- |
/// | acquire | `SELECT pg_try_advisory_lock(hashtextextended(name, 0))`, on a connection that holds no other lock |
/// | renew | nothing: the lock lasts as long as its connection |
/// | release | `SELECT pg_advisory_unlock(...)` |
/// | wait | try again every 100 ms |
///
/// Many programs use this lock, because it needs no table. For a lock that must hold, use [`Lease`](crate::Lease).
///
/// # What breaks it
///
/// - **A connection that ends.** The server frees the lock at once, and nothing tells the holder: it continues until it
///   next uses this connection. A firewall, a restart of the server or `idle_session_timeout` is enough.
/// - **A pooler in transaction mode**, such as PgBouncer. The lock belongs to the server's session, which the pooler
///   gives to another client after the statement. That client can acquire the same lock once more, and the holder's
///   release may reach a session that does not have it. So the lock excludes nobody, or stays held for ever.
/// - **A failover.** Session locks are not replicated. If the former server keeps running, idle connections still take
///   locks there for up to ten seconds.
/// - **A forced release** ends the holder's connection. If the holder releases at that very moment, the connection may
///   already hold its next lock, which then ends too.
/// - **Two names with the same hash**, or another program that uses the same number. They exclude each other.
/// - **A holder that is stopped** for a while, and then writes. There is no fencing token, and no transaction can check
///   the lock.
///
/// Each held lock needs a connection. Afterwards the connection serves other locks, until it is ten seconds old.
///
/// # Examples
///
/// ```no_run
/// # async fn example() -> lock_core::Result<()> {
/// use lock_core::Locks;
/// use lock_postgres::Advisory;
///
/// let locks = Locks::new(Advisory::connect("postgres://app:password@db.internal/shop").await?);
/// if let Some(guard) = locks.lock("report")?.try_acquire().await? {
///     guard.run(async |_| println!("writing the report")).await?;
/// }
/// # Ok(())
/// # }
/// ```
///
/// # Source
///
/// The section "Advisory Locks" in the chapter "Explicit Locking" of PostgreSQL's documentation.
pub struct Advisory {
    locks: SessionLocks,
}

impl Advisory {
    /// The guarantees of every instance.
    pub const GUARANTEES: Guarantees = Guarantees {
        exclusion: Exclusion::BestEffort,
        fencing: Fencing::None,
        fair: false,
        reentrant: false,
        idempotent_acquire: false,
        release_check: OwnerCheck::Atomic,
        renew_check: OwnerCheck::None,
        frees_after_crash: true,
        trusts_client_clock: false,
        wake_up: WakeUp::Poll,
        node_failure: NodeFailure::LosesLocks,
        expiry: Expiry::Session,
        outlives_client: false,
        min_ttl: Duration::from_millis(100),
        ttl_step: Duration::from_micros(1),
        request_limit: REQUEST_LIMIT,
    };

    /// Connects to the server at `url`, such as `postgres://user:password@host:5432/database`.
    ///
    /// # Errors
    ///
    /// `InvalidInput` if the URL is not valid; `Unavailable` if the server does not answer; `Rejected` if it refuses the
    /// user, the password or the database.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is kept.
    pub async fn connect(url: &str) -> Result<Self> {
        Self::new(Server::At(error::server(url, NAME)?.into())).await
    }

    /// Keeps locks on the server of a pool that the program already has, over connections of their own.
    ///
    /// # Errors
    ///
    /// As for [`connect`](Advisory::connect).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is kept.
    pub async fn from_pool(pool: &PgPool) -> Result<Self> {
        Self::new(Server::Of(pool.clone())).await
    }

    async fn new(server: Server) -> Result<Self> {
        Ok(Self { locks: SessionLocks { sessions: Sessions::connect(server).await? } })
    }
}

/// The entry of the lock in `pg_locks`, which shows the number in two halves.
const HOLDER: &str = "FROM pg_locks l, hashtextextended($1, 0) AS h (number)
    WHERE l.locktype = 'advisory' AND l.granted AND l.objsubid = 1
        AND l.database = (SELECT oid FROM pg_database WHERE datname = current_database())
        AND l.classid::bigint = (h.number >> 32) & 4294967295 AND l.objid::bigint = h.number & 4294967295";

#[async_trait]
impl Backend for Advisory {
    fn name(&self) -> &str {
        NAME
    }

    fn guarantees(&self) -> Guarantees {
        Self::GUARANTEES
    }

    async fn try_acquire(&self, claim: &Claim) -> Result<Option<Grant>> {
        self.locks.try_acquire(claim).await
    }

    async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        self.locks.acquire(claim, stop).await
    }

    async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        SessionLocks::renew(batch)
    }

    async fn release(&self, grant: &Grant) -> Result<Release> {
        self.locks.release(grant).await
    }

    async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        self.locks.abandon(claim).await
    }

    async fn inspect(&self, key: &LockKey) -> Result<Inspection> {
        // Our sessions have the name of their claim. Another program's may have none.
        let name = "SELECT application_name FROM pg_stat_activity a WHERE a.pid = l.pid";
        let holder = format!("SELECT coalesce(nullif(({name}), ''), 'server process ' || l.pid) {HOLDER}");
        let rows = self.locks.sessions.read(&holder, key.as_str(), "inspect").await?;
        let mut inspection = Inspection::default();
        if let Some(row) = rows.first() {
            inspection.held = true;
            inspection.holder = row.try_get(0).ok();
        }
        Ok(inspection)
    }

    async fn list(&self, _prefix: &str) -> Result<Vec<LockKey>> {
        let message = "the server knows only the hashes of the names; use `lock_postgres::Lease` to list locks";
        Err(Error::new(ErrorKind::Unsupported, Effect::None, NAME, "list", message))
    }

    /// Ends the connection of the holder, as there is no other way.
    async fn force_release(&self, key: &LockKey) -> Result<Release> {
        // The second argument, how long to wait for the end in milliseconds, exists since PostgreSQL 14.
        let end = format!("SELECT pg_terminate_backend(l.pid, 500) {HOLDER}");
        let rows = self.locks.sessions.read(&end, key.as_str(), "force_release").await?;
        Ok(if rows.is_empty() { Release::NotHeld } else { Release::Released })
    }

    async fn close(&self) -> Result<()> {
        self.locks.sessions.clear();
        Ok(())
    }
}

impl fmt::Debug for Advisory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The options contain a password.
        f.debug_struct("Advisory")
            .field("host", &self.locks.sessions.server.options().get_host())
            .finish_non_exhaustive()
    }
}
