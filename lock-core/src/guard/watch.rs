use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

#[cfg(doc)]
use super::LockGuard;
use crate::driver::lease_state::Extended;
use crate::driver::{Driver, HeldLease, supervision};
use crate::process::Process;
use crate::{Effect, Error, ErrorKind, LossReason, Moment, Result};

/// Reports the state of a held lock to other tasks. `'static` and cheap to clone. It does not keep the lock, and
/// dropping it does not release the lock.
///
/// # Examples
///
/// A spawned task that stops when the lock is lost or released:
///
/// ```
/// # async fn send_heartbeats() { std::future::pending().await }
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let locks = lock_core::Locks::new(lock_memory::Memory::new());
/// let guard = locks.lock("leader")?.acquire().await?;
/// let watch = guard.watch();
/// let heartbeats = tokio::spawn(async move {
///     tokio::select! {
///         reason = watch.lost() => println!("no longer the leader: {reason}"),
///         () = send_heartbeats() => {}
///     }
/// });
/// guard.release().await?;
/// heartbeats.await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Watch {
    driver: Weak<Driver>,
    pub(crate) held: Arc<HeldLease>,
    /// Set for a blocking guard, to detect a `fork`. The child would not learn that its parent has released the lock.
    pub(crate) process: Option<Process>,
}

impl Watch {
    pub(super) fn new(driver: &Arc<Driver>, held: Arc<HeldLease>) -> Self {
        Self { driver: Arc::downgrade(driver), held, process: None }
    }

    /// Like [`LockGuard::is_held`]; also returns false after the guard is released.
    #[must_use]
    pub fn is_held(&self) -> bool {
        !self.is_inherited() && self.held.loss_for_work().is_none()
    }

    /// Like [`LockGuard::check`]; also fails after the guard is released.
    ///
    /// # Errors
    ///
    /// As for [`LockGuard::check`].
    pub fn check(&self) -> Result<()> {
        self.process.map_or(Ok(()), Process::check)?;
        self.check_in("check")
    }

    /// Like [`LockGuard::deadline`].
    #[must_use]
    pub fn deadline(&self) -> Moment {
        if self.is_inherited() { Moment::now() } else { self.held.deadline() }
    }

    /// Like [`LockGuard::remaining`].
    #[must_use]
    pub fn remaining(&self) -> Duration {
        if self.is_held() { self.deadline().remaining() } else { Duration::ZERO }
    }

    /// Like [`LockGuard::lost`]; returns [`LossReason::Released`] when the guard is released.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is lost if the future is dropped.
    pub async fn lost(&self) -> LossReason {
        if self.is_inherited() {
            LossReason::NotHeld
        } else {
            supervision::lost_for_work(&self.driver, &self.held).await
        }
    }

    /// Waits until at most `margin` is left before the [`deadline`](Watch::deadline), or the lock is lost. Use it to
    /// stop work that needs some time to end, such as another process, while the lock is still held.
    ///
    /// Each renewal moves the deadline. So while renewals succeed, a renewed lease never has less than about two thirds
    /// of its ttl left, and a shorter `margin` is not reached. The wait ends at most one timer tick late, even if the
    /// network hangs. Afterwards, [`check`](Watch::check) tells whether the lock is already lost.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is lost if the future is dropped.
    pub async fn expires_within(&self, margin: Duration) {
        if !self.is_inherited() {
            supervision::expires_within(&self.driver, &self.held, margin).await;
        }
    }

    /// Returns why the last renewal failed, or `None` if it succeeded. Use it to explain why
    /// [`expires_within`](Watch::expires_within) has returned. After a loss it is `None`, because the error is then
    /// logged with the loss. If the lease has expired, [`check`](Watch::check) names the error too.
    #[must_use]
    pub fn renewal_error(&self) -> Option<Error> {
        if self.is_inherited() {
            return None;
        }
        self.held.renewal_error().filter(|_| matches!(self.held.loss(), None | Some(LossReason::Released)))
    }

    /// [`LockGuard::extend`] with a valid `ttl`.
    pub(crate) async fn extend(&self, driver: &Arc<Driver>, ttl: Duration) -> Result<()> {
        let extended = self.held.extend(ttl).map_err(|reason| self.lost_error("extend", reason))?;
        driver.reschedule(&self.held);
        let Extended::Requested(answer) = extended else { return Ok(()) };
        tokio::select! {
            biased;
            Ok(answer) = answer => answer,
            // The store may have applied the extension.
            reason = self.lost() => Err(self.lost_error("extend", reason).with_effect(Effect::Unknown)),
            never = driver.keeper_starter().keep_running() => match never {},
        }
    }

    fn is_inherited(&self) -> bool {
        self.process.is_some_and(Process::is_inherited)
    }

    pub(super) fn check_in(&self, operation: &'static str) -> Result<()> {
        self.held.loss_for_work().map_or(Ok(()), |reason| Err(self.lost_error(operation, reason)))
    }

    pub(super) fn lost_error(&self, operation: &'static str, reason: LossReason) -> Error {
        let driver = self.driver.upgrade();
        let backend = driver.as_ref().map_or("lock-core", |driver| driver.backend.name());
        let cause = self.held.renewal_error().filter(|_| reason == LossReason::Expired);
        let cause = cause.map_or_else(String::new, |error| match error.advice() {
            Some(advice) => format!(" (the last one failed: {}; {advice})", error.problem()),
            None => format!(" (the last one failed: {})", error.problem()),
        });
        let message = format!("the lock is lost: {reason}{cause}; stop the work that it guards");
        let kind = if reason == LossReason::ShutDown { ErrorKind::ShutDown } else { ErrorKind::Lost };
        Error::new(kind, Effect::None, backend, operation, message).with_key(&self.held.grant.claim.key)
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").field("key", &self.held.grant.claim.key).field("remaining", &self.remaining()).finish()
    }
}
