//! How a waiter without `--wait` outlasts an outage of a store that it has reached.

use std::time::Duration;

use humantime::format_duration;
use lock_core::{ErrorKind, Result};
use tokio::time::{Instant, sleep};

/// Longer than a switchover or a failover. There is a limit, so that the jobs of a broken store do not pile up.
const LONGEST_OUTAGE: Duration = Duration::from_secs(180);

/// An acquisition gives up within this time even on a slow store. One that has lasted longer has waited for the lock.
const LONGEST_FAILURE: Duration = Duration::from_secs(40);

const PAUSE: Duration = Duration::from_millis(250);

/// Repeats `acquire` until it ends for another reason than an outage, or the outage has lasted too long.
///
/// The option `unavailable_after` is not used, because it would also delay releases and the records of runs.
pub(super) async fn outlast<T>(acquire: impl AsyncFn() -> Result<T>) -> Result<T> {
    let mut outage_since = None;
    loop {
        let began = Instant::now();
        let error = match acquire().await {
            Err(error) if error.kind() == ErrorKind::Unavailable => error,
            // A proxy may report the rest of the outage with an unknown error.
            Err(error) if error.kind() == ErrorKind::Backend && outage_since.is_some() => error,
            acquired => return acquired,
        };
        match outage_since.filter(|_| began.elapsed() < LONGEST_FAILURE) {
            Some(since) if began.duration_since(since) >= LONGEST_OUTAGE => return Err(error),
            Some(_) => {}
            None => {
                tracing::warn!(
                    "{error}; waiting for the store, and trying again for at least {}",
                    format_duration(LONGEST_OUTAGE)
                );
                outage_since = Some(Instant::now());
            }
        }
        sleep(PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::iter::repeat_n;

    use lock_core::ErrorKind::{Backend, Rejected, Unavailable};
    use lock_core::{Effect, Error};

    use super::*;

    /// Each acquisition fails after so many seconds, and the next one succeeds.
    async fn wait(failures: impl IntoIterator<Item = (u64, ErrorKind)>) -> Result<(), ErrorKind> {
        let failures = RefCell::new(failures.into_iter());
        let acquire = async || {
            let Some((seconds, kind)) = failures.borrow_mut().next() else { return Ok(()) };
            sleep(Duration::from_secs(seconds)).await;
            Err(Error::new(kind, Effect::None, "test", "acquire", "no"))
        };
        outlast(acquire).await.map_err(|error| error.kind())
    }

    #[tokio::test(start_paused = true)]
    async fn each_outage_may_last_for_minutes_but_not_for_ever() {
        let outage = || [(600, Unavailable)].into_iter().chain(repeat_n((5, Unavailable), 30));
        assert_eq!(wait(outage().chain(outage())).await, Ok(()));
        assert_eq!(wait(repeat_n((5, Unavailable), 40)).await, Err(Unavailable));
    }

    #[tokio::test(start_paused = true)]
    async fn an_unknown_error_is_waited_out_only_as_part_of_an_outage() {
        assert_eq!(wait([(5, Unavailable), (0, Backend)]).await, Ok(()));
        assert_eq!(wait([(0, Backend)]).await, Err(Backend));
        assert_eq!(wait([(5, Unavailable), (0, Rejected)]).await, Err(Rejected));
    }
}
