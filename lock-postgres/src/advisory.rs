mod sessions;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::wait::{self, Attempt};
use lock_core::backend::{
    Backend, Claim, Exclusion, Expiry, Fencing, Grant, Guarantees, Inspection, NodeFailure, OwnerCheck, Renew, Renewal,
    Stop, Undone, WakeUp, async_trait, timeout,
};
use lock_core::{Effect, Error, ErrorKind, LockKey, Moment, Release, Result};
use sqlx::postgres::PgRow;
use sqlx::{Executor as _, PgPool, Row as _};
use tokio::sync::Mutex;

use self::sessions::{IdleSessions, Session};
use crate::LeaseOptions;
use crate::error::{self, Failure, explain};
use crate::ttl::{self, check};
use crate::wire::login::{Limits, Server, log_in};
use crate::wire::row::id;
use crate::wire::value::literal;

const NAME: &str = "postgres-advisory";

/// The longest time that the answer to one request may take.
const REQUEST_LIMIT: Duration = Duration::from_secs(1);

/// How often a waiter tries again.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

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
    server: Server,
    idle: IdleSessions,
}

/// The session that holds a lock, until its release. The server frees the lock when the session ends.
struct Holder(Mutex<Option<Session>>);

impl Advisory {
    /// The guarantees.
    #[doc(hidden)]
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
        min_ttl: ttl::MIN,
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
        let advisory = Self { server, idle: IdleSessions::default() };
        let opened = advisory.open().await;
        advisory.idle.put(opened.map_err(|failure| error::explain_connect(failure, NAME, &advisory.server.options()))?);
        Ok(advisory)
    }

    async fn open(&self) -> Result<Session, Failure> {
        let limits = Limits { request: REQUEST_LIMIT, connect: LeaseOptions::CONNECT_LIMIT };
        log_in(self.server.options().application_name("hasp"), limits).await.map(Session::new)
    }

    async fn attempt(&self, claim: &Claim) -> Result<Option<Grant>> {
        check(claim.lease.ttl(), NAME, "acquire").map_err(|error| error.with_key(&claim.key))?;
        self.attempt_in_any_session(claim)
            .await
            .map_err(|failure| explain(failure, NAME, "acquire").with_key(&claim.key))
    }

    /// Tries in an idle session, and in a new one if there is none, or if the server has closed it.
    async fn attempt_in_any_session(&self, claim: &Claim) -> Result<Option<Grant>, Failure> {
        let on_a_new_one = async || self.attempt_in(self.open().await?, claim).await;
        let Some(session) = self.idle.take() else { return on_a_new_one().await };
        let failure = match self.attempt_in(session, claim).await {
            Err(failure) => failure,
            answered => return answered,
        };
        // The others may be as dead as this one.
        self.idle.clear();
        if !failure.is_closed() {
            return Err(failure);
        }
        // Without a last message from the server, the first session may still exist, and may be the holder.
        let has_ended = failure.sqlstate().is_some();
        match on_a_new_one().await {
            Ok(None) | Err(_) if !has_ended => Err(failure),
            answer => answer,
        }
    }

    /// After a failure the session may hold the lock, so it is closed.
    async fn attempt_in(&self, mut session: Session, claim: &Claim) -> Result<Option<Grant>, Failure> {
        // The session has the name of the claim exactly while it holds its lock. `abandon` ends the sessions with that
        // name, and must not hit a later claim.
        let acquire = format!(
            "/* hasp acquire */ SELECT CASE WHEN pg_try_advisory_lock(hashtextextended($1, 0)) \
             THEN set_config('application_name', '{}', false) IS NOT NULL ELSE false END",
            id(claim)
        );
        let sent_at = Moment::now();
        if !answer(&mut session, &acquire, &claim.key).await? {
            self.idle.put(session);
            return Ok(None);
        }
        let holder = Arc::new(Holder(Mutex::new(Some(session))));
        Ok(Some(Grant::new(claim.clone(), sent_at, claim.lease.ttl()).with_state(holder)))
    }

    /// Runs SQL with one argument over a new connection.
    async fn read(&self, sql: &str, argument: &str, operation: &'static str) -> Result<Vec<PgRow>> {
        let read = async {
            let (mut session, sql) = (self.open().await?, with_argument(sql, argument));
            let rows = session.connection.fetch_all(sql.as_str());
            timeout(REQUEST_LIMIT, rows).await.map_err(|_| Failure::Limit(REQUEST_LIMIT))?.map_err(Failure::Request)
        };
        read.await.map_err(|failure| explain(failure, NAME, operation))
    }
}

