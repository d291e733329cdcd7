//! The algorithm of [`Lease`]: a lock is a row with a claim, a fencing token and the end of the lease.
//!
//! Each step is one statement in `src/sql`. Only the server's clock counts.
//!
//! 1. **Acquire** (`acquire.sql`). If the lock is released, has ended or is ours already, lock its row FOR UPDATE.
//!    Write the claim and the end of the lease, and for a new grant a greater token. If there is no row, insert it.
//! 2. **Wait.** Otherwise enter the queue, and try again after a message or at the end of the holder's lease. The
//!    entry lasts about as long as the waiter's own lease, so it also asks often enough to keep that.
//! 3. **Renew** (`renew.sql`). If the row still has the claim and token, and the lease runs, write a later end.
//! 4. **Release** (`release.sql`). If the row still has both, clear the claim, and send the first waiter a message.
//!    The row stays, with its token.
//!
//! Steps 3 and 4 compare the token, because a late copy of step 1 can bring a claim back after another holder.
//!
//! The holder's transactions lock the row FOR KEY SHARE (`fence.sql`). That excludes step 1, but not steps 3 and 4.
//!
//! A token comes from the row and the clock, not from a sequence: a value that is drawn before a wait for the row can
//! be smaller than the one in the row.
//!
//! A release wakes one waiter, because otherwise each grant costs a statement for every waiter. Without a waiter it
//! sends no message, because the server commits transactions that send messages one after another.
//!
//! Writers that are ready together take steps 1 and 4 [in batches](super::batch).
//!
//! Readers and permits have [their own steps](super::share). A writer that can wait skips step 1 while one of them is
//! before it in the queue. Otherwise busy writers would starve it, because they ask before its message arrives.
//!
//! Source: the conflicts in "Row-Level Locks", in the chapter "Explicit Locking" of PostgreSQL's documentation.

use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::wait::{self, Attempt};
use lock_core::backend::{Claim, Grant, Renew, Renewal, Stop, Undone};
use lock_core::{Effect, Error, ErrorKind, FencingToken, LockKey, Moment, Release, Result};
use tokio::time::sleep;

use super::arrivals::{Arrival, Arrivals};
use super::batch::{Batch, Call};
use super::blockers::{Blockers, Searches};
use super::renewals::{BATCH, Renewals, Renewed, Rows, Wanted};
use super::share::{entry, undone};
use super::statements::Statements;
use super::upkeep::Upkeep;
use super::wake_ups::{Waiter, WakeUps, heartbeat};
use super::{Lease, NAME};
use crate::error::{Failure, explain};
use crate::fence::{FenceFunction, GroupFence};
use crate::wire::connections::{Answer, Connections};
use crate::wire::row::{Reply, id, micros, stored};
use crate::wire::value::Value;

/// How often one attempt looks at a row that another transaction has locked for a moment.
const LOOKS: u32 = 5;

/// How often one attempt searches for that transaction. A lock that is in new hands each time is busy.
const SEARCHES: u32 = 2;

/// How soon a waiter tries again if the lock is free, but another transaction has locked its row, or it is the turn of
/// a reader. Nothing wakes the waiter when that transaction or turn ends.
const LOCKED: Duration = Duration::from_millis(250);

/// The table of the leases, as one client uses it.
pub(crate) struct Table {
    pub(crate) statements: Arc<Statements>,
    pub(crate) connections: Arc<Connections>,
    /// `None` through a pooler, which delivers no messages.
    pub(crate) wake_ups: Option<WakeUps>,
    pub(crate) poll_interval: Duration,
    /// What a grant needs for `fenced`.
    pub(crate) fence: Arc<FenceFunction>,
    pub(crate) upkeep: Arc<Upkeep>,
    pub(super) arrivals: Arrivals,
    pub(super) acquires: Batch,
    pub(super) renewals: Renewals,
    pub(super) releases: Batch,
}

impl Table {
    pub(super) async fn try_acquire(&self, claim: &Claim) -> Result<Option<Grant>> {
        match self.attempt(claim, &id(claim), None, &Searches::new(&Stop::new())).await? {
            Attempt::Granted(grant) => Ok(Some(grant)),
            Attempt::Busy { .. } => Ok(None),
        }
    }

