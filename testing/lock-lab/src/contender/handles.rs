//! The lab's handles for the acquisitions, locks and claims of a client in a contender's process.

use std::sync::Arc;
use std::time::Duration;

use super::link::{Link, PendingAnswer};
use super::protocol::{Answer, Command, LockSpec};
use super::resource::Resource;
use crate::failure::Failure;

/// An acquisition in progress.
pub(crate) struct PendingAcquire {
    /// The client's name.
    client: String,
    held: RemoteHold,
    pending: PendingAnswer,
}

impl PendingAcquire {
    pub(super) fn new(link: &Arc<Link>, client: &str, hold: String, pending: PendingAnswer) -> Self {
        Self { client: client.to_owned(), held: RemoteHold::new(link, hold), pending }
    }

    /// Waits for the grant. Any other answer makes the scenario fail.
    pub(crate) async fn held(self) -> Result<RemoteHold, Failure> {
        let client = self.client.clone();
        self.outcome()
            .await?
            .map_err(|answer| format!("{client} acquires the lock: unexpected answer {answer:?}").into())
    }

    /// Waits for the answer.
    pub(crate) async fn outcome(self) -> Result<Result<RemoteHold, Answer>, Failure> {
        Ok(match self.pending.answer().await? {
            Answer::Granted { .. } => Ok(self.held),
            other => Err(other),
        })
    }

    /// Whether there is an answer, without waiting.
    pub(crate) fn is_answered(&mut self) -> bool {
        self.pending.is_answered()
    }

    /// Cancels the acquisition: its future is dropped in the contender.
    pub(crate) async fn cancel(self) -> Result<(), Failure> {
        self.held.link.call(Command::Cancel { id: self.pending.id }).await?.done("cancels")
    }

    /// Cancels the acquisition, and releases the lock if it was granted meanwhile.
    pub(crate) async fn give_up(self) -> Result<(), Failure> {
        let held = self.held.clone();
        self.cancel().await?;
        // Without a grant the release has no effect.
        held.release().await.map(drop)
    }
}

/// A lock that a client holds. Dropping this handle does not release it.
#[derive(Clone)]
pub(crate) struct RemoteHold {
    link: Arc<Link>,
    hold: String,
}

impl RemoteHold {
    pub(super) fn new(link: &Arc<Link>, hold: String) -> Self {
        Self { link: Arc::clone(link), hold }
    }

    /// Its name in the protocol.
    pub(super) fn name(&self) -> &str {
        &self.hold
    }

    /// Whether the guard reports the lock as held. The history records that the holder relies on the answer.
    pub(crate) async fn is_held(&self) -> Result<bool, Failure> {
        Ok(matches!(self.link.call(Command::Look { hold: self.hold.clone() }).await?, Answer::Held { .. }))
    }

    /// The rest of the lease; none if the lock is lost.
    pub(crate) async fn remaining(&self) -> Result<Option<Duration>, Failure> {
        Ok(match self.link.call(Command::Look { hold: self.hold.clone() }).await? {
            Answer::Held { remaining } => Some(remaining),
            _ => None,
        })
    }

    /// Waits until the lock is lost, and returns the reason.
    pub(crate) async fn lost(&self) -> Result<String, Failure> {
        match self.link.call(Command::Lost { hold: self.hold.clone() }).await? {
            Answer::Lost { reason } => Ok(reason),
            other => Err(format!("waiting for the loss of a lock: unexpected answer {other:?}").into()),
        }
    }

    /// Whether a driver says that it has lost the lock.
    pub(crate) async fn reports_loss(&self) -> Result<bool, Failure> {
        Ok(matches!(self.link.call(Command::Lost { hold: self.hold.clone() }).await?, Answer::Lost { .. }))
    }

    /// Writes to a resource that numbers its writes, if the guard reports the lock as held.
    pub(crate) async fn write(&self, resource: &Resource) -> Result<Answer, Failure> {
        let (resource, hold) = (resource.clone(), self.hold.clone());
        self.link.call(Command::WriteHeld { resource, hold }).await
    }

    pub(crate) async fn extend(&self, ttl: Duration) -> Result<Answer, Failure> {
        self.extending(ttl)?.answer().await
    }

    pub(crate) fn extending(&self, ttl: Duration) -> Result<PendingAnswer, Failure> {
        self.link.begin(Command::Extend { hold: self.hold.clone(), ttl })
    }

    pub(crate) async fn release(&self) -> Result<Answer, Failure> {
        self.releasing()?.answer().await
    }

    pub(crate) fn releasing(&self) -> Result<PendingAnswer, Failure> {
        self.link.begin(Command::Release { hold: self.hold.clone() })
    }

    /// Drops the guard.
    pub(crate) async fn drop_guard(&self) -> Result<(), Failure> {
        self.link.call(Command::Drop { hold: self.hold.clone() }).await?.done("drops its guard")
    }
}

/// A claim that is passed to the backend without `Locks`.
#[derive(Clone)]
pub(crate) struct RemoteClaim {
    link: Arc<Link>,
    /// The client's name.
    client: String,
    claim: String,
    spec: LockSpec,
}

impl RemoteClaim {
    pub(super) fn new(link: &Arc<Link>, client: &str, spec: LockSpec) -> Self {
        Self { link: Arc::clone(link), client: client.to_owned(), claim: link.fresh_name("claim"), spec }
    }

    /// Tries once. A repeated try of the same claim finds its own grant, if the strategy supports that.
    pub(crate) async fn try_acquire(&self) -> Result<Answer, Failure> {
        self.trying()?.answer().await
    }

    pub(crate) fn trying(&self) -> Result<PendingAnswer, Failure> {
        let (client, spec) = (self.client.clone(), self.spec.clone());
        self.link.begin(Command::RawAcquire { client, spec, claim: self.claim.clone() })
    }

    pub(crate) async fn renew(&self, ttl: Duration) -> Result<Answer, Failure> {
        self.renewing(ttl)?.answer().await
    }

    pub(crate) fn renewing(&self, ttl: Duration) -> Result<PendingAnswer, Failure> {
        self.link.begin(Command::RawRenew { claim: self.claim.clone(), ttl })
    }

    pub(crate) async fn release(&self) -> Result<Answer, Failure> {
        self.releasing()?.answer().await
    }

    pub(crate) fn releasing(&self) -> Result<PendingAnswer, Failure> {
        self.link.begin(Command::RawRelease { claim: self.claim.clone() })
    }

    pub(crate) async fn abandon(&self) -> Result<Answer, Failure> {
        self.link.call(Command::RawAbandon { claim: self.claim.clone() }).await
    }
}
