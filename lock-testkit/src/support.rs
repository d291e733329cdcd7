//! Helpers for tests of a lock: make a claim, acquire a free lock, wait in the background, and wait until a condition
//! is true.
//!
//! If a step fails, these functions panic, so the test fails.
//!
//! # Examples
//!
//! ```
//! use std::time::Duration;
//!
//! use lock_core::backend::Backend;
//! use lock_memory::Memory;
//! use lock_testkit::support::{Waiter, acquire, fixed_claim};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> lock_core::Result<()> {
//! let memory = Memory::new();
//! let minute = Duration::from_secs(60);
//!
//! let first = acquire(&memory, &fixed_claim("orders/42", minute)).await;
//! let second = Waiter::start(memory.clone(), fixed_claim("orders/42", minute)).await;
//! memory.release(&first).await?;
//! assert!(second.granted().await.fencing_token > first.fencing_token);
//! # Ok(())
//! # }
//! ```

use std::thread;
use std::time::Duration;

use lock_core::backend::{Backend, Claim, Grant, Stop};
use lock_core::{ErrorKind, Lease, LockKey, Moment, Owner, Result};
use tokio::task::JoinHandle;

/// How long a condition may take to become true, and a private server to answer: 60 s, because the machine may be busy
/// with other tests.
pub const TEST_LIMIT: Duration = Duration::from_secs(60);

/// The shortest pause between two checks of a condition.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(3);

/// A claim of a new owner for a fixed lease.
///
/// # Panics
///
/// If `key` is not a valid [`LockKey`].
#[track_caller]
#[must_use]
pub fn fixed_claim(key: &str, ttl: Duration) -> Claim {
    claim(key, Lease::fixed(ttl))
}

/// A claim of a new owner for a renewed lease.
///
/// # Panics
///
/// If `key` is not a valid [`LockKey`].
#[track_caller]
#[must_use]
pub fn renewed_claim(key: &str, ttl: Duration) -> Claim {
    claim(key, Lease::renewed(ttl))
}

#[track_caller]
fn claim(key: &str, lease: Lease) -> Claim {
    Claim::new(LockKey::new(key).expect("a test's key is valid"), Owner::random(), lease)
}

/// Acquires a lock that must be free, with a single request.
///
/// # Panics
///
/// If another owner holds the lock, or if the request fails.
///
/// # Cancel safety
///
/// Not cancel safe: the store may still grant the claim. [`Backend::abandon`] undoes it.
pub async fn acquire(backend: &dyn Backend, claim: &Claim) -> Grant {
    let granted = backend.try_acquire(claim).await.unwrap_or_else(|error| panic!("{error}"));
    granted.unwrap_or_else(|| panic!("another owner holds `{}`", claim.key))
}

/// As [`acquire`], but it retries after [`Unavailable`](ErrorKind::Unavailable), as `Locks` does. For tests with a
/// short request timeout, which a request may exceed on a busy machine.
///
/// # Panics
///
/// If another owner holds the lock, if the backend fails in another way, or after [`TEST_LIMIT`].
///
/// # Cancel safety
///
/// As for [`acquire`].
pub async fn acquire_with_retries(backend: &dyn Backend, claim: &Claim) -> Grant {
    let acquired = async {
        loop {
            match backend.try_acquire(claim).await {
                Ok(grant) => return grant.unwrap_or_else(|| panic!("another owner holds `{}`", claim.key)),
                Err(error) if error.kind() == ErrorKind::Unavailable => tokio::time::sleep(MIN_POLL_INTERVAL).await,
                Err(error) => panic!("{error}"),
            }
        }
    };
    soon(acquired).await
}

/// Waits until `condition` returns true. It is checked every few milliseconds at first, and later every 50 ms.
///
/// # Panics
///
/// After [`TEST_LIMIT`]. The message contains `what`.
///
/// # Cancel safety
///
/// Cancel safe if `condition` is.
pub async fn eventually(what: &str, condition: impl AsyncFnMut() -> bool) {
    eventually_within(TEST_LIMIT, what, condition).await;
}