/// The statements are so simple that it is not worth a further request to prepare them.
fn with_argument(sql: &str, argument: &str) -> String {
    sql.replace("$1", &literal(argument))
}

/// Runs a statement that answers yes or no for the lock.
async fn answer(session: &mut Session, sql: &str, key: &LockKey) -> Result<bool, Failure> {
    let sql = with_argument(sql, key.as_str());
    // Unlike `fetch_one`, this reads the whole reply, which may end with an error.
    let rows = timeout(REQUEST_LIMIT, session.connection.fetch_all(sql.as_str())).await;
    let rows = rows.map_err(|_elapsed| Failure::Limit(REQUEST_LIMIT))?;
    rows.and_then(|rows| rows.first().ok_or(sqlx::Error::RowNotFound)?.try_get(0)).map_err(Failure::Request)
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
        self.attempt(claim).await
    }

    async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        const BUSY: Attempt = Attempt::Busy { remaining: None };

        wait::poll(stop, POLL_INTERVAL, || async { Ok(self.attempt(claim).await?.map_or(BUSY, Attempt::Granted)) })
            .await
    }

    async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        let renewal = |renew: &Renew<'_>| {
            check(renew.ttl, NAME, "renew").map_err(|error| error.with_key(&renew.grant.claim.key))?;
            Ok(Renewal::new(Moment::now(), renew.ttl))
        };
        batch.iter().map(renewal).collect()
    }

    async fn release(&self, grant: &Grant) -> Result<Release> {
        let key = &grant.claim.key;
        let holder = grant.state.as_ref().and_then(|state| state.downcast_ref::<Holder>());
        let Some(holder) = holder else { return Ok(Release::NotHeld) };
        let Some(mut session) = holder.0.lock().await.take() else { return Ok(Release::NotHeld) };
        let release = "/* hasp release */ SELECT pg_advisory_unlock(hashtextextended($1, 0)), \
                       set_config('application_name', 'hasp', false)";
        match answer(&mut session, release, key).await {
            Ok(true) => {
                self.idle.put(session);
                Ok(Release::Released)
            }
            Ok(false) => Ok(Release::NotHeld),
            // The server has ended the session, and the lock with it. Without a message from the server, the release may
            // have been applied before the connection was lost.
            Err(failure) if failure.is_closed() && failure.sqlstate().is_some() => Ok(Release::NotHeld),
            Err(failure) => Err(explain(failure, NAME, "release").with_key(key)),
        }
    }

    /// Ends the session of the claim, over another connection.
    async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        let end = "SELECT pg_terminate_backend(pid, 500) FROM pg_stat_activity WHERE application_name = $1";
        self.read(end, &id(claim), "abandon").await.map_err(|error| error.with_key(&claim.key))?;
        Ok(Undone::MayStillLand)
    }

    async fn inspect(&self, key: &LockKey) -> Result<Inspection> {
        // Our sessions have the name of their claim. Another program's may have none.
        let name = "SELECT application_name FROM pg_stat_activity a WHERE a.pid = l.pid";
        let holder = format!("SELECT coalesce(nullif(({name}), ''), 'server process ' || l.pid) {HOLDER}");
        let rows = self.read(&holder, key.as_str(), "inspect").await?;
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
        let rows = self
            .read(&format!("SELECT pg_terminate_backend(l.pid, 500) {HOLDER}"), key.as_str(), "force_release")
            .await?;
        Ok(if rows.is_empty() { Release::NotHeld } else { Release::Released })
    }

    async fn close(&self) -> Result<()> {
        self.idle.clear();
        Ok(())
    }
}

impl fmt::Debug for Advisory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The options contain a password.
        f.debug_struct("Advisory").field("host", &self.server.options().get_host()).finish_non_exhaustive()
    }
}
