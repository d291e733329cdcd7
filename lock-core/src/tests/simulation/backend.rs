//! The backend of an actor's driver. It hands requests to the world, which decides whether and when they arrive.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::Flaw;
use super::store::{Op, StoreReply};
use crate::backend::wait::{self, Attempt, Signal};
use crate::backend::{
    Backend, Claim, ClaimId, Fencing, Grant, Guarantees, Inspection, Renew, Renewal, Stop, Undone, async_trait,
};
use crate::tests::store::GUARANTEES;
use crate::{Effect, Error, ErrorKind, Lease, LockKey, Mode, Moment, Owner, Release, Result, lease};

/// A backend whose only store is the store of the world.
#[derive(Debug)]
pub(super) struct SimulatedBackend {
    outbox: Arc<Outbox>,
    /// How long the backend waits for an answer.
    request_timeout: Duration,
    flaw: Option<Flaw>,
}

/// The requests that were sent and not yet taken by the world.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    messages: Mutex<Vec<Message>>,
    pub(super) sent: Notify,
}

#[derive(Debug)]
pub(super) struct Message {
    pub(super) op: Op,
    pub(super) key: LockKey,
    pub(super) claim: ClaimId,
    pub(super) mode: Mode,
    pub(super) ttl: Duration,
    /// Dropped if no answer will arrive. The sender does not notice that.
    pub(super) reply: oneshot::Sender<StoreReply>,
}

impl Outbox {
    pub(super) fn take(&self) -> Vec<Message> {
        std::mem::take(&mut self.messages())
    }

    fn messages(&self) -> MutexGuard<'_, Vec<Message>> {
        self.messages.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl SimulatedBackend {
    pub(super) fn new(outbox: &Arc<Outbox>, request_timeout: Duration, flaw: Option<Flaw>) -> Self {
        Self { outbox: Arc::clone(outbox), request_timeout, flaw }
    }

    /// Sends one request and waits for its answer. A refusal is an inner error with the remaining time of the entry, if
    /// any.
    async fn ask(&self, op: Op, claim: &Claim, ttl: Duration) -> Result<std::result::Result<(), Option<Duration>>> {
        let over = Instant::now() + self.request_timeout;
        let (reply, answered) = oneshot::channel();
        self.outbox.messages().push(Message {
            op,
            key: claim.key.clone(),
            claim: claim.id,
            mode: claim.mode,
            ttl,
            reply,
        });
        self.outbox.sent.notify_one();
        match timeout_at(over, answered).await {
            Ok(Ok(StoreReply::Yes)) => return Ok(Ok(())),
            Ok(Ok(StoreReply::No(remaining))) => return Ok(Err(remaining)),
            Ok(Ok(StoreReply::Refused)) => {
                return Err(error(ErrorKind::Unavailable, Effect::None, "connection refused"));
            }
            Ok(Ok(StoreReply::Torn)) => return Err(error(ErrorKind::Unavailable, Effect::Unknown, "half a reply")),
            Ok(Ok(StoreReply::Full)) => return Err(error(ErrorKind::Rejected, Effect::None, "full").temporary()),
            Ok(Err(_lost)) => sleep_until(over).await,
            Err(_elapsed) => {}
        }
        Err(error(ErrorKind::Unavailable, Effect::Unknown, "no answer"))
    }

    async fn attempt(&self, claim: &Claim) -> Result<Attempt> {
        let sent_at = Moment::now();
        let ttl = claim.lease.ttl();
        Ok(match self.ask(Op::Acquire, claim, ttl).await? {
            Ok(()) => Attempt::Granted(Grant::new(claim.clone(), self.counted_from(sent_at, ttl), ttl)),
            Err(remaining) => Attempt::Busy { remaining },
        })
    }

    async fn renew_one(&self, renew: &Renew<'_>) -> Result<Renewal> {
        let sent_at = Moment::now();
        match self.ask(Op::Renew, &renew.grant.claim, renew.ttl).await? {
            Ok(()) => Ok(Renewal::new(self.counted_from(sent_at, renew.ttl), renew.ttl)),
            Err(_) => Err(error(ErrorKind::Lost, Effect::None, "this claim no longer holds the lock")),
        }
    }

    /// The instant from which a lease counts, if its request was sent at `sent_at` and is answered now.
    fn counted_from(&self, sent_at: Moment, ttl: Duration) -> Moment {
        match self.flaw {
            Some(Flaw::DeadlineFromReply) => Moment::now(),
            // Cancels the drift allowance that the driver subtracts.
            Some(Flaw::NoDriftAllowance) => sent_at.saturating_add(lease::drift(ttl)),
            _ => sent_at,
        }
    }
}

#[async_trait]
impl Backend for SimulatedBackend {
    fn name(&self) -> &'static str {
        "simulated"
    }

    fn guarantees(&self) -> Guarantees {
        Guarantees { fencing: Fencing::None, reentrant: false, request_limit: self.request_timeout, ..GUARANTEES }
    }

    fn supports(&self, _: Mode) -> bool {
        true
    }

    async fn try_acquire(&self, claim: &Claim) -> Result<Option<Grant>> {
        Ok(match self.attempt(claim).await? {
            Attempt::Granted(grant) => Some(grant),
            Attempt::Busy { .. } => None,
        })
    }

    async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        // The subscription never delivers a message, so a waiter tries again when the holder's entry must have ended.
        // This is the most critical moment.
        let subscribe = async || Ok(Arc::new(Signal::new()));
        wait::notified(stop, || self.attempt(claim), subscribe).await
    }

    async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        join_all(batch.iter().map(|renew| self.renew_one(renew))).await
    }

    async fn release(&self, grant: &Grant) -> Result<Release> {
        let op = if self.flaw == Some(Flaw::BlindRelease) { Op::BlindRelease } else { Op::Release };
        Ok(match self.ask(op, &grant.claim, Duration::ZERO).await? {
            Ok(()) => Release::Released,
            Err(_) => Release::NotHeld,
        })
    }

    async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        let _was_there = self.ask(Op::Abandon, claim, Duration::ZERO).await?;
        Ok(Undone::MayStillLand)
    }

    async fn inspect(&self, key: &LockKey) -> Result<Inspection> {
        let (owner, id) = (Owner::random(), ClaimId::random());
        let reader = Claim {
            key: key.clone(),
            owner,
            id,
            lease: Lease::default(),
            label: None,
            mode: Mode::Shared,
            keeper_thread: false,
        };
        Ok(Inspection { held: self.ask(Op::Inspect, &reader, Duration::ZERO).await?.is_ok(), ..Inspection::default() })
    }

    async fn list(&self, _: &str) -> Result<Vec<LockKey>> {
        Err(unsupported())
    }

    async fn force_release(&self, _: &LockKey) -> Result<Release> {
        Err(unsupported())
    }

    async fn close(&self) -> Result<()> {
        Ok(())
    }
}

fn unsupported() -> Error {
    error(ErrorKind::Unsupported, Effect::None, "the simulation does not use this call")
}

fn error(kind: ErrorKind, effect: Effect, text: &str) -> Error {
    Error::new(kind, effect, "simulated", "simulated", text)
}
