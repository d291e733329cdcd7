//! Getting a turn in the local queue.

use std::pin::pin;
use std::sync::Arc;

use super::queue::{Ahead, Outage, QueueEntry, Waiter};
use super::timeouts::Timeouts;
use super::{Backoff, Driver, nested, supervision};
use crate::clock::sleep_until;
use crate::{Effect, LockKey, Mode, Moment, Result};

/// Returns a queue entry for one attempt, unless a holder in this process excludes it.
pub(super) fn try_for_turn(driver: &Driver, key: &LockKey, mode: Mode) -> Option<QueueEntry> {
    driver
        .queue
        .try_join(key, mode)
        .or_else(|holders| {
            // The keeper may be late to notice that a lease is lost.
            let lost = holders.iter().filter(|held| driver.finish_if_lost(held)).count();
            if lost > 0 { driver.queue.try_join(key, mode) } else { Err(holders) }
        })
        .ok()
}

pub(super) async fn wait_for_turn(
    driver: &Arc<Driver>,
    key: &LockKey,
    mode: Mode,
    timeouts: &mut Timeouts,
) -> Result<QueueEntry> {
    match driver.queue.join(key, mode, timeouts.gives_up_at()) {
        Ok(entry) => Ok(entry),
        Err(waiter) => {
            timeouts.arrived = Some(Moment::now());
            // Boxed, so that this case does not enlarge the future of every acquisition.
            Box::pin(wait_behind(driver, key, mode, *timeouts, waiter)).await
        }
    }
}

/// Waits behind other tasks of this process.
async fn wait_behind(
    driver: &Arc<Driver>,
    key: &LockKey,
    mode: Mode,
    timeouts: Timeouts,
    mut waiter: Waiter,
) -> Result<QueueEntry> {
    driver.keeper_starter().ensure_keeper();
    driver.report.waiting(key, "this process");
    let mut warning = pin!(nested::warn_of_long_wait(driver, key));
    loop {
        driver.check_open("acquire")?;
        let outage = waiter.outage();
        // Check the timeout first. During an outage, a waiter gets its turn just when the task ahead gives up, and
        // would otherwise start its own retries although its time is over.
        tokio::select! {
            biased;
            () = timeouts.reached(driver, outage.as_ref()) => {
                if let Some(cause) = timeouts.cause(driver, waiter.outage(), waiter.delay()) {
                    // This waiter has not sent any request.
                    return Err(timeouts.error(driver, key, mode, &cause).with_effect(Effect::None));
                }
            }
            () = waiter.woken() => {}
            never = &mut warning => never,
            never = hurry_ahead(driver, outage.as_ref(), timeouts) => never,
            never = watch_ahead(driver, waiter.ahead()) => never,
        }
        if let Some(entry) = waiter.take_entry() {
            return Ok(entry);
        }
    }
}

/// Makes the task ahead try again before this one gives up, because the store may be back.
async fn hurry_ahead(driver: &Driver, outage: Option<&Outage>, timeouts: Timeouts) -> ! {
    let Some((outage, end)) = outage.zip(timeouts.end(driver, outage)) else { std::future::pending().await };
    loop {
        outage.retry.notify_one();
        sleep_until(Backoff::halfway_to(end)).await;
    }
}

/// The first waiter makes sure that whatever is ahead of it ends: a lost lease must leave the queue, and a keeper must
/// send the pending releases.
async fn watch_ahead(driver: &Arc<Driver>, ahead: Ahead) -> ! {
    let held = match ahead {
        Ahead::Waiters => std::future::pending().await,
        Ahead::Contender => driver.keeper_starter().keep_running().await,
        Ahead::Holder(held) => held,
    };
    supervision::lost(&Arc::downgrade(driver), &held).await;
    driver.finish_if_lost(&held);
    driver.keeper_starter().keep_running().await
}
