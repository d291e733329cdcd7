//! The request that releases a lease. The holder or the keeper sends it, and decides about retries.

use std::time::Duration;

use super::{Driver, HeldLease};
use crate::backend::Renew;
use crate::{Effect, ErrorKind, Moment, Release, Result};

/// Sends one release, or the last renewal if the lock stays held until a planned end. Afterwards the next task of this
/// process may contend, whatever the result.
pub(super) async fn send_release(driver: &Driver, held: &HeldLease) -> Result<Release> {
    // A renewal in flight could reach the store after the release.
    if held.is_renewing() {
        // The rare cases are boxed to keep this future small, because each release allocates it.
        Box::pin(held.renewal_ended()).await;
    }
    let _freed = OnDrop(|| held.leave_queue());
    if let Some(ttl) = held.planned_end().and_then(|end| end.ttl(Moment::now())) {
        return Box::pin(renew_last(driver, held, ttl)).await;
    }
    held.begin_release();
    let answer = driver.backend.release(&held.grant).await;
    held.end_release(&answer);
    if answer.is_ok() {
        driver.fairness.note_release(&held.grant, held.demand, held.granted_at, driver.granted_guarantees().fencing);
    }
    answer
}

async fn renew_last(driver: &Driver, held: &HeldLease, ttl: Duration) -> Result<Release> {
    match driver.backend.renew(&[Renew::last(&held.grant, ttl)]).await.pop() {
        Some(Ok(_)) => Ok(Release::Released),
        Some(Err(error)) if error.kind() == ErrorKind::Lost => {
            held.note_missing();
            Ok(Release::NotHeld)
        }
        Some(Err(error)) => Err(error),
        None => {
            let message = "the backend returned no answer to a renewal; this is a bug in the backend, report it";
            Err(driver.error(ErrorKind::Backend, "release_after", message).with_effect(Effect::Unknown))
        }
    }
}

/// Runs a closure when it is dropped, even if the backend panics.
pub(super) struct OnDrop<F: Fn()>(pub(super) F);

impl<F: Fn()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}
