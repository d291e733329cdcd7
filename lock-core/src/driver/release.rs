//! Releasing, at once or after a delay, for a caller that waits for the answer.
//!
//! A delayed release is the last renewal of its grant, and each retry asks only for the time that is left. If the store
//! cannot keep a lock without its client, or the delay is below its shortest ttl, the keeper renews the lock for the
//! delay instead. `max_hold` does not limit the delay, because a scheduled job could otherwise run twice.

use std::sync::Arc;
use std::time::Duration;

use super::backoff::Backoff;
use super::call::Call;
use super::lease_state::PlannedEnd;
use super::pending::{OrphanedCall, PendingRelease};
use super::release_request::send_release;
use super::{Driver, HeldLease, InFlight, supervision};
use crate::backend::Guarantees;
use crate::clock::sleep_until;
use crate::{Effect, ErrorKind, LossReason, Moment, Release, Result};

/// Releases a lease and returns the store's answer. If the future is dropped, the keeper continues the release. With a
/// planned end, the lock stays held in the store until then, unless it was lost before.
pub(crate) async fn release_lease(
    driver: &Arc<Driver>,
    held: Arc<HeldLease>,
    planned_end: Option<PlannedEnd>,
    retry_for: Duration,
) -> Result<Release> {
    let _blocks_shutdown = InFlight::of(driver);
    let was_held = driver.end_hold(&held, planned_end).loss().is_none();
    let mut release = ReleaseCall { driver, held: &held, call: None, is_over: false };
    let answer = release.run(was_held, retry_for).await;
    release.is_over = true;
    let answer = if planned_end.is_some() && !was_held { answer.map(|_| Release::NotHeld) } else { answer };
    if let Some(pending) = PendingRelease::after_release(&held, &answer) {
        driver.add_pending_release(pending);
        driver.keeper_starter().ensure_keeper();
    }
    answer
}

/// A release that its caller waits for. If the caller drops it, the keeper takes over the call in flight. During a
/// pause between two attempts there is no call, so the keeper gets a pending release instead: the pause depends on a
/// timer of the caller's runtime, which may be idle from then on.
struct ReleaseCall<'a> {
    driver: &'a Arc<Driver>,
    held: &'a Arc<HeldLease>,
    call: Option<Call<Result<Release>>>,
    is_over: bool,
}

impl ReleaseCall<'_> {
    /// Sends the release until the store answers. While the store is unavailable, it retries for `retry_for`,
    /// but not beyond the deadline. There is always at least one retry, because a process that was paused for longer
    /// than its lease finds its connections dead.
    ///
    /// After a lost reply, a retry may find that the lock is not held. That counts as released if the lock was held
    /// when the release began, and the earlier request can have freed it. A plain release assumes this before the
    /// deadline, and a delayed release after the planned end, if the lease itself lasted until then.
    async fn run(&mut self, was_held: bool, retry_for: Duration) -> Result<Release> {
        let deadline = self.held.deadline();
        let planned_end = self.held.planned_end();
        let may_have_freed_it = |now| planned_end.map_or(now < deadline, |end| end.at <= deadline.min(now));
        let mut backoff = Backoff::of_outage();
        let mut give_up_at = None;
        let mut may_be_done = false;
        let mut is_hurried = false;
        loop {
            let error = match self.release_once().await {
                Ok(Release::NotHeld) if was_held && may_be_done && may_have_freed_it(Moment::now()) => {
                    return Ok(Release::Released);
                }
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            self.driver.report.store_failed(&error);
            may_be_done |= error.effect() == Effect::Unknown;
            let now = Moment::now();
            let is_first_failure = give_up_at.is_none();
            let give_up_at = *give_up_at.get_or_insert_with(|| now.saturating_add(retry_for).min(deadline));
            let next = backoff.next_before(give_up_at);
            let is_out_of_time = !is_first_failure && give_up_at <= next;
            if error.kind() != ErrorKind::Unavailable || is_out_of_time {
                let effect = if may_be_done { Effect::Unknown } else { Effect::None };
                return Err(error.with_effect(effect));
            }
            tokio::select! {
                biased;
                // The pause can be longer than a shutdown waits.
                () = self.driver.closing.raised(), if !is_hurried => {
                    is_hurried = true;
                    backoff.restart();
                }
                () = sleep_until(next) => {}
            }
        }
    }

    async fn release_once(&mut self) -> Result<Release> {
        let driver = Arc::clone(self.driver);
        let held = Arc::clone(self.held);
        let call = async move {
            if held.is_renewing() {
                Box::pin(await_renewal(&driver, &held)).await;
            }
            send_release(&driver, &held).await
        };
        let answer = self.call.insert(Call::new(call)).await;
        self.call = None;
        answer
    }
}

