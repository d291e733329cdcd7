//! How a claim gets its lease: one attempt, or a wait in the queue.

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use lock_core::backend::wait::{self, Attempt};
use lock_core::backend::{Claim, Grant, Stop};
use lock_core::{Effect, Moment, Result};
use tokio::time::sleep;

use super::wake_ups::{Waiter, WakeUps};
use super::{Lease, NAME};
use crate::error::{Failure, explain};
use crate::ttl::micros;
use crate::wire::row::{Reply, id};
use crate::wire::value::Value;

/// How often one attempt looks at a row that another transaction has locked for a moment.
const LOOKS: u32 = 5;

/// How soon a waiter tries again if the lock is free, but another transaction has locked its row. Nothing wakes the
/// waiter when that transaction ends.
const LOCKED: Duration = Duration::from_millis(250);

/// How often a waiter asks which transaction blocks the lock. That reads all locks of the server.
const BLOCKERS: Duration = Duration::from_secs(1);

/// One call that acquires a lock, in one attempt or in many.
pub(super) struct Caller<'a> {
    claim: &'a Claim,
    id: String,
    stop: &'a Stop,
    asked_for_blockers_at: Mutex<Option<Moment>>,
}

impl<'a> Caller<'a> {
    pub(super) fn new(claim: &'a Claim, stop: &'a Stop) -> Self {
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
pub(super) struct Waiting {
    waiter: Waiter,
    ticket: AtomicI64,
}

impl Lease {
    /// Tries once. If the lease has ended but a transaction blocks the lock, ends that one if its client has stopped,
    /// or else names it.
    pub(super) async fn attempt(&self, caller: &Caller<'_>, waiting: Option<&Waiting>) -> Result<Attempt> {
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
    pub(super) async fn wait(&self, wake_ups: &WakeUps, caller: &Caller<'_>) -> Result<Option<Grant>> {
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
}