/// Like [`eventually`], with another timeout.
///
/// # Panics
///
/// After `max_wait`. The message contains `what`.
///
/// # Cancel safety
///
/// Cancel safe if `condition` is.
pub async fn eventually_within(max_wait: Duration, what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let start = Moment::now();
    let end = start.saturating_add(max_wait);
    while !condition().await {
        assert!(Moment::now() < end, "expected this condition within {max_wait:?}: {what}");
        tokio::time::sleep(next_pause(start)).await;
    }
}

/// Like [`eventually`], for a test without a runtime.
///
/// # Panics
///
/// After [`TEST_LIMIT`]. The message contains `what`.
#[track_caller]
pub fn block_until(what: &str, mut condition: impl FnMut() -> bool) {
    let start = Moment::now();
    let end = start.saturating_add(TEST_LIMIT);
    while !condition() {
        assert!(Moment::now() < end, "expected this condition within {TEST_LIMIT:?}: {what}");
        thread::sleep(next_pause(start));
    }
}

/// The pause before the next check in a wait that began at `start`. It grows, because a check may cost the server a
/// connection or a process, and so delay what the test waits for.
pub(crate) fn next_pause(start: Moment) -> Duration {
    (Moment::now().saturating_duration_since(start) / 10).clamp(MIN_POLL_INTERVAL, Duration::from_millis(50))
}

/// The output of a future that must finish soon.
///
/// # Panics
///
/// If the future does not finish within [`TEST_LIMIT`].
///
/// # Cancel safety
///
/// Cancel safe if `future` is: it is dropped, too.
pub async fn soon<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(TEST_LIMIT, future)
        .await
        .unwrap_or_else(|_| panic!("the future did not finish within {TEST_LIMIT:?}"))
}

/// A wait for a lock in a background task.
#[derive(Debug)]
pub struct Waiter {
    stop: Stop,
    wait: JoinHandle<Result<Option<Grant>>>,
}

impl Waiter {
    /// Starts to wait for a lock that another owner holds. Returns when the backend has reported that it waits.
    ///
    /// # Panics
    ///
    /// If the backend does not report it within [`TEST_LIMIT`].
    ///
    /// # Cancel safety
    ///
    /// Not cancel safe: the wait continues in its task, and nothing can stop it.
    pub async fn start(backend: impl Backend, claim: Claim) -> Self {
        let stop = Stop::new();
        let wait = tokio::spawn({
            let stop = stop.clone();
            async move { backend.acquire(&claim, &stop).await }
        });
        eventually("the backend reports that it waits", async || stop.is_waiting()).await;
        Self { stop, wait }
    }

    /// Stops the wait.
    pub fn stop(&self) {
        self.stop.fire();
    }

    /// Aborts the wait, like a caller that drops its future.
    pub fn cancel(self) {
        self.wait.abort();
    }

    /// Whether the wait has ended.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.wait.is_finished()
    }

    /// The result of the wait.
    ///
    /// # Errors
    ///
    /// The error that the backend returned.
    ///
    /// # Panics
    ///
    /// If the wait does not end within [`TEST_LIMIT`].
    ///
    /// # Cancel safety
    ///
    /// Not cancel safe: the result of the wait is lost.
    pub async fn ended(self) -> Result<Option<Grant>> {
        soon(self.wait).await.expect("the wait does not panic")
    }

    /// The grant of the wait.
    ///
    /// # Panics
    ///
    /// If the wait returned an error or no grant, or does not end within [`TEST_LIMIT`].
    ///
    /// # Cancel safety
    ///
    /// Not cancel safe: the grant of the wait is lost, and the lock stays held.
    pub async fn granted(self) -> Grant {
        self.ended().await.expect("the wait returns no error").expect("the wait returns a grant unless it is stopped")
    }
}
