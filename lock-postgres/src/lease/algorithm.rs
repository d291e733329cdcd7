//! The algorithm of [`Lease`]: a lock is a row with a claim, a fencing token and an expiry time.
//!
//! Each step is one statement in `src/sql`, and uses only the server's clock.
//!
//! 1. **Acquire** (`acquire.sql`). If the lock is released, has expired or is ours already, lock its row FOR UPDATE.
//!    Write the claim and the expiry time, and for a new grant a greater token. If there is no row, insert it.
//! 2. **Wait.** Otherwise enter the queue, and try again after a notification or when the holder's lease expires. A
//!    queue entry expires too, so the waiter also tries often enough to keep its entry alive.
//! 3. **Renew** (`renew.sql`). If the row still has the claim and token, and has not expired, extend the lease.
//! 4. **Release** (`release.sql`). If the row still has the claim and token, clear the claim and notify the first
//!    waiter. The row stays, with its token.
//!
//! Steps 3 and 4 compare the token as well as the claim. A delayed copy of step 1 can grant the lock to the same claim
//! again after another client has held it, and only the token shows that this is a new grant.
//!
//! The holder's fenced transactions lock the row FOR KEY SHARE (`fence.sql`). This blocks step 1, but not 3 and 4.
//!
//! A token comes from the row and the clock, not from a sequence. A statement could draw a value from a sequence, wait
//! for the row, and then overwrite a greater token.
//!
//! A release wakes only one waiter, because otherwise each grant would cost a statement for every waiter. If nobody
//! waits, it sends no notification, because the server commits notifying transactions one at a time.
//!
//! Concurrent writers of one client run steps 1 and 4 [in batches](super::batch).
//!
//! Readers and permits have [their own steps](super::share). A writer that can wait does not take a free lock while a
//! reader or permit is ahead of it in the queue. Otherwise busy writers would always take the lock before that waiter
//! receives its notification.
//!
//! Source: the conflicts in "Row-Level Locks", in the chapter "Explicit Locking" of PostgreSQL's documentation.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use lock_core::backend::wait::{self, Attempt};
use lock_core::backend::{Claim, Grant, Renew, Renewal, Stop, Undone};
use lock_core::tables::Presence;
use lock_core::{Effect, Error, ErrorKind, FencingToken, LockKey, Moment, Release, Result};
use tokio::time::sleep;

use super::arrivals::{Arrival, Arrivals};
use super::batch::{Batch, Call};
use super::blockers::{Blockers, Cleared, Searches};
use super::presence::are_gone;
use super::renewals::{BATCH, Extension, Renewals, Renewed, Rows};
use super::share::{Groups, entry, ignore_missing_function};
use super::statements::Statements;
use super::upkeep::Upkeep;
use super::wake_ups::{Waiter, WakeUps, heartbeat};
use super::{Lease, NAME};
use crate::error::{Failure, explain, sqlstate};
use crate::fence::{FenceFunction, GroupFence};
use crate::wire::connections::{Answer, Connections};
use crate::wire::row::{ANY_TOKEN, NO_TICKET, Reply, id, micros, stored};
use crate::wire::statement::LOCK_TIMEOUT;
use crate::wire::value::Value;

/// How many times one attempt retries while another transaction has locked the row, which is usually brief.
const MAX_RETRIES: u32 = 5;

/// How many times one attempt searches for the blocking transaction. If a new one blocks each time, the lock is busy.
const MAX_SEARCHES: u32 = 2;

/// How soon a waiter retries if the lock is free, but its row is locked or a reader or permit is ahead in the queue. No
/// notification tells the waiter when either obstacle is gone.
const BLOCKED_RETRY_DELAY: Duration = Duration::from_millis(250);

/// A waiter takes a free lock with a single request.
const REQUESTS_TO_ACQUIRE: u8 = 1;

