//! [`Advisory`]: how it connects and inspects. Read [`algorithm`] first.

mod algorithm;
mod holders;
mod pooler;
mod session;

use std::fmt;
use std::time::Duration;

use lock_core::backend::{
    Backend, Claim, Exclusion, Expiry, Fencing, Grant, Guarantees, Inspection, NodeFailure, OwnerCheck, Renew, Renewal,
    RequestLimit, Stop, Undone, WakeUp, async_trait,
};
use lock_core::{Effect, Error, ErrorKind, LockKey, Release, Result};
use sqlx::PgPool;

use self::algorithm::SessionLocks;
use crate::error::{self, explain};
use crate::wire::server::{Server, Source};

const NAME: &str = "postgres-advisory";

const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Uses PostgreSQL's session locks: `pg_try_advisory_lock`, with a hash of the name.
///
/// | step | statement |
/// | --- | --- |
/// | acquire | `SELECT pg_try_advisory_lock(hashtextextended(name, 0))`, on a new connection |
/// | renew | asks whether the session still exists |
/// | release | `SELECT pg_advisory_unlock(...)` |
/// | wait | try again every 100 ms |
///
/// Many programs use this lock, because it needs no table and no permissions. It is only best effort, so prefer
/// [`Lease`](crate::Lease).
///
/// # What breaks it
///
/// - **A connection that ends.** The server frees the lock at once, and the holder continues until its next
///   renewal. A firewall, a restart of the server or `idle_session_timeout` is enough.
/// - **A pooler in transaction mode**, such as PgBouncer. The lock belongs to the server's session, which the pooler
///   gives to another client after the statement. The constructors refuse such a pooler. If they miss it, a renewal or
///   release that reaches another session fails, and the lock stays held. Session mode works.
/// - **A failover.** Session locks are not replicated. If the former server keeps running, its holders and waiters
///   stay there.
/// - **A holder that is paused**, and then writes. There is no fencing token and no fenced transaction.
///
/// # Other limits
///
/// - Each acquisition logs in, and keeps its connection until the release. The connection's `application_name` is the
///   claim.
/// - If a release is lost, the lock stays held until the server notices the closed connection.
/// - Two names with the same hash exclude each other. So does another program that uses the same number.
///
/// # Examples
///
/// ```no_run
/// # async fn example() -> lock_core::Result<()> {
/// use lock_core::Locks;
/// use lock_postgres::Advisory;
///
/// let locks = Locks::new(Advisory::connect("postgres://app:password@db.internal/shop").await?);
/// locks.lock("report")?.try_run(async |_| println!("writing the report")).await?;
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
        renew_check: OwnerCheck::Atomic,
        frees_after_crash: true,
        trusts_client_clock: false,
        wake_up: WakeUp::Poll,
        node_failure: NodeFailure::LosesLocks,
        expiry: Expiry::Session,
        outlives_client: false,
        min_ttl: Duration::from_millis(100),
        ttl_step: Duration::from_micros(1),
        request_limit: REQUEST_TIMEOUT,
    };

    /// Connects to the server at `url`, such as `postgres://user:password@host:5432/database`.
    ///
    /// # Errors
    ///
    /// `InvalidInput` if the URL is not valid, or leads to a pooler in transaction mode; `Unavailable` if the server
    /// does not answer; `Rejected` if it refuses the user, the password or the database.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is kept.
    pub async fn connect(url: &str) -> Result<Self> {
        Self::new(Source::parse(url, NAME)?).await
    }

    /// Connects to the same server as an existing pool. The locks open their own connections.
    ///
    /// # Errors
    ///
    /// As for [`connect`](Advisory::connect).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is kept.
    pub async fn from_pool(pool: &PgPool) -> Result<Self> {
        Self::new(Source::Pool(pool.clone())).await
    }

    async fn new(source: Source) -> Result<Self> {
        let secrets = None;
        let may_grow = true;
        let server = Server::new(source, secrets, RequestLimit::new(REQUEST_TIMEOUT, may_grow));
        let locks = SessionLocks { server, request_timeout: REQUEST_TIMEOUT };
        let first = locks.open().await.map_err(|failure| error::explain_connect(failure, NAME, &locks.server))?;
        match pooler::shares_sessions(&locks, first).await {
            Ok(true) => return Err(pooler::refused(&locks)),
            Ok(false) => {}
            // A pooler in session mode may have no second session to spare.
            Err(failure) => tracing::debug!(?failure, "the mode of a pooler is unknown"),
        }
        Ok(Self { locks })
    }

    #[cfg(feature = "lab")]
    pub(crate) fn with_request_limit(mut self, request_timeout: Duration) -> Self {
        self.locks.request_timeout = request_timeout;
        let may_grow = false;
        self.locks.server.adaptive_timeout = RequestLimit::new(request_timeout, may_grow);
        self
    }
}

#[async_trait]
impl Backend for Advisory {
    fn name(&self) -> &str {
        NAME
    }

    fn guarantees(&self) -> Guarantees {
        Guarantees { request_limit: self.locks.request_timeout, ..Self::GUARANTEES }
    }

    fn grown_request_limit(&self) -> Option<Duration> {
        self.locks.server.adaptive_timeout.grown()
    }

    async fn try_acquire(&self, claim: &Claim) -> Result<Option<Grant>> {
        let mut session = None;
        self.locks.attempt(claim, &mut session).await
    }

    async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        self.locks.acquire(claim, stop).await
    }

    async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        self.locks.renew(batch).await
    }

    async fn release(&self, grant: &Grant) -> Result<Release> {
        SessionLocks::release(grant).await
    }

    async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        self.locks.abandon(claim).await
    }

    async fn inspect(&self, key: &LockKey) -> Result<Inspection> {
        let find = async { holders::find(&mut self.locks.open().await?, key).await };
        let found = find.await.map_err(|failure| explain(failure, NAME, "inspect").with_key(key))?;
        let mut inspection = Inspection::default();
        inspection.holder = found.into_iter().next();
        inspection.held = inspection.holder.is_some();
        Ok(inspection)
    }

    async fn list(&self, _prefix: &str) -> Result<Vec<LockKey>> {
        let message = "the server knows only the hashes of the names; use `lock_postgres::Lease` to list locks";
        Err(Error::new(ErrorKind::Unsupported, Effect::None, NAME, "list", message))
    }

    /// Ends the holder's session, because the server has no other way to free another session's lock.
    async fn force_release(&self, key: &LockKey) -> Result<Release> {
        let end = async {
            let mut session = self.locks.open().await?;
            let seen = holders::find(&mut session, key).await?;
            holders::end(&mut session, key, &seen).await
        };
        end.await.map_err(|failure| explain(failure, NAME, "force_release").with_key(key))
    }

    async fn force_release_seen(&self, key: &LockKey, seen: &Inspection) -> Result<Release> {
        let seen = seen.holder.as_slice();
        let end = async { holders::end(&mut self.locks.open().await?, key, seen).await };
        end.await.map_err(|failure| explain(failure, NAME, "force_release").with_key(key))
    }

    async fn close(&self) -> Result<()> {
        Ok(())
    }
}

impl fmt::Debug for Advisory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Advisory").field("host", &self.locks.server.to_string()).finish_non_exhaustive()
    }
}
