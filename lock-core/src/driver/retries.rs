use std::time::Duration;

use super::{Backoff, Driver};
use crate::clock::sleep_until;
use crate::{Error, Moment, Result};

/// Paces the retries after temporary errors, for a request that does not wait for a lock.
pub(crate) struct Retries<'a> {
    driver: &'a Driver,
    backoff: Backoff,
    end: Moment,
}

impl<'a> Retries<'a> {
    /// `retry_for` counts from now.
    pub(crate) fn new(driver: &'a Driver, retry_for: Duration) -> Self {
        Self { driver, backoff: Backoff::of_outage(), end: Moment::now().saturating_add(retry_for) }
    }

    /// Waits until the next attempt is due. Returns `error` if it is permanent, or if the time for retries is over.
    pub(crate) async fn pause(&mut self, error: Error) -> Result<()> {
        if !error.is_temporary() || self.end <= Moment::now() {
            return Err(error);
        }
        tokio::select! {
            biased;
            () = self.driver.closing.raised() => {
                Err(self.driver.closed_error(error.operation()).with_effect(error.effect()))
            }
            () = sleep_until(self.backoff.next_before(self.end)) => Ok(()),
        }
    }
}