impl Drop for ReleaseCall<'_> {
    fn drop(&mut self) {
        if self.is_over {
            return;
        }
        let held = Arc::clone(self.held);
        let pending = PendingRelease::of_lease(self.held);
        match self.call.take() {
            Some(call) => {
                let driver = Arc::clone(self.driver);
                let call = Box::pin(async move {
                    let Some(answer) = call.finish().await else { return Some(PendingRelease::of_lease(&held)) };
                    let answer = answer.inspect_err(|error| driver.report.store_failed(error));
                    PendingRelease::after_release(&held, &answer)
                });
                self.driver.take_over_call(OrphanedCall { call, pending });
            }
            None => self.driver.add_pending_release(pending),
        }
    }
}

/// Waits for the renewal in flight, and replaces the keeper that sends it if that keeper's runtime has stalled.
async fn await_renewal(driver: &Arc<Driver>, held: &HeldLease) {
    driver.wake_keeper_now();
    tokio::select! {
        biased;
        () = held.renewal_ended() => {}
        never = driver.keeper_starter().keep_running() => match never {},
    }
}

/// Releases a lease after `delay`. The store keeps the lock until then, if it can. Otherwise the keeper renews the
/// lock, and this function returns only after the release.
pub(crate) async fn release_lease_after(
    driver: &Arc<Driver>,
    held: Arc<HeldLease>,
    delay: Duration,
    guarantees: Guarantees,
    retry_for: Duration,
) -> Result<Release> {
    if delay.is_zero() {
        release_lease(driver, held, PlannedEnd::NONE, retry_for).await
    } else if let Some(end) = PlannedEnd::after(delay, &guarantees, Moment::now()) {
        release_lease(driver, held, Some(end), retry_for).await
    } else {
        keep_until(driver, held, Moment::now().saturating_add(delay)).await
    }
}

async fn keep_until(driver: &Arc<Driver>, held: Arc<HeldLease>, end: Moment) -> Result<Release> {
    held.keep_until_released();
    driver.reschedule(&held);
    let mut kept = KeptLease { driver, held: &held, end, is_over: false };
    let weak = Arc::downgrade(driver);
    let lost = tokio::select! {
        biased;
        reason = supervision::lost(&weak, &held) => Some(reason),
        () = sleep_until(end) => None,
    };
    kept.is_over = true;
    drop(kept);
    if lost == Some(LossReason::ShutDown) {
        // The keeper releases it.
        let message = "the lock was released before its delay had passed, because the client was shut down";
        return Err(driver.error(ErrorKind::ShutDown, "release_after", message).with_key(&held.grant.claim.key));
    }
    let answer = release_lease(driver, held, PlannedEnd::NONE, driver.options.unavailable_after).await;
    if lost.is_some() { answer.map(|_| Release::NotHeld) } else { answer }
}

/// A lock whose caller waits for the end of the delay. If the caller is gone, the keeper releases the lock at that
/// time.
struct KeptLease<'a> {
    driver: &'a Arc<Driver>,
    held: &'a Arc<HeldLease>,
    end: Moment,
    is_over: bool,
}

impl Drop for KeptLease<'_> {
    fn drop(&mut self) {
        if !self.is_over {
            self.held.keep_until(self.end);
            self.driver.reschedule(self.held);
        }
    }
}
