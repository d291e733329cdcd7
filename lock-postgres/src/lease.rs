use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use lock_core::backend::wait::{self, Attempt};
use lock_core::backend::{
    Backend, Claim, Exclusion, Expiry, Fencing, Grant, Guarantees, Inspection, NodeFailure, OwnerCheck, Renew, Renewal,
    Stop, Undone, WakeUp, async_trait,
};
use lock_core::{Effect, Error, ErrorKind, LockKey, Moment, Release, Result};
use sqlx::postgres::PgRow;
use sqlx::{PgPool, Row as _};
use tokio::time::sleep;

use crate::blockers::Blockers;
use crate::connections::{Answer, Connections};
use crate::error::{self, Failure, explain, invalid};
use crate::fence_function::FenceFunction;
use crate::login::Limits;
use crate::names::Names;
use crate::row::{Reply, duration, id, token};
use crate::server::Server;
use crate::statement::Statement;
use crate::statements::Statements;
use crate::ttl::{self, micros};
use crate::upkeep::{RETENTIONS, Upkeep};
use crate::value::Value;
use crate::wake_ups::{Waiter, WakeUps};
use crate::{LeaseOptions, migration};

const NAME: &str = "postgres-lease";

/// How often one attempt looks at a row that another transaction has locked for a moment.
const LOOKS: u32 = 5;

/// How soon a waiter tries again if the lock is free, but another transaction has locked its row. Nothing wakes the
/// waiter when that transaction ends.
const LOCKED: Duration = Duration::from_millis(250);

/// How often a waiter asks which transaction blocks the lock. That reads all locks of the server.
const BLOCKERS: Duration = Duration::from_secs(1);