    /// Waits in the queue, or polls if no messages arrive. A free lock costs one request.
    pub(super) async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        let (id, searches) = (id(claim), Searches::new(stop));
        let Some(wake_ups) = &self.wake_ups else {
            return wait::poll(stop, self.poll_interval, || self.attempt(claim, &id, None, &searches)).await;
        };
        let waiter = wake_ups.wait_for(&claim.key, &entry(claim));
        let granted = wait::subscribed(stop, || self.attempt(claim, &id, Some(&waiter), &searches), &waiter).await;
        if let Ok(Some(_)) = granted {
            return granted;
        }
        let left = self.leave(claim, "acquire").await;
        match granted {
            Err(error) if left.is_err() => Err(error.with_effect(Effect::Unknown)),
            // The entry that is left is only a hint, and ends by itself.
            granted => granted,
        }
    }

    /// Tries once. If the lease has ended but a transaction blocks the lock, ends that one if its client has stopped,
    /// or else names it. A commit that does not end is an error, because nobody holds the lock.
    async fn attempt(
        &self,
        claim: &Claim,
        id: &str,
        waiter: Option<&Waiter>,
        searches: &Searches<'_>,
    ) -> Result<Attempt> {
        let mut attempt = self.take(claim, id, waiter, searches.stop).await?;
        if attempt.is_none() && searches.may_begin() {
            for _ in 0..SEARCHES {
                let cleared = Box::pin(self.blockers().clear(&claim.key)).await;
                let (has_gone, blocker) =
                    cleared.map_err(|failure| explain(failure, NAME, "acquire").with_key(&claim.key))?;
                searches.report(blocker.as_ref());
                if has_gone {
                    attempt = self.take(claim, id, waiter, searches.stop).await?;
                }
                if !has_gone || attempt.is_some() {
                    break;
                }
            }
        }
        if attempt.is_some() {
            searches.report(None);
        }
        Ok(attempt.unwrap_or(Attempt::Busy { remaining: Some(LOCKED) }))
    }

    /// Returns `None` if the lock is free, but another transaction seems to have locked its row.
    async fn take(&self, claim: &Claim, id: &str, waiter: Option<&Waiter>, stop: &Stop) -> Result<Option<Attempt>> {
        let explain = |failure| explain(failure, NAME, "acquire").with_key(&claim.key);
        let ttl = Lease::GUARANTEES.round_ttl(claim.lease.ttl(), NAME, "acquire");
        let ttl = ttl.map_err(|error| error.with_key(&claim.key))?;
        let (mut looks, mut is_repeated, mut give_up_at) = (0, false, None);
        loop {
            let ticket = waiter.map(Waiter::ticket);
            let answer = if claim.mode.is_exclusive() {
                let Some(answer) = self.ask_as_writer(claim, id, ttl, ticket, looks).await? else {
                    let limit = self.connections.current_limit();
                    if !give_up_at.get_or_insert_with(|| Moment::now().saturating_add(limit)).remaining().is_zero() {
                        continue;
                    }
                    let failure = Failure::Uncommitted { by: "another transaction".to_owned(), limit };
                    return Err(explain(if is_repeated { Failure::Repeated(Some(failure.into())) } else { failure }));
                };
                answer
            } else {
                let arrival = Arrival { claim: claim.clone(), ttl, ticket };
                self.arrivals.ask(&self.connections, &self.statements, arrival).await?
            };
            is_repeated |= answer.is_repeated;
            let reply = answer.rows.first().map_or(Ok(None), Reply::read).map_err(Failure::Request).map_err(explain)?;
            match reply {
                Some(Reply::Granted { token, group }) => {
                    let function = Arc::clone(&self.fence);
                    let grant = Grant::new(claim.clone(), answer.sent_at, ttl).with_fencing_token(token);
                    let grant = match group {
                        None => grant.with_state(function),
                        Some(group) => grant.with_state(Arc::new(GroupFence { function, group })),
                    };
                    return Ok(Some(Attempt::Granted(grant)));
                }
                Some(Reply::Held { holder, remaining, entered, may_be_blocked }) => {
                    if let Some(token) = holder {
                        stop.report_holder(token);
                    }
                    let must_look = waiter
                        .zip(entered)
                        .is_some_and(|(waiter, (ticket, is_first))| waiter.listen(ticket) && is_first);
                    // A release at the same moment did not see the new entry, and woke nobody if the queue was empty.
                    // So look once more. If messages do not arrive yet, the waiter is woken when they do.
                    if !must_look {
                        let remaining = Some(remaining.min(heartbeat(ttl)));
                        return Ok((!may_be_blocked).then_some(Attempt::Busy { remaining }));
                    }
                }
                // The first request of this claim may have come before the reader, and may still be granted.
                Some(Reply::Behind { .. }) if is_repeated => return Err(explain(Failure::Repeated(None))),
                Some(Reply::Behind { ticket: place }) => {
                    if let Some(waiter) = waiter {
                        waiter.listen(place);
                    }
                    self.wake_those_that_fit(&claim.key).await;
                    // A transaction may keep the lock from the others too.
                    return Ok(None);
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

    /// Returns `None` if another transaction is creating the row.
    async fn ask_as_writer(
        &self,
        claim: &Claim,
        id: &str,
        ttl: Duration,
        ticket: Option<i64>,
        looks: u32,
    ) -> Result<Option<Answer>> {
        let values = [
            Value::Text(claim.key.as_str()),
            Value::Text(id),
            Value::Integer(micros(ttl)),
            Value::Optional(claim.label.as_deref()),
            Value::Boolean(ticket.is_some()),
            Value::Integer(ticket.unwrap_or(0)),
        ];
        // A batch serves no claim that is in the queue, or whose row is locked.
        let answer = if ticket.unwrap_or(0) == 0 && looks == 0 {
            let call =
                Call { key: claim.key.clone(), id: id.to_owned(), number: micros(ttl), label: claim.label.clone() };
            self.acquires.run(&self.connections, &self.statements, call, &values).await
        } else {
            self.connections.run(&self.statements.acquire, &values).await
        };
        match answer {
            // Another client creates the same lock, and its transaction has not ended. Or somebody has locked the
            // whole table, and then a release fails, too. It names a claim that holds nothing, because it may
            // arrive after this claim has been granted the lock.
            Err(failure @ Failure::Request(_)) if failure.sqlstate().as_deref() == Some("55P03") => {
                self.free(&claim.key, &format!("not {id}"), None, "acquire").await?;
                Ok(None)
            }
            answer => answer.map(Some).map_err(|failure| explain(failure, NAME, "acquire").with_key(&claim.key)),
        }
    }

    pub(super) async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        let renewals = match batch.iter().all(|renew| renew.grant.claim.mode.is_exclusive()) {
            true => self.renew_leases(batch).await,
            false => Box::pin(self.renew_mixed(batch)).await,
        };
        let locked = |renew: &Renew<'_>| explain(Failure::Locked, NAME, "renew").with_key(&renew.grant.claim.key);
        renewals.into_iter().zip(batch).map(|(renewal, renew)| renewal?.ok_or_else(|| locked(renew))).collect()
    }

    pub(super) async fn renew_leases(&self, batch: &[Renew<'_>]) -> Vec<Result<Option<Renewal>>> {
        let mut renewals = Vec::with_capacity(batch.len());
        for some in batch.chunks(BATCH) {
            renewals.extend(self.renew_some(some, Rows::Leases).await);
        }
        renewals
    }

    /// Renews with one statement. `None` means that the row is locked.
    pub(super) async fn renew_some(&self, batch: &[Renew<'_>], rows: Rows) -> Vec<Result<Option<Renewal>>> {
        let ttls: Vec<_> = batch.iter().map(|renew| Lease::GUARANTEES.round_ttl(renew.ttl, NAME, "renew")).collect();
        let wanted = Vec::from_iter(batch.iter().zip(&ttls).map(|(renew, ttl)| Wanted {
            key: renew.grant.claim.key.clone(),
            id: id(&renew.grant.claim),
            // An invalid ttl is refused below, and -1 changes no lease unless the renewal is the last one.
            ttl_micros: ttl.as_ref().map_or(-1, |ttl| micros(*ttl)),
            is_last: renew.last && ttl.is_ok(),
            token: stored(renew.grant.fencing_token),
        }));
        let answer = self.renewals.run(&self.connections, &self.statements, rows, &wanted).await;
        let answer = answer.map_err(|failure| explain(failure, NAME, "renew"));
        self.upkeep.run_if_due(0);
        let renewals = wanted.iter().zip(ttls).map(|(Wanted { key, id, .. }, ttl)| {
            let renewal = || {
                let (ttl, Renewed { sent_at, answers }) = (ttl?, answer.as_ref().map_err(Clone::clone)?);
                match answers.get(id).map(String::as_str) {
                    Some("renewed") => Ok(Some(Renewal::new(*sent_at, ttl))),
                    Some(_) => Ok(None),
                    None => Err(Error::new(ErrorKind::Lost, Effect::None, NAME, "renew", "the lock is no longer held")),
                }
            };
            renewal().map_err(|error| error.with_key(key))
        });
        renewals.collect()
    }

    pub(super) async fn release(&self, grant: &Grant) -> Result<Release> {
        let claim = &grant.claim;
        if claim.mode.is_exclusive() {
            let answer = self.ask_to_free(&claim.key, &id(claim), grant.fencing_token).await;
            // The queue orders the waiters, so a client that steps back only has to let the first one begin.
            grant.report_waiters(answer.as_ref().is_ok_and(has_woken).into(), 1);
            let released = answer.and_then(|answer| self.read_release(&answer));
            return released.map_err(|failure| explain(failure, NAME, "release").with_key(&claim.key));
        }
        let released = self.release_hold(claim, grant.fencing_token).await;
        released.map_err(|failure| explain(failure, NAME, "release").with_key(&claim.key))
    }

    pub(super) async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        if claim.mode.is_exclusive() {
            self.free(&claim.key, &id(claim), None, "abandon").await?;
        } else {
            let released = undone(self.release_hold(claim, None).await);
            released.map_err(|failure| explain(failure, NAME, "abandon").with_key(&claim.key))?;
        }
        self.leave(claim, "abandon").await?;
        // The server may still run a statement whose reply did not arrive.
        Ok(Undone::MayStillLand)
    }

    /// Releases the lock if `id` holds it: with this token, or with any if there is none.
    pub(super) async fn free(
        &self,
        key: &LockKey,
        id: &str,
        token: Option<FencingToken>,
        operation: &'static str,
    ) -> Result<Release> {
        let released = self.ask_to_free(key, id, token).await.and_then(|answer| self.read_release(&answer));
        released.map_err(|failure| explain(failure, NAME, operation).with_key(key))
    }

    async fn ask_to_free(&self, key: &LockKey, id: &str, token: Option<FencingToken>) -> Result<Answer, Failure> {
        let values = [Value::Text(key.as_str()), Value::Text(id), Value::Integer(stored(token))];
        if token.is_some() {
            let call = Call { key: key.clone(), id: id.to_owned(), number: stored(token), label: None };
            self.releases.run(&self.connections, &self.statements, call, &values).await
        } else {
            self.connections.run(&self.statements.release, &values).await
        }
    }

    pub(super) fn read_release(&self, answer: &Answer) -> Result<Release, Failure> {
        let Some(was_held) = answer.rows.first().map_or(Ok(None), |row| row.try_get("was_held"))? else {
            return if answer.is_repeated { Err(Failure::Repeated(None)) } else { Ok(Release::NotHeld) };
        };
        self.upkeep.run_if_due(1);
        Ok(if was_held { Release::Released } else { Release::NotHeld })
    }

    async fn leave(&self, claim: &Claim, operation: &'static str) -> Result<()> {
        let entry = entry(claim);
        let values = [Value::Text(claim.key.as_str()), Value::Text(&entry)];
        let left = match claim.mode.is_exclusive() {
            true => self.connections.run(&self.statements.leave, &values).await.map(drop),
            false => undone(self.connections.run(&self.statements.share.leave, &values).await),
        };
        left.map_err(|failure| explain(failure, NAME, operation).with_key(&claim.key))
    }

    pub(super) fn blockers(&self) -> Blockers<'_> {
        Blockers { connections: &self.connections, statements: &self.statements }
    }
}

/// Whether a release has woken a waiter. The answer of a batch lacks the column, because its locks have no waiters.
fn has_woken(answer: &Answer) -> bool {
    answer.rows.first().is_some_and(|row| row.try_get::<i64, _>("woken").is_ok_and(|woken| woken > 0))
}
