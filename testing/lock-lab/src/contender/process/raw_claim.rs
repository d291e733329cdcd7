//! Claims that are passed to the backend without `Locks`: nothing renews them, and nothing tracks their loss.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use lock_core::backend::{Backend, Claim, Grant, Renew, Undone};
use lock_core::{Effect, ErrorKind, FencingToken, LockKey, Moment, Owner};
use lock_testkit::history::{Attempt, Hold};

use super::client::Client;
use crate::contender::protocol::{Answer, LockSpec};
use crate::failure::Failure;
use crate::mutex::lock;

/// A claim that is passed to the backend without `Locks`.
pub(super) struct RawClaim {
    backend: Arc<dyn Backend>,
    claim: Claim,
    /// The acquisition, as long as its outcome is unknown. A repeated try of the claim belongs to the same acquisition.
    attempt: Mutex<Option<Attempt>>,
    grant: Mutex<Option<Grant>>,
    hold: Mutex<Option<Hold>>,
}

impl RawClaim {
    pub(super) fn new(client: &Client, spec: &LockSpec) -> Result<Self, Failure> {
        let owner = spec.owner()?.unwrap_or_else(Owner::random);
        let claim = Claim::new(LockKey::new(&*spec.key)?, owner, spec.lease());
        let (attempt, grant, hold) = Default::default();
        Ok(Self { backend: Arc::clone(client.locks.backend()), claim, attempt, grant, hold })
    }

    pub(super) async fn try_acquire(&self, client: &Client, spec: &LockSpec) -> Answer {
        let earlier = lock(&self.attempt).take();
        let is_repeated = earlier.is_some();
        let attempt = earlier.unwrap_or_else(|| client.acquiring(spec));
        match self.backend.try_acquire(&self.claim).await {
            Ok(Some(grant)) => {
                let (token, deadline) = (grant.fencing_token, deadline(grant.sent_at, grant.ttl));
                // A repeated try of the claim finds the same hold.
                let mut hold = lock(&self.hold);
                match &*hold {
                    Some(hold) => {
                        attempt.busy();
                        hold.renewed(deadline);
                    }
                    None => *hold = Some(attempt.granted(token, deadline)),
                }
                *lock(&self.grant) = Some(grant);
                Answer::Granted { token: token.map(FencingToken::value), remaining: deadline.remaining() }
            }
            Ok(None) => {
                // The store may refuse a repeated claim because of the entry that its first try has left.
                if is_repeated {
                    *lock(&self.attempt) = Some(attempt);
                } else {
                    attempt.busy();
                }
                Answer::Busy
            }
            Err(error) => {
                if is_repeated || error.effect() == Effect::Unknown {
                    *lock(&self.attempt) = Some(attempt);
                } else {
                    attempt.failed(error.effect());
                }
                Answer::error(&error)
            }
        }
    }

    pub(super) async fn renew(&self, ttl: Duration) -> Result<Answer, Failure> {
        let grant = lock(&self.grant).clone().ok_or("this claim has no grant")?;
        let answers = self.backend.renew(&[Renew::new(&grant, ttl)]).await;
        let answer = answers.into_iter().next().ok_or("a renewal has no answer")?;
        let hold = lock(&self.hold);
        let hold = hold.as_ref().ok_or("this claim has no hold")?;
        Ok(match answer {
            Ok(renewal) => {
                let deadline = deadline(renewal.sent_at, renewal.ttl);
                hold.renewed(deadline);
                // Only `Locks` would notice that a renewal is late. This holder relies on the backend's answer.
                hold.affirmed(deadline);
                Answer::Renewed { remaining: deadline.remaining() }
            }
            Err(error) => {
                if error.kind() == ErrorKind::Lost {
                    hold.renewal_lost();
                }
                Answer::error(&error)
            }
        })
    }

    pub(super) async fn release(&self) -> Result<Answer, Failure> {
        let grant = lock(&self.grant).clone().ok_or("this claim has no grant")?;
        if let Some(hold) = &*lock(&self.hold) {
            hold.releasing();
        }
        let answer = self.backend.release(&grant).await;
        if let Some(hold) = &*lock(&self.hold) {
            match &answer {
                Ok(answer) => hold.released(*answer),
                Err(error) => hold.release_failed(error.effect()),
            }
        }
        Ok(match answer {
            Ok(answer) => answer.into(),
            Err(error) => Answer::error(&error),
        })
    }

    pub(super) async fn abandon(&self) -> Result<Answer, Failure> {
        let undone = self.backend.abandon(&self.claim).await?;
        Ok(Answer::Undone { settled: undone == Undone::Settled })
    }
}

/// The deadline by lock-core's rule (`docs/safety.md`).
fn deadline(sent_at: Moment, ttl: Duration) -> Moment {
    let drift = ttl / 100 + Duration::from_millis(2);
    sent_at.saturating_add(ttl.saturating_sub(drift))
}
