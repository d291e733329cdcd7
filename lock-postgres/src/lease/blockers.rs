//! Finds, reports and ends *blockers*: transactions that keep a lock's row locked after its lease is over.
//!
//! Ending a blocker is safe, because the server unlocks the row only once the transaction can commit nothing more.
//!
//! A reader fences the row of its group, so its stalled transaction is ended only when the group has no hold left.
//!
//! Our own requests also lock the row until they have committed, which takes for ever while no synchronous replica
//! answers. Such a *pending* transaction is not a holder. The client waits for it, and reports an outage after the
//! request timeout.

use std::fmt;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use lock_core::backend::{Inspection, Stop};
use lock_core::{FencingToken, LockKey, Moment};
use tokio::time::sleep;

use super::statements::Statements;
use crate::error::{Failure, sqlstate};
use crate::wire::client::row::Row;
use crate::wire::connections::{Answer, Connections};
use crate::wire::row::token;
use crate::wire::statement::Statement;
use crate::wire::value::{Value, literal};

/// How often a client checks whether a transaction that it has ended is gone.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The pause between two checks of a pending transaction doubles, within these bounds.
const FIRST_PAUSE: Duration = Duration::from_millis(2);
const LONGEST_PAUSE: Duration = Duration::from_millis(250);

/// How often a waiter searches for blockers. A search is costly, because it reads all of `pg_locks`.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);

/// The requests about blockers.
pub(crate) struct Blockers<'a> {
    pub(crate) connections: &'a Connections,
    pub(crate) statements: &'a Statements,
}

/// Limits how often one acquisition searches for blockers, and reports them to `Locks`.
pub(crate) struct Searches<'a> {
    pub(super) stop: &'a Stop,
    last: Mutex<Option<Moment>>,
}

/// The result of [`Blockers::clear`].
pub(crate) struct Cleared {
    /// Whether a transaction has ended, so that another attempt may succeed.
    pub(crate) has_any_ended: bool,
    pub(crate) still_blocking: Option<Blocker>,
}

/// The result of [`Blockers::await_pending`].
struct Settled {
    has_waited: bool,
    /// None of these is pending.
    blockers: Vec<Blocker>,
}

/// The pending transaction for which a client waits.
struct Awaited {
    xid: String,
    give_up_at: Moment,
}

/// A row of `blockers.sql`.
#[derive(Debug)]
pub(crate) struct Blocker {
    pub(crate) name: String,
    claim: Option<String>,
    label: Option<String>,
    token: i64,
    xid: String,
    /// `None` for a prepared transaction, which has a `gid` instead.
    pid: Option<i32>,
    gid: Option<String>,
    user: Option<String>,
    application: Option<String>,
    since: Option<String>,
    is_stalled: bool,
    is_pending: bool,
}

