//! The backend of an actor's driver. It hands requests to the world, which decides whether and when they arrive.

use std::future::pending;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::{Notify, oneshot};

use super::Flaw;
use super::plan::{Design, Plan};
use super::store::{Op, StoreReply};
use crate::backend::wait::{self, Attempt, Signal};
use crate::backend::{
    Backend, Claim, ClaimId, Fencing, Grant, Guarantees, Inspection, Renew, Renewal, RequestLimit, Stop, Undone,
    async_trait,
};
use crate::tests::store::GUARANTEES;
use crate::{Effect, Error, ErrorKind, FencingToken, Lease, LockKey, Mode, Moment, Owner, Release, Result, lease};

/// A backend whose only store is the store of the world.
#[derive(Debug)]
pub(super) struct SimulatedBackend {
    outbox: Arc<Outbox>,
    /// How long the backend waits for an answer.
    request_timeout: Duration,
    growing: RequestLimit,
    design: Design,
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
    pub(super) token: Option<u64>,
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
    pub(super) fn new(outbox: &Arc<Outbox>, &Plan { request_timeout, design, .. }: &Plan, flaw: Option<Flaw>) -> Self {
        let growing = RequestLimit::new(request_timeout, design.timeout_grows);
        Self { outbox: Arc::clone(outbox), request_timeout, growing, design, flaw }
    }

    /// Sends one request and waits for its answer.
    async fn ask(&self, op: Op, claim: &Claim, token: Option<FencingToken>, ttl: Duration) -> Result<StoreReply> {
        let ((reply, answered), token) = (oneshot::channel(), token.map(FencingToken::value));
        let (key, mode) = (claim.key.clone(), claim.mode);
        self.outbox.messages().push(Message { op, key, claim: claim.id, mode, ttl, token, reply });
        self.outbox.sent.notify_one();
        let mut answer = Box::pin(async {
            match answered.await {
                Ok(StoreReply::Refused) => Err(error(ErrorKind::Unavailable, Effect::None, "connection refused")),
                Ok(StoreReply::Torn) => Err(error(ErrorKind::Unavailable, Effect::Unknown, "half a reply")),
                Ok(StoreReply::Full) => Err(error(ErrorKind::Rejected, Effect::None, "full").temporary()),
                Ok(answer) => Ok(answer),
                Err(_lost) => pending().await,
            }
        });
        self.growing.timeout(self.request_timeout, &mut answer).await.unwrap_or_else(|waited| {
            self.growing.await_late_reply(waited, async { answer.await.is_ok() });
            Err(error(ErrorKind::Unavailable, Effect::Unknown, "no answer"))
        })
    }

    async fn attempt(&self, claim: &Claim) -> Result<Attempt> {
        let sent_at = Moment::now();
        let ttl = claim.lease.ttl();
        Ok(match self.ask(Op::Acquire, claim, None, ttl).await? {
            StoreReply::Granted { token } => {
                let grant = Grant::new(claim.clone(), self.counted_from(sent_at, ttl), ttl);
                Attempt::Granted(grant.with_fencing_token(FencingToken::new(token)))
            }
            StoreReply::No(remaining) => Attempt::Busy { remaining },
            other => unreachable!("{other:?}"),
        })
    }

    async fn renew_one(&self, &Renew { grant, ttl, last, .. }: &Renew<'_>) -> Result<Renewal> {
        let sent_at = Moment::now();
        let write = if last { Op::RenewLast } else { Op::Renew };
        for op in self.design.reads_first.then_some(Op::Read).into_iter().chain([write]) {
            if let StoreReply::No(_) = self.ask(op, &grant.claim, grant.fencing_token, ttl).await? {
                return Err(error(ErrorKind::Lost, Effect::None, "this claim no longer holds the lock"));
            }
        }
        Ok(Renewal::new(self.counted_from(sent_at, ttl), ttl))
    }

    /// The instant from which a lease counts, if its request was sent at `sent_at` and is answered now.
    fn counted_from(&self, sent_at: Moment, ttl: Duration) -> Moment {
        match self.flaw {
            Some(Flaw::DeadlineFromReply) => Moment::now(),
            // Cancels the drift allowance that `Locks` subtracts.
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
        let Design { wake_up, outlives_client, .. } = self.design;
        let (fencing, request_limit) = (Fencing::ServerClock, self.request_timeout);
        Guarantees { fencing, reentrant: false, request_limit, wake_up, outlives_client, ..GUARANTEES }
    }

    fn grown_request_limit(&self) -> Option<Duration> {
        self.growing.grown()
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
        let answer = self.ask(op, &grant.claim, grant.fencing_token, Duration::ZERO).await?;
        let StoreReply::Released { waiters } = answer else { return Ok(Release::NotHeld) };
        grant.report_waiters(waiters + self.design.listeners, 1);
        Ok(Release::Released)
    }

    async fn abandon(&self, claim: &Claim) -> Result<Undone> {
        let _was_there = self.ask(Op::Abandon, claim, None, Duration::ZERO).await?;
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
            is_after_work: false,
            keeper_thread: false,
        };
        let answer = self.ask(Op::Inspect, &reader, None, Duration::ZERO).await?;
        Ok(Inspection { held: matches!(answer, StoreReply::Yes), ..Inspection::default() })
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
