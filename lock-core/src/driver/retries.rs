use std::time::Duration;

use super::{Backoff, Driver};
use crate::clock::sleep_until;
use crate::{Error, Moment, Result};

/// Repeats a request that does not wait for a lock, while it fails for a cause that can pass.
pub(crate) struct Retries<'a> {
    driver: &'a Driver,
    backoff: Backoff,
    end: Moment,
}

impl<'a> Retries<'a> {
    /// The `patience` counts from now.
    pub(crate) fn new(driver: &'a Driver, patience: Duration) -> Self {
        Self { driver, backoff: Backoff::of_outage(), end: Moment::now().saturating_add(patience) }
    }

    /// Waits for the next attempt, or returns `error` if there is none.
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