/// How many leases one statement renews, so that it ends well before its limit.
const BATCH: usize = 1_000;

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
            let says = "`request_limit`, `connect_limit` or `connections` is zero; leave it out or set it higher";
            return Err(invalid("connect", says));
        }
        if !RETENTIONS.contains(&retention) {
            let says = format!("a retention of {retention:?} is not valid; use one from a minute to a year");
            return Err(invalid("connect", says));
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

    /// Tries once. If the lease has ended but a transaction blocks the lock, ends that one if its client has stopped,
    /// or else names it.
    async fn attempt(&self, caller: &Caller<'_>, waiting: Option<&Waiting>) -> Result<Attempt> {
        let Caller { claim, id, stop, .. } = caller;
        let mut attempt = self.take(claim, id, waiting).await?;
        // The answer "locked" stands even if this search fails.
        if attempt.is_none()
            && caller.may_ask_for_blockers()
            && let Ok((has_ended_one, blocker)) = self.blockers().end_stalled(&claim.key).await
        {
            stop.report_blocker(blocker.as_ref().map(ToString::to_string));
            if has_ended_one {
                attempt = self.take(claim, id, waiting).await?;
            }
        }
        if attempt.is_some() {
            stop.report_blocker(None);
        }
        Ok(attempt.unwrap_or(Attempt::Busy { remaining: Some(LOCKED) }))
    }

    /// Returns `None` if the lock is free, but another transaction has locked its row.
    async fn take(&self, claim: &Claim, id: &str, waiting: Option<&Waiting>) -> Result<Option<Attempt>> {
        let explain = |failure| explain(failure, NAME, "acquire").with_key(&claim.key);
        let ttl = micros(claim.lease.ttl(), NAME, "acquire").map_err(|error| error.with_key(&claim.key))?;
        let (mut looks, mut is_repeated) = (0, false);
        loop {
            let ticket = waiting.map_or(0, |waiting| waiting.ticket.load(Ordering::Relaxed));
            let values = [
                Value::Text(claim.key.as_str()),
                Value::Text(id),
                Value::Integer(ttl),
                Value::Optional(claim.label.as_deref()),
                Value::Boolean(waiting.is_some()),
                Value::Integer(ticket),
            ];
            let answer = match self.connections.run(&self.statements.acquire, &values).await {
                // Another client creates the same lock, and its transaction has not ended. Or somebody has locked the
                // whole table, and then a release fails, too. It names a claim that holds nothing, because it may
                // arrive after this claim has been granted the lock.
                Err(failure @ Failure::Request(_)) if failure.sqlstate().as_deref() == Some("55P03") => {
                    self.free(&claim.key, &format!("not {id}"), "acquire").await?;
                    return Ok(None);
                }
                answer => answer.map_err(explain)?,
            };
            let sent_at = answer.sent_at;
            is_repeated |= answer.is_repeated;
            let answer = answer.rows.first().map(Reply::read).transpose().map_err(Failure::Request).map_err(explain)?;
            match answer {
                Some(Reply::Granted { token }) => {
                    let grant = Grant::new(claim.clone(), sent_at, Duration::from_micros(ttl.unsigned_abs()))
                        .with_fencing_token(token)
                        .with_state(Arc::clone(&self.fence) as _);
                    return Ok(Some(Attempt::Granted(grant)));
                }
                Some(Reply::Held { remaining, entered }) => {
                    let must_look = entered.is_some_and(|(ticket, is_first)| {
                        waiting.is_some_and(|waiting| {
                            waiting.ticket.store(ticket, Ordering::Relaxed);
                            waiting.waiter.listen() && is_first
                        })
                    });
                    // A release at the same moment did not see the new entry, and woke nobody if the queue was empty. So
                    // look once more. If messages do not arrive yet, the waiter is woken when they do.
                    if !must_look {
                        return Ok(Some(Attempt::Busy { remaining: Some(remaining) }));
                    }
                }
                // The other transaction may be the first request of this claim, which may still be granted.
                Some(Reply::Locked) | None if looks == LOOKS && is_repeated => {
                    return Err(explain(Failure::Repeated(None)));
                }
                Some(Reply::Locked) | None if looks == LOOKS => return Ok(None),
                Some(Reply::Locked) => sleep(Duration::from_millis(u64::from(looks))).await,
                None => {}
            }
            looks += 1;
        }
    }

    /// Waits in the queue. A free lock costs one request.
    async fn wait(&self, wake_ups: &WakeUps, caller: &Caller<'_>) -> Result<Option<Grant>> {
        let Caller { claim, id, stop, .. } = caller;
        let waiting = Waiting { waiter: wake_ups.wait_for(&claim.key, id), ticket: AtomicI64::new(0) };
        let granted = wait::subscribed(stop, || self.attempt(caller, Some(&waiting)), &waiting.waiter).await;
        if let Ok(Some(_)) = granted {
            return granted;
        }
        let left = self.leave(&claim.key, id, "acquire").await;
        match granted {
            Err(error) if left.is_err() => Err(error.with_effect(Effect::Unknown)),
            // The entry that is left is only a hint, and ends by itself.
            granted => granted,
        }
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

    async fn renew_some(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        let ids: Vec<_> = batch.iter().map(|renew| id(&renew.grant.claim)).collect();
        let ttls: Vec<_> = batch.iter().map(|renew| micros(renew.ttl, NAME, "renew")).collect();
        // An invalid ttl is refused below, and -1 changes no lease unless the renewal is the last one.
        let wanted: Vec<_> = ttls.iter().map(|ttl| *ttl.as_ref().unwrap_or(&-1)).collect();
        let are_last: Vec<_> = batch.iter().zip(&ttls).map(|(renew, ttl)| renew.last && ttl.is_ok()).collect();
        let names: Vec<_> = batch.iter().map(|renew| renew.grant.claim.key.as_str()).collect();
        let claims: Vec<_> = ids.iter().map(String::as_str).collect();
        let values =
            [Value::Texts(&names), Value::Texts(&claims), Value::Integers(&wanted), Value::Booleans(&are_last)];
        let answer = self.connections.renew(&self.statements.renew, &values).await;
        let answer = answer.and_then(|Answer { sent_at, rows, .. }| {
            let read = |row: &PgRow| Ok((row.try_get("claim")?, row.try_get("answer")?));
            let answers: HashMap<String, String> =
                rows.iter().map(read).collect::<Result<_, _>>().map_err(Failure::Request)?;
            Ok((sent_at, answers))
        });
        let answer = answer.map_err(|failure| explain(failure, NAME, "renew"));
        self.upkeep.run_if_due(0);
        let renewals = batch.iter().zip(&ids).zip(ttls).map(|((renew, id), ttl)| {
            let renewal = || {
                let (ttl, (sent_at, answers)) = (ttl?, answer.as_ref().map_err(Clone::clone)?);
                match answers.get(id).map(String::as_str) {
                    Some("renewed") => Ok(Renewal::new(*sent_at, Duration::from_micros(ttl.unsigned_abs()))),
                    Some(_) => Err(explain(Failure::Locked, NAME, "renew")),
                    None => Err(Error::new(ErrorKind::Lost, Effect::None, NAME, "renew", "the lock is no longer held")),
                }
            };
            renewal().map_err(|error| error.with_key(&renew.grant.claim.key))
        });
        renewals.collect()
    }
}

#[async_trait]
impl Backend for Lease {
    fn name(&self) -> &str {
        NAME
    }

    fn guarantees(&self) -> Guarantees {
        let wake_up = if self.wake_ups.is_some() { WakeUp::Queue } else { WakeUp::Poll };
        Guarantees { wake_up, request_limit: self.connections.limit(), ..Self::GUARANTEES }
    }

    async fn try_acquire(&self, claim: &Claim) -> Result<Option<Grant>> {
        match self.attempt(&Caller::new(claim, &Stop::new()), None).await? {
            Attempt::Granted(grant) => Ok(Some(grant)),
            Attempt::Busy { .. } => Ok(None),
        }
    }

    async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        let caller = Caller::new(claim, stop);
        match &self.wake_ups {
            Some(wake_ups) => self.wait(wake_ups, &caller).await,
            None => wait::poll(stop, self.poll_interval, || self.attempt(&caller, None)).await,
        }
    }

    async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        let mut renewals = Vec::with_capacity(batch.len());
        for some in batch.chunks(BATCH) {
            renewals.extend(self.renew_some(some).await);
        }
        renewals
    }

    async fn release(&self, grant: &Grant) -> Result<Release> {
        self.free(&grant.claim.key, &id(&grant.claim), "release").await
    }

    async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        let id = id(claim);
        self.free(&claim.key, &id, "abandon").await?;
        self.leave(&claim.key, &id, "abandon").await?;
        // The server may still run a statement whose reply did not arrive.
        Ok(Undone::MayStillLand)
    }

    async fn inspect(&self, key: &LockKey) -> Result<Inspection> {
        let explain = |failure| explain(failure, NAME, "inspect").with_key(key);
        let values = [Value::Text(key.as_str())];
        let Answer { rows, .. } = self.connections.run(&self.statements.inspect, &values).await.map_err(explain)?;
        let read = || -> Result<(Inspection, bool), sqlx::Error> {
            let row = rows.first().ok_or(sqlx::Error::RowNotFound)?;
            let mut inspection = Inspection::default();
            inspection.holder = row.try_get("claim")?;
            inspection.held = inspection.holder.is_some();
            inspection.label = row.try_get("label")?;
            inspection.fencing_token = row.try_get::<Option<i64>, _>("token")?.map(token);
            inspection.remaining = row.try_get::<Option<i64>, _>("remaining")?.map(duration);
            // Waiters that poll are not in the queue.
            if self.wake_ups.is_some() {
                inspection.waiters = Some(row.try_get::<i64, _>("waiters")?.unsigned_abs());
            }
            Ok((inspection, row.try_get("may_be_blocked")?))
        };
        let (mut inspection, may_be_blocked) = read().map_err(Failure::Request).map_err(explain)?;
        if may_be_blocked && let Some(blocker) = self.blockers().of(key).await.map_err(explain)?.into_iter().next() {
            blocker.show_in(&mut inspection);
        }
        Ok(inspection)
    }

    async fn list(&self, prefix: &str) -> Result<Vec<LockKey>> {
        let explain = |failure| explain(failure, NAME, "list");
        let Answer { rows, .. } =
            self.connections.run(&self.statements.list, &[Value::Text(prefix)]).await.map_err(explain)?;
        let names = rows.iter().map(|row| row.try_get::<String, _>("name")).collect::<Result<BTreeSet<_>, _>>();
        let mut names = names.map_err(Failure::Request).map_err(explain)?;
        names.extend(self.blockers().with_prefix(prefix).await.map_err(explain)?.into_iter().map(|found| found.name));
        // A row that another program has written may have an invalid name.
        Ok(names.iter().filter_map(|name| LockKey::new(name).ok()).collect())
    }

    async fn force_release(&self, key: &LockKey) -> Result<Release> {
        let explain = |failure| explain(failure, NAME, "force_release").with_key(key);
        let Inspection { holder, fencing_token, blocked_by, .. } = self.inspect(key).await?;
        if blocked_by.is_some() {
            let was_blocked = self.blockers().end_all(key).await.map_err(explain)?;
            return Ok(if was_blocked { Release::Released } else { Release::NotHeld });
        }
        // The request names the grant, because it may arrive after the next one, which may even be of the same claim.
        let Some((holder, token)) = holder.zip(fencing_token) else { return Ok(Release::NotHeld) };
        let values = [Value::Text(key.as_str()), Value::Text(&holder), Value::Integer(token.value().cast_signed())];
        self.run_release(&self.statements.force_release, &values).await.map_err(explain)
    }

    async fn close(&self) -> Result<()> {
        if let Some(wake_ups) = &self.wake_ups {
            wake_ups.close();
        }
        Ok(())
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

/// One call that acquires a lock, in one attempt or in many.
struct Caller<'a> {
    claim: &'a Claim,
    id: String,
    stop: &'a Stop,
    asked_for_blockers_at: Mutex<Option<Moment>>,
}

impl<'a> Caller<'a> {
    fn new(claim: &'a Claim, stop: &'a Stop) -> Self {
        Self { claim, id: id(claim), stop, asked_for_blockers_at: Mutex::new(None) }
    }

    fn may_ask_for_blockers(&self) -> bool {
        let mut asked_at = self.asked_for_blockers_at.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due = asked_at.is_none_or(|asked_at| Moment::now().saturating_duration_since(asked_at) >= BLOCKERS);
        if is_due {
            *asked_at = Some(Moment::now());
        }
        is_due
    }
}

/// A waiting claim, with its place in the queue.
struct Waiting {
    waiter: Waiter,
    ticket: AtomicI64,
}
