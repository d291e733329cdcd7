use std::fmt;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use pin_project_lite::pin_project;
use tokio::runtime::{Handle, Id};
use tokio::task::unconstrained;
use tokio::time::{Instant, Sleep, sleep, sleep_until};

/// Limits how long `future` may wait for a reply, like [`tokio::time::timeout`], but does not count time in which this
/// process did not run.
///
/// When a stopped or busy process resumes, the timeout may have passed while the reply is unread in the socket.
/// `tokio::time::timeout` may then report that the server did not answer. This function notices that its timer fired
/// late, and waits again for as long as it was late, but not longer than `limit`.
///
/// The returned future fails with [`Elapsed`] if `future` has not ended by then. It uses a timer of the runtime that
/// polls it, so it may outlive the runtime on which it began.
///
/// # Cancel safety
///
/// Dropping the returned future drops `future`, and nothing else happens.
pub fn timeout<F: Future>(limit: Duration, future: F) -> impl Future<Output = Result<F::Output, Elapsed>> {
    Timeout::new(limit, future)
}

pin_project! {
    // This is a struct, because the future of an `async fn` would be twice as large as `F`.
    pub(super) struct Timeout<F> {
        #[pin]
        future: F,
        #[pin]
        timer: Sleep,
        // The runtime of the timer.
        runtime: Id,
        limit: Duration,
        is_extended: bool,
    }
}

/// The error of a [`timeout`] that has passed without a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Elapsed;

impl fmt::Display for Elapsed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("there was no reply within the timeout")
    }
}

impl std::error::Error for Elapsed {}

impl<F> Timeout<F> {
    pub(super) fn new(limit: Duration, future: F) -> Self {
        Self { future, timer: sleep(limit), runtime: Handle::current().id(), limit, is_extended: false }
    }

    pub(super) const fn limit(&self) -> Duration {
        self.limit
    }

    /// How much of the timeout is used up.
    pub(super) fn waited(&self) -> Duration {
        self.limit.saturating_sub(self.timer.deadline().saturating_duration_since(Instant::now()))
    }

    /// Restarts a timeout that has passed, so that the whole wait lasts for `limit`.
    pub(super) fn extend_to(self: Pin<&mut Self>, limit: Duration) {
        let this = self.project();
        this.timer.reset(Instant::now() + limit.saturating_sub(*this.limit));
        (*this.limit, *this.is_extended) = (limit, false);
    }
}

impl<F: Future> Future for Timeout<F> {
    type Output = Result<F::Output, Elapsed>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let mut this = self.project();
        if let Poll::Ready(output) = this.future.poll(context) {
            return Poll::Ready(Ok(output));
        }
        if let Ok(current) = Handle::try_current().map(|current| current.id())
            && current != *this.runtime
        {
            *this.runtime = current;
            this.timer.set(sleep_until(this.timer.deadline()));
        }
        // The timer is `unconstrained`, because `future` may have used up the task's cooperative budget.
        while pin!(unconstrained(this.timer.as_mut())).poll(context).is_ready() {
            let now = Instant::now();
            let due = this.timer.deadline();
            if *this.is_extended || now <= due {
                return Poll::Ready(Err(Elapsed));
            }
            *this.is_extended = true;
            this.timer.as_mut().reset(now + (now - due).min(*this.limit));
        }
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;
    use tokio::task::yield_now;
    use tokio::time::advance;

    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(50);

    /// The reply arrives in time. But another task must read it, and that task needs two turns after the busy time.
    #[tokio::test(start_paused = true)]
    async fn a_reply_that_arrived_while_the_process_was_busy_counts() {
        let (read, reply) = oneshot::channel();
        tokio::spawn(async move {
            sleep(TIMEOUT / 2).await;
            yield_now().await;
            read.send(7)
        });
        let busy = async {
            yield_now().await;
            advance(TIMEOUT * 2).await;
        };
        let (reply, ()) = tokio::join!(timeout(TIMEOUT, reply), busy);
        assert_eq!(reply.unwrap().unwrap(), 7);
    }

    #[tokio::test(start_paused = true)]
    async fn silence_ends_at_the_timeout() {
        let start = Instant::now();
        assert!(timeout(TIMEOUT, std::future::pending::<()>()).await.is_err());
        assert!(start.elapsed() <= TIMEOUT + Duration::from_millis(2), "{:?}", start.elapsed());
    }

    #[tokio::test(start_paused = true)]
    async fn a_busy_process_waits_at_most_twice_the_timeout_after_it() {
        let busy = advance(TIMEOUT * 10);
        let start = Instant::now();
        let (silent, ()) = tokio::join!(timeout(TIMEOUT, std::future::pending::<()>()), busy);
        assert!(silent.is_err());
        assert!((TIMEOUT * 11..TIMEOUT * 12).contains(&start.elapsed()), "{:?}", start.elapsed());
    }
}