/// The table of the leases, as one client uses it.
pub(crate) struct Table {
    pub(crate) statements: Arc<Statements>,
    pub(crate) connections: Arc<Connections>,
    /// `None` behind a pooler, which delivers no notifications.
    pub(crate) wake_ups: Option<WakeUps>,
    pub(crate) poll_interval: Duration,
    /// Each grant carries this, so that its guard can fence a transaction.
    pub(crate) fence: Arc<FenceFunction>,
    pub(crate) upkeep: Arc<Upkeep>,
    pub(crate) presence: Arc<Presence>,
    /// The schema of the options.
    pub(super) schema: Option<String>,
    pub(super) arrivals: Arrivals,
    pub(super) acquires: Batch,
    pub(super) renewals: Renewals,
    pub(super) releases: Batch,
}

/// The result of step 1.
enum Taken {
    /// The lock is granted, or another claim holds it.
    Decided(Attempt),
    /// The lock is free, but was not granted. A transaction may be blocking it.
    MayBeBlocked,
}

/// The result of sending a writer's step 1 once.
enum Sent {
    Answered(Answer),
    /// Another transaction is creating the row, and has not committed yet.
    RowIsUncommitted,
}

/// The result of step 3 for a lock that is not known to be lost.
enum Extended {
    Done(Renewal),
    /// Another transaction has locked the row, so the lease is unchanged.
    RowIsLocked,
}

impl Table {
    pub(super) async fn try_acquire(&self, claim: &Claim) -> Result<Option<Grant>> {
        match self.attempt(claim, &id(claim), None, &Searches::new(&Stop::new())).await? {
            Attempt::Granted(grant) => Ok(Some(grant)),
            Attempt::Busy { .. } => Ok(None),
        }
    }

