//! Locks that are acquired through `Locks`, as in a normal program.

use std::time::Duration;

use lock_core::{ErrorKind, FencingToken, LockGuard, Watch};
use lock_testkit::history::{Actor, Hold};
use tokio::sync::Mutex;

use super::client::Client;
use crate::contender::protocol::{Answer, LockSpec};
use crate::contender::resource::Resource;
use crate::contender::row::Row;
use crate::failure::Failure;

/// A lock that was granted.
pub(super) struct HeldLock {
    hold: Hold,
    watch: Watch,
    /// None after the release; locked while the lease is extended.
    guard: Mutex<Option<LockGuard>>,
}

/// Waits for a lock for at most `within`, or tries once if `within` is none. Returns the answer, and the lock if it was
/// granted.
pub(super) async fn acquire(
    client: &Client,
    spec: &LockSpec,
    within: Option<Duration>,
) -> Result<(Answer, Option<HeldLock>), Failure> {
    let lock = client.lock(spec)?;
    let attempt = client.acquiring(spec);
    let granted = match within {
        Some(within) => lock.acquire_within(within).await.map(Some),
        None => lock.try_acquire().await,
    };
    Ok(match granted {
        Ok(Some(guard)) => {
            let (token, remaining) = (guard.fencing_token(), guard.remaining());
            let hold = attempt.granted(token, guard.deadline());
            let held = HeldLock { hold, watch: guard.watch(), guard: Mutex::new(Some(guard)) };
            (Answer::Granted { token: token.map(FencingToken::value), remaining }, Some(held))
        }
        Ok(None) => {
            attempt.busy();
            (Answer::Busy, None)
        }
        Err(error) if error.kind() == ErrorKind::TimedOut => {
            attempt.busy();
            (Answer::error(&error), None)
        }
        Err(error) => {
            attempt.failed(error.effect());
            (Answer::error(&error), None)
        }
    })
}

/// Checks that the lock can be acquired within `bound`.
pub(super) async fn probe(client: &Client, spec: &LockSpec, bound: Duration) -> Result<Answer, Failure> {
    let lock = client.lock(spec)?;
    let probe = client.actor.probing(spec.key.as_str(), bound);
    match lock.acquire_within(bound).await {
        Ok(guard) => {
            probe.succeeded();
            Ok(guard.release().await?.into())
        }
        Err(error) if error.kind() == ErrorKind::TimedOut => {
            probe.gave_up();
            Ok(Answer::error(&error))
        }
        Err(error) => Err(error.into()),
    }
}

impl HeldLock {
    /// Returns whether the guard reports the lock as held. The history records that the holder relies on this answer.
    pub(super) fn look(&self) -> Answer {
        if self.watch.is_held() {
            self.hold.affirmed(self.watch.deadline());
            Answer::Held { remaining: self.watch.remaining() }
        } else {
            self.hold.stopped_after(self.watch.deadline());
            Answer::NotHeld
        }
    }

    pub(super) async fn lost(&self) -> Answer {
        let reason = self.watch.lost().await;
        self.hold.stopped_after(self.watch.deadline());
        Answer::Lost { reason: format!("{reason:?}") }
    }

    pub(super) async fn extend(&self, ttl: Duration) -> Result<Answer, Failure> {
        let guard = self.guard.lock().await;
        let guard = guard.as_ref().ok_or("the lock has already been released")?;
        match guard.extend(ttl).await {
            Ok(()) => {
                self.hold.renewed(guard.deadline());
                Ok(Answer::Renewed { remaining: guard.remaining() })
            }
            Err(error) => Ok(Answer::error(&error)),
        }
    }

    pub(super) async fn release(&self) -> Result<Answer, Failure> {
        let guard = self.guard.lock().await.take().ok_or("the lock has already been released")?;
        self.look();
        self.hold.releasing();
        match guard.release().await {
            Ok(answer) => {
                self.hold.released(answer);
                Ok(answer.into())
            }
            Err(error) => {
                self.hold.release_failed(error.effect());
                Ok(Answer::error(&error))
            }
        }
    }

    pub(super) async fn drop_guard(&self) -> Answer {
        self.hold.releasing();
        drop(self.guard.lock().await.take());
        Answer::Done
    }

    /// Writes to a resource if the guard reports the lock as held.
    pub(super) async fn write(&self, resource: &Resource) -> Result<Answer, Failure> {
        let token = self.token().await;
        if self.look() == Answer::NotHeld {
            return Ok(Answer::NotHeld);
        }
        let accepted = resource.write_held(&self.hold, token).await?;
        Ok(if accepted { Answer::Done } else { Answer::Refused })
    }

    /// Writes to a row in a transaction, which checks the lock if the row asks for that.
    pub(super) async fn write_row(&self, actor: &Actor, row: &Row, value: u64) -> Result<Answer, Failure> {
        let guard = self.guard.lock().await;
        let guard = guard.as_ref().ok_or("the lock has already been released")?;
        if !row.write(value, guard).await? {
            return Ok(Answer::Refused);
        }
        actor.wrote(row.name.as_str(), value);
        Ok(Answer::Done)
    }

    pub(super) async fn token(&self) -> Option<FencingToken> {
        self.guard.lock().await.as_ref().and_then(LockGuard::fencing_token)
    }
}
