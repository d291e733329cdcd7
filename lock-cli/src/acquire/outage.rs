//! How a standby, or a waiter without `--wait`, retries if the store goes down or refuses it, after it has connected.

use std::time::Duration;

use humantime::format_duration;
use lock_core::cli::{LONGEST_OUTAGE, NO_DANGER, is_worth_retrying};
use lock_core::{ErrorKind, Result};
use tokio::time::{Instant, sleep};

use crate::failure::{HAS_WORKED, for_users};

/// The timeout of each acquisition during an outage. It is long enough for a slow store.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(30);

/// The pause between two acquisitions, because the library does not retry a first request that is refused.
const PAUSE: Duration = Duration::from_secs(1);

/// Calls `acquire`, and repeats it during an outage, for about [`LONGEST_OUTAGE`], so that waiters do not pile up.
/// `acquire` takes a timeout. A *standby*, which has `--restart`, also repeats a first request that the store refuses.
///
/// The option `unavailable_after` is not used, because it would also delay releases and the records of runs.
pub(super) async fn retry<T>(is_standby: bool, acquire: impl AsyncFn(Option<Duration>) -> Result<T>) -> Result<T> {
    // A waiter retries a refusal only after its requests have worked once. A standby must not end before that either.
    let counts_as_having_worked = is_standby;
    loop {
        match acquire(None).await {
            Err(error) if is_worth_retrying(&error, counts_as_having_worked) => {
                let problem = for_users(&error);
                let longest = format_duration(LONGEST_OUTAGE);
                let message = format!("{problem}; waiting for the store, and trying again for at least {longest}");
                // A refusal may last until somebody acts, and there is no leader meanwhile.
                if is_standby && !error.is_temporary() {
                    tracing::warn!("{message}");
                } else {
                    tracing::warn!(name: NO_DANGER, "{message}");
                }
            }
            acquired => return acquired,
        }
        let give_up_at = Instant::now() + LONGEST_OUTAGE;
        // These calls have a timeout, so that they return if the store is back but the lock is busy. The next outage
        // then gets the full time again.
        loop {
            match acquire(Some(ATTEMPT_TIMEOUT)).await {
                Err(error) if error.kind() == ErrorKind::TimedOut => break,
                Err(error) if is_worth_retrying(&error, HAS_WORKED) && Instant::now() < give_up_at => {
                    sleep(PAUSE).await;
                }
                acquired => return acquired,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::iter::repeat_n;
    use std::sync::Mutex;

    use lock_core::ErrorKind::{Backend, Rejected, TimedOut, Unavailable};
    use lock_core::{Effect, Error};

    use super::*;

    /// Each acquisition fails after so many seconds, and the next one succeeds.
    async fn wait(
        failures: impl IntoIterator<Item = (u64, ErrorKind), IntoIter: Send> + Send,
    ) -> Result<(), ErrorKind> {
        let failures = Mutex::new(failures.into_iter());
        let acquire = async |_| {
            let Some((seconds, kind)) = failures.lock().unwrap().next() else { return Ok(()) };
            sleep(Duration::from_secs(seconds)).await;
            Err(Error::new(kind, Effect::None, "test", "acquire", "no"))
        };
        retry(false, acquire).await.map_err(|error| error.kind())
    }

    #[tokio::test(start_paused = true)]
    async fn each_outage_may_last_for_minutes_but_not_for_ever() {
        let outage = || repeat_n((30, Unavailable), 6).chain([(30, TimedOut)]);
        assert_eq!(wait(outage().chain(outage())).await, Ok(()));
        assert_eq!(wait(repeat_n((30, Unavailable), 7)).await, Err(Unavailable));
    }

    #[tokio::test(start_paused = true)]
    async fn a_first_request_that_is_refused_ends_the_wait_unlike_a_later_one() {
        for kind in [Backend, Rejected] {
            assert_eq!(wait([(0, kind)]).await, Err(kind));
            assert_eq!(wait([(5, Unavailable), (0, kind)]).await, Ok(()));
            assert_eq!(wait([(5, Unavailable)].into_iter().chain(repeat_n((0, kind), 200))).await, Err(kind));
        }
    }
}