    /// Waits in the queue, or polls behind a pooler. A free lock costs one request.
    pub(super) async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        let id = id(claim);
        let searches = Searches::new(stop);
        let Some(wake_ups) = &self.wake_ups else {
            return wait::poll(stop, self.poll_interval, || self.attempt(claim, &id, None, &searches)).await;
        };
        let waiter = wake_ups.wait_for(&claim.key, &entry(claim));
        let granted = wait::subscribed(stop, || self.attempt(claim, &id, Some(&waiter), &searches), &waiter).await;
        // Without an entry in the queue, a failure to leave would only make `Locks` abandon the claim for a whole ttl.
        let was_never_applied = |error: &Error| error.effect() == Effect::None && waiter.ticket() == NO_TICKET;
        if matches!(granted, Ok(Some(_))) || granted.as_ref().is_err_and(was_never_applied) {
            return granted;
        }
        let left = self.leave(claim, "acquire").await;
        match granted {
            Err(error) if left.is_err() => Err(error.with_effect(Effect::Unknown)),
            // If leaving has failed, the entry does no harm: it is only a hint, and expires by itself.
            granted => granted,
        }
    }

    /// Makes one attempt. A transaction may block a lock whose lease is over. The attempt ends a stalled transaction,
    /// and reports any other. A commit that hangs is an error and not "busy", because nobody holds the lock.
    async fn attempt(
        &self,
        claim: &Claim,
        id: &str,
        waiter: Option<&Waiter>,
        searches: &Searches<'_>,
    ) -> Result<Attempt> {
        if let Some(too_soon) = self.presence.too_soon_for(claim, NAME) {
            // A read shows whether the tables are still missing, or missing again.
            let values = [Value::Text(claim.key.as_str())];
            let read = Box::pin(self.connections.run(&self.statements.inspect, &values)).await;
            read.map_err(|failure| explain(failure, NAME, "acquire").with_effect(Effect::None).with_key(&claim.key))?;
            self.presence.note_tables();
            return Err(too_soon);
        }
        let mut taken = self.take(claim, id, waiter, searches.stop).await?;
        if matches!(taken, Taken::MayBeBlocked) && searches.may_begin() {
            for _ in 0..MAX_SEARCHES {
                let cleared = Box::pin(self.blockers().clear(&claim.key)).await;
                let Cleared { has_any_ended, still_blocking } =
                    cleared.map_err(|failure| explain(failure, NAME, "acquire").with_key(&claim.key))?;
                searches.report(still_blocking.as_ref());
                if !has_any_ended {
                    break;
                }
                taken = self.take(claim, id, waiter, searches.stop).await?;
                if matches!(taken, Taken::Decided(_)) {
                    break;
                }
            }
        }
        match taken {
            Taken::Decided(attempt) => {
                searches.report(None);
                Ok(attempt)
            }
            Taken::MayBeBlocked => Ok(Attempt::Busy { remaining: Some(BLOCKED_RETRY_DELAY) }),
        }
    }

    /// Runs step 1.
    async fn take(&self, claim: &Claim, id: &str, waiter: Option<&Waiter>, stop: &Stop) -> Result<Taken> {
        let explain = |failure| explain(failure, NAME, "acquire").with_key(&claim.key);
        let ttl = Lease::GUARANTEES.round_ttl(claim.lease.ttl(), NAME, "acquire");
        let ttl = ttl.map_err(|error| error.with_key(&claim.key))?;
        let mut retries = 0;
        let mut is_repeated = false;
        let mut give_up_at = None;
        loop {
            let ticket = waiter.map(Waiter::ticket);
            let answer = if claim.mode.is_exclusive() {
                let Sent::Answered(answer) = self.send_acquire(claim, id, ttl, ticket, retries).await? else {
                    let max_wait = self.connections.current_timeout();
                    let end = give_up_at.get_or_insert_with(|| Moment::now().saturating_add(max_wait));
                    if !end.remaining().is_zero() {
                        continue;
                    }
                    let failure = Failure::Uncommitted { by: "another transaction".to_owned(), max_wait };
                    return Err(explain(if is_repeated { Failure::Repeated(failure.into()) } else { failure }));
                };
                answer
            } else {
                let arrival = Arrival { claim: claim.clone(), ttl, ticket };
                self.arrivals.ask(&self.connections, &self.statements, arrival).await?
            };
            self.presence.note_tables();
            is_repeated |= answer.is_repeated;
            match Reply::read(&answer.rows, claim.mode).map_err(Failure::Request).map_err(explain)? {
                Reply::Granted { token, group } => {
                    let function = Arc::clone(&self.fence);
                    let grant = Grant::new(claim.clone(), answer.sent_at, ttl).with_fencing_token(token);
                    let grant = match group {
                        None => grant.with_state(function),
                        Some(group) => grant.with_state(Arc::new(GroupFence { function, group })),
                    };
                    return Ok(Taken::Decided(Attempt::Granted(grant)));
                }
                Reply::Held { holder, remaining, place, may_be_blocked } => {
                    if let Some(token) = holder {
                        stop.report_holder(token);
                    }
                    let must_retry =
                        waiter.zip(place).is_some_and(|(waiter, place)| waiter.listen(place.ticket) && place.is_first);
                    // A concurrent release cannot see our new entry, and wakes nobody if the queue was empty. So try
                    // once more. A listener that is not connected yet wakes the waiter anyway when it connects.
                    if !must_retry {
                        let busy = Attempt::Busy { remaining: Some(remaining.min(heartbeat(ttl))) };
                        return Ok(if may_be_blocked { Taken::MayBeBlocked } else { Taken::Decided(busy) });
                    }
                }
                // The first copy of this request may have arrived before the reader, and may still be granted.
                Reply::Behind { .. } if is_repeated => return Err(explain(Failure::ReplyLost)),
                Reply::Behind { ticket } => {
                    if let Some(waiter) = waiter {
                        waiter.listen(ticket);
                    }
                    self.groups().wake_admissible(&claim.key).await;
                    // Let the caller search for a transaction that blocks the earlier waiters too.
                    return Ok(Taken::MayBeBlocked);
                }
                // The other transaction may be the first copy of this request, which may still be granted.
                Reply::Locked | Reply::Changed if retries == MAX_RETRIES && is_repeated => {
                    return Err(explain(Failure::ReplyLost));
                }
                Reply::Locked | Reply::Changed if retries == MAX_RETRIES => return Ok(Taken::MayBeBlocked),
                Reply::Locked => sleep(Duration::from_millis(u64::from(retries))).await,
                Reply::Changed => {}
            }
            retries += 1;
        }
    }

    /// `ticket` is `None` if the claim does not wait.
    async fn send_acquire(
        &self,
        claim: &Claim,
        id: &str,
        ttl: Duration,
        ticket: Option<i64>,
        retries: u32,
    ) -> Result<Sent> {
        let waits = ticket.is_some();
        let ticket = ticket.unwrap_or(NO_TICKET);
        let values = [
            Value::Text(claim.key.as_str()),
            Value::Text(id),
            Value::Integer(micros(ttl)),
            Value::Optional(claim.label.as_deref()),
            Value::Boolean(waits),
            Value::Integer(ticket),
        ];
        // A batch would skip a claim that is in the queue, or whose row is locked.
        let answer = if ticket == NO_TICKET && retries == 0 {
            self.acquires.run(&self.connections, &self.statements, Call::acquire(claim, id, ttl), &values).await
        } else {
            self.connections.run(&self.statements.acquire, &values).await
        };
        match answer {
            // A lock timeout has two causes: another client is inserting the same row, or somebody has locked the whole
            // table. A release tells them apart, because it fails only in the second case. It names a dummy claim,
            // because it may be delayed until after the real claim is granted.
            Err(failure @ Failure::Request(_))
                if failure.sqlstate().as_deref() == Some(sqlstate::LOCK_NOT_AVAILABLE) =>
            {
                self.free(&claim.key, &format!("not {id}"), ANY_TOKEN, "acquire").await?;
                Ok(Sent::RowIsUncommitted)
            }
            answer => {
                answer.map(Sent::Answered).map_err(|failure| explain(failure, NAME, "acquire").with_key(&claim.key))
            }
        }
    }

    pub(super) async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        let renewals = match batch.iter().all(|renew| renew.grant.claim.mode.is_exclusive()) {
            true => self.renew_leases(batch).await,
            false => Box::pin(self.renew_mixed(batch)).await,
        };
        let renewals = renewals.into_iter().zip(batch).map(|(extended, renew)| match extended? {
            Extended::Done(renewal) => Ok(renewal),
            Extended::RowIsLocked => Err(explain(Failure::Locked, NAME, "renew").with_key(&renew.grant.claim.key)),
        });
        renewals.collect()
    }

    async fn renew_leases(&self, batch: &[Renew<'_>]) -> Vec<Result<Extended>> {
        let mut renewals = Vec::with_capacity(batch.len());
        for some in batch.chunks(BATCH) {
            renewals.extend(self.renew_some(some, Rows::Leases).await);
        }
        renewals
    }

    /// Renews a batch that contains holds.
    async fn renew_mixed(&self, batch: &[Renew<'_>]) -> Vec<Result<Extended>> {
        let is_exclusive = |renew: &Renew<'_>| renew.grant.claim.mode.is_exclusive();
        let (leases, holds): (Vec<_>, Vec<_>) = batch.iter().copied().partition(is_exclusive);
        let shortest = batch.iter().map(|renew| renew.ttl).min().unwrap_or_default();
        // A wait for a busy group must end well before any lease, the request timeout and the server's lock timeout.
        let max_wait = (shortest / 10).min(self.connections.request_timeout() / 4).min(LOCK_TIMEOUT / 2);
        let (leases, holds) = tokio::join!(self.renew_leases(&leases), self.renew_holds(&holds, max_wait));
        let mut leases = leases.into_iter();
        let mut holds = holds.into_iter();
        batch.iter().filter_map(|renew| if is_exclusive(renew) { leases.next() } else { holds.next() }).collect()
    }

    /// Renews holds in two passes. The first skips locked rows, because a batch that waited would keep the rows of
    /// other groups locked. But a busy group's row is locked most of the time, so the second pass sends a waiting
    /// request for each skipped group. This delays the whole batch's result, so it stops after `max_wait`.
    async fn renew_holds(&self, batch: &[Renew<'_>], max_wait: Duration) -> Vec<Result<Extended>> {
        let mut renewals = Vec::with_capacity(batch.len());
        for some in batch.chunks(BATCH) {
            renewals.extend(self.renew_some(some, Rows::Holds).await);
        }
        // For each skipped group, the places of its holds in `batch` and `renewals`.
        let mut locked: HashMap<&LockKey, Vec<usize>> = HashMap::new();
        for (place, (renew, renewal)) in batch.iter().zip(&renewals).enumerate() {
            if matches!(renewal, Ok(Extended::RowIsLocked)) {
                locked.entry(&renew.grant.claim.key).or_default().push(place);
            }
        }
        // The map's order is random, so a row that stays locked does not starve the same groups each time.
        let give_up_at = Moment::now().saturating_add(max_wait);
        for places in locked.into_values() {
            let Ok(max_wait_ms @ 1..) = i64::try_from(give_up_at.remaining().as_millis()) else { break };
            let some: Vec<_> = places.iter().map(|&place| batch[place]).collect();
            for (place, renewal) in
                places.into_iter().zip(self.renew_some(&some, Rows::BusyGroup { max_wait_ms }).await)
            {
                renewals[place] = renewal;
            }
        }
        renewals
    }

    /// Renews with one statement.
    async fn renew_some(&self, batch: &[Renew<'_>], rows: Rows) -> Vec<Result<Extended>> {
        let ttls: Vec<_> = batch.iter().map(|renew| Lease::GUARANTEES.round_ttl(renew.ttl, NAME, "renew")).collect();
        let extensions = Vec::from_iter(batch.iter().zip(&ttls).map(|(renew, ttl)| Extension {
            key: renew.grant.claim.key.clone(),
            id: id(&renew.grant.claim),
            // An invalid ttl is refused below. It is sent as -1 and without `is_last`, so that it changes no lease.
            ttl_micros: ttl.as_ref().map_or(-1, |ttl| micros(*ttl)),
            is_last: renew.last && ttl.is_ok(),
            token: stored(renew.grant.fencing_token),
        }));
        let deadline = batch.iter().map(|renew| renew.deadline).max().flatten();
        let began_at = Moment::now();
        let answer = self.renewals.run(&self.connections, &self.statements, rows, &extensions, deadline).await;
        let answer = match answer.map_err(|failure| explain(failure, NAME, "renew")) {
            Err(error) if self.note_if_gone(&error, began_at).await => {
                Err(Error::new(ErrorKind::Lost, Effect::None, NAME, "renew", "the table of the lock is gone")
                    .with_source(error))
            }
            answer => answer,
        };
        self.upkeep.run_if_due();
        let renewals = extensions.iter().zip(ttls).map(|(Extension { key, id, .. }, ttl)| {
            let renewal = || {
                let ttl = ttl?;
                let Renewed { sent_at, answers } = answer.as_ref().map_err(Clone::clone)?;
                match answers.get(id).map(String::as_str) {
                    Some("renewed") => Ok(Extended::Done(Renewal::new(*sent_at, ttl))),
                    Some(_) => Ok(Extended::RowIsLocked),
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
            let answer = self.send_release(&claim.key, &id(claim), grant.fencing_token).await;
            // Report at most one waiter. The queue orders them, so a client steps back only for the first one.
            let waiters = u64::from(answer.as_ref().is_ok_and(has_woken));
            grant.report_waiters(waiters, REQUESTS_TO_ACQUIRE);
            let released = answer.and_then(|answer| self.read_release(&answer));
            return released.map_err(|failure| explain(failure, NAME, "release").with_key(&claim.key));
        }
        let released = self.release_hold(claim, grant.fencing_token).await;
        released.map_err(|failure| explain(failure, NAME, "release").with_key(&claim.key))
    }

    pub(super) async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        if claim.mode.is_exclusive() {
            self.free(&claim.key, &id(claim), ANY_TOKEN, "abandon").await?;
        } else {
            let released = ignore_missing_function(self.release_hold(claim, ANY_TOKEN).await);
            released.map_err(|failure| explain(failure, NAME, "abandon").with_key(&claim.key))?;
        }
        self.leave(claim, "abandon").await?;
        // The server may still run a statement whose reply did not arrive.
        Ok(Undone::MayStillLand)
    }

    /// Releases the lock if the claim `id` holds it with `token`, which may be [`ANY_TOKEN`].
    pub(super) async fn free(
        &self,
        key: &LockKey,
        id: &str,
        token: Option<FencingToken>,
        operation: &'static str,
    ) -> Result<Release> {
        let released = self.send_release(key, id, token).await.and_then(|answer| self.read_release(&answer));
        released.map_err(|failure| explain(failure, NAME, operation).with_key(key))
    }

    async fn send_release(&self, key: &LockKey, id: &str, token: Option<FencingToken>) -> Result<Answer, Failure> {
        let values = [Value::Text(key.as_str()), Value::Text(id), Value::Integer(stored(token))];
        if let Some(token) = token {
            self.releases.run(&self.connections, &self.statements, Call::release(key, id, token), &values).await
        } else {
            self.connections.run(&self.statements.release, &values).await
        }
    }

    async fn release_hold(&self, claim: &Claim, token: Option<FencingToken>) -> Result<Release, Failure> {
        self.read_release(&self.groups().release_hold(claim, token).await?)
    }

    pub(super) async fn release_group(&self, key: &LockKey, token: FencingToken) -> Result<Release, Failure> {
        self.read_release(&self.groups().release_group(key, token).await?)
    }

    fn read_release(&self, answer: &Answer) -> Result<Release, Failure> {
        let Some(was_held) = answer.rows.first().map_or(Ok(None), |row| row.try_get("was_held"))? else {
            return if answer.is_repeated { Err(Failure::ReplyLost) } else { Ok(Release::NotHeld) };
        };
        self.upkeep.note_release();
        Ok(if was_held { Release::Released } else { Release::NotHeld })
    }

    async fn leave(&self, claim: &Claim, operation: &'static str) -> Result<()> {
        let entry = entry(claim);
        let values = [Value::Text(claim.key.as_str()), Value::Text(&entry)];
        let left = match claim.mode.is_exclusive() {
            true => self.connections.run(&self.statements.leave, &values).await.map(drop),
            false => ignore_missing_function(self.connections.run(&self.statements.share.leave, &values).await),
        };
        left.map_err(|failure| explain(failure, NAME, operation).with_key(&claim.key))
    }

    /// Whether `error` shows that this table was dropped, and every lock with it. The next claims then wait.
    pub(super) async fn note_if_gone(&self, error: &Error, began_at: Moment) -> bool {
        let is_gone = are_gone(error, self.schema.as_deref(), &self.connections, &self.statements).await;
        if is_gone {
            self.presence.note_missing(began_at);
        }
        is_gone
    }

    pub(super) fn groups(&self) -> Groups<'_> {
        Groups { connections: &self.connections, statements: &self.statements }
    }

    pub(super) fn blockers(&self) -> Blockers<'_> {
        Blockers { connections: &self.connections, statements: &self.statements }
    }
}

/// Whether a release has woken a waiter. The answer of a batch lacks the column, because its locks have no waiters.
fn has_woken(answer: &Answer) -> bool {
    answer.rows.first().is_some_and(|row| row.try_get::<i64, _>("woken").is_ok_and(|woken| woken > 0))
}