impl Blockers<'_> {
    pub(crate) async fn of(&self, key: &LockKey) -> Result<Vec<Blocker>, Failure> {
        Ok(self.await_pending(key).await?.blockers)
    }

    pub(crate) async fn with_prefix(&self, prefix: &str) -> Result<Vec<Blocker>, Failure> {
        let mut found = self.find(&self.statements.blockers_with_prefix, prefix).await?;
        found.retain(|blocker| !blocker.is_pending);
        Ok(found)
    }

    /// Waits for a pending transaction, and ends stalled transactions if this user has permission.
    pub(crate) async fn clear(&self, key: &LockKey) -> Result<Cleared, Failure> {
        let Settled { has_waited, blockers } = match self.await_pending(key).await {
            // The user may not read the system views. This fallback needs none, but briefly locks the row itself.
            Err(failure) if failure.is_refusal() => {
                self.connections.run(&self.statements.await_writers, &[Value::Text(key.as_str())]).await?;
                return Ok(Cleared { has_any_ended: false, still_blocking: None });
            }
            found => found?,
        };
        let ended = self.end(key, blockers.iter().filter(|blocker| blocker.is_stalled)).await?;
        let still_blocking = blockers.into_iter().find(|blocker| !ended.contains(&blocker.xid));
        Ok(Cleared { has_any_ended: has_waited || !ended.is_empty(), still_blocking })
    }

    /// If all blockers are pending, waits for the first.
    async fn await_pending(&self, key: &LockKey) -> Result<Settled, Failure> {
        let max_wait = self.connections.current_timeout();
        let mut pause = FIRST_PAUSE;
        let mut awaited = None::<Awaited>;
        loop {
            let asked_at = Moment::now();
            let mut found = self.find(&self.statements.blockers, key.as_str()).await?;
            let pending = match &awaited {
                Some(awaited) => found.iter().find(|one| one.xid == awaited.xid),
                None => found.first(),
            };
            let are_all_pending = found.iter().all(|one| one.is_pending);
            let Some(pending) = pending.filter(|_| are_all_pending) else {
                found.retain(|one| !one.is_pending);
                return Ok(Settled { has_waited: awaited.is_some(), blockers: found });
            };
            let Awaited { give_up_at, .. } = awaited.get_or_insert_with(|| Awaited {
                xid: pending.xid.clone(),
                give_up_at: Moment::now().saturating_add(max_wait),
            });
            if asked_at >= *give_up_at {
                return Err(Failure::Uncommitted { by: pending.to_string(), max_wait });
            }
            sleep(pause.min(give_up_at.remaining())).await;
            pause = LONGEST_PAUSE.min(pause * 2);
        }
    }

    /// Ends all blockers of the grant with the token `seen`. Returns whether there were any.
    pub(crate) async fn end_all(&self, key: &LockKey, seen: FencingToken) -> Result<bool, Failure> {
        let mut blockers = self.of(key).await?;
        blockers.retain(|blocker| token(blocker.token) == seen);
        let ended = self.end(key, blockers.iter()).await?;
        match blockers.iter().find(|blocker| !ended.contains(&blocker.xid)) {
            Some(left) => Err(Failure::Blocked { by: left.to_string(), remedy: left.remedy() }),
            None => Ok(!blockers.is_empty()),
        }
    }

    /// Ends these transactions, and waits up to the request timeout. Returns the ids of those that are gone.
    async fn end(
        &self,
        key: &LockKey,
        blockers: impl Iterator<Item = &Blocker> + Send,
    ) -> Result<Vec<String>, Failure> {
        let mut ending = Vec::new();
        for blocker in blockers {
            match self.connections.run(&self.statements.end, &[Value::Text(&blocker.xid)]).await {
                Err(failure) if failure.sqlstate().as_deref() == Some(sqlstate::INSUFFICIENT_PRIVILEGE) => {}
                Err(failure) => return Err(failure),
                // A prepared transaction has no process that could have been ended.
                Ok(_) if blocker.pid.is_none() => {}
                Ok(_) => {
                    tracing::warn!(
                        transaction = %blocker,
                        "ending a transaction that has outlived its lease"
                    );
                    ending.push(blocker.xid.clone());
                }
            }
        }
        let give_up_at = Moment::now().saturating_add(self.connections.request_timeout());
        while !ending.is_empty() {
            let left = self.find(&self.statements.blockers, key.as_str()).await?;
            let is_left = |xid: &String| left.iter().any(|blocker| blocker.xid == *xid);
            if !ending.iter().any(is_left) || give_up_at.remaining().is_zero() {
                ending.retain(|xid| !is_left(xid));
                break;
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(ending)
    }

    async fn find(&self, statement: &Statement, name: &str) -> Result<Vec<Blocker>, Failure> {
        let Answer { rows, .. } = self.connections.run(statement, &[Value::Text(name)]).await?;
        rows.iter().map(Blocker::read).collect::<Result<_, _>>().map_err(Failure::Request)
    }
}

impl<'a> Searches<'a> {
    pub(crate) const fn new(stop: &'a Stop) -> Self {
        Self { stop, last: Mutex::new(None) }
    }

    pub(crate) fn may_begin(&self) -> bool {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due = last.is_none_or(|last| Moment::now().saturating_duration_since(last) >= SEARCH_INTERVAL);
        if is_due {
            *last = Some(Moment::now());
        }
        is_due
    }

    pub(crate) fn report(&self, blocker: Option<&Blocker>) {
        self.stop.report_blocker(blocker.map(ToString::to_string));
    }
}

impl Blocker {
    fn read(row: &Row) -> Result<Self, sqlx::Error> {
        Ok(Self {
            name: row.try_get("name")?,
            claim: row.try_get("claim")?,
            label: row.try_get("label")?,
            token: row.try_get("token")?,
            xid: row.try_get("xid")?,
            pid: row.try_get("pid")?,
            gid: row.try_get("gid")?,
            user: row.try_get("usename")?,
            application: row.try_get("application_name")?,
            since: row.try_get("since")?,
            is_stalled: row.try_get("is_stalled")?,
            is_pending: row.try_get("is_pending")?,
        })
    }

    /// Reports the lock as held by its last holder, whose transaction can still commit.
    pub(crate) fn show_in(self, inspection: &mut Inspection) {
        inspection.held = true;
        inspection.blocked_by = Some(self.to_string());
        inspection.holder = self.claim;
        inspection.label = self.label;
        inspection.fencing_token = Some(token(self.token));
        inspection.remaining = Some(Duration::ZERO);
    }

    /// Tells an operator how to end the transaction.
    fn remedy(&self) -> String {
        match self.pid {
            Some(pid) => {
                format!("run SELECT pg_terminate_backend({pid}) as its user, or as a member of pg_signal_backend")
            }
            None => format!("run ROLLBACK PREPARED or COMMIT PREPARED {}", literal(self.gid.as_deref().unwrap_or(""))),
        }
    }
}

impl fmt::Display for Blocker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(pid) = self.pid else {
            return write!(f, "the prepared transaction {:?}", self.gid.as_deref().unwrap_or(&self.xid));
        };
        write!(f, "the transaction of server process {pid} (user {:?}", self.user.as_deref().unwrap_or("?"))?;
        if let Some(application) = self.application.as_ref().filter(|name| !name.is_empty()) {
            write!(f, ", application {application:?}")?;
        }
        if let Some(since) = &self.since {
            write!(f, ", open since {since} UTC")?;
        }
        f.write_str(")")
    }
}
