use std::pin::pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use lock_core::Moment;
use lock_core::backend::timeout;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::problem::Problem;

/// Limits how many calls talk to the server at once. Each needs its own connection, and the server throttles a client
/// that sends too much.
#[derive(Debug)]
pub(crate) struct Limiter {
    free: Semaphore,
    served: Mutex<Served>,
}

/// The calls that have succeeded.
#[derive(Debug)]
struct Served {
    count: u64,
    /// How long the last one took, without its wait for a turn.
    took: Duration,
}

impl Limiter {
    const MAX_CALLS: usize = 16;

    /// A renewal that takes longer goes on without its turn. So [`MAX_CALLS`](Self::MAX_CALLS) renewals can begin in
    /// this time, however slow the server is.
    const RENEWAL_TURN: Duration = Duration::from_secs(1);

    /// A renewal is expected to take this many times as long as the last one.
    const RENEWAL_MARGIN: f64 = 1.25;

    pub(crate) const fn new() -> Self {
        let served = Mutex::new(Served { count: 0, took: Duration::ZERO });
        Self { free: Semaphore::const_new(Self::MAX_CALLS), served }
    }

    /// Runs a call in its turn. It waits for as long as the calls before it make progress.
    pub(crate) async fn run<T>(
        &self,
        longest_request: impl Fn() -> Duration + Send,
        call: impl Future<Output = Result<T, Problem>> + Send,
    ) -> Result<T, Problem> {
        let _turn = self.turn(longest_request).await?;
        let began = Moment::now();
        call.await.inspect(|_| self.note_success(began))
    }

    /// Runs a renewal in its turn. If it has to wait until its answer would probably come after `deadline`, it leaves
    /// its turn to a renewal that can still be in time.
    pub(crate) async fn run_renewal<T>(
        &self,
        longest_request: impl Fn() -> Duration + Send,
        deadline: Option<Moment>,
        call: impl Future<Output = Result<T, Problem>> + Send,
    ) -> Result<T, Problem> {
        let must_wait = self.free.available_permits() == 0;
        let turn = self.turn(longest_request).await?;
        let is_too_close = |deadline: Moment| deadline.remaining() <= self.served().took.mul_f64(Self::RENEWAL_MARGIN);
        if must_wait && deadline.is_some_and(is_too_close) {
            let message = "the API server is too slow to renew all locks in time; hold fewer, or use a longer ttl";
            return Err(Problem::unavailable(message));
        }
        let began = Moment::now();
        let mut call = pin!(call);
        let early = timeout(Self::RENEWAL_TURN, &mut call).await;
        drop(turn);
        let outcome = match early {
            Ok(outcome) => outcome,
            Err(_elapsed) => call.await,
        };
        outcome.inspect(|_| self.note_success(began))
    }

    async fn turn(&self, longest_request: impl Fn() -> Duration + Send) -> Result<SemaphorePermit<'_>, Problem> {
        let mut turn = pin!(self.free.acquire());
        loop {
            let served = self.served().count;
            // Allow for three requests. A call usually sends fewer, but conflicts can make it send more.
            match timeout(longest_request().saturating_mul(3), &mut turn).await {
                Ok(turn) => return Ok(turn.expect("the semaphore is never closed")),
                Err(_) if self.served().count != served => {}
                Err(_) => return Err(Problem::unavailable("the API server has not answered the earlier requests")),
            }
        }
    }

    fn note_success(&self, began: Moment) {
        let mut served = self.served();
        *served = Served { count: served.count + 1, took: Moment::now().saturating_duration_since(began) };
    }

    fn served(&self) -> MutexGuard<'_, Served> {
        self.served.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_server_gets_the_renewals_that_it_can_answer_in_time_and_no_others() {
        let (limiter, write) = (Limiter::new(), Duration::from_millis(4_500));
        let deadline = Moment::now().saturating_add(Duration::from_secs(20));
        let renew = async |_| {
            let call = async {
                sleep(write).await;
                Ok(deadline.remaining())
            };
            limiter.run_renewal(|| write, Some(deadline), call).await.ok()
        };
        let margins = Vec::from_iter(join_all((0..1_000).map(renew)).await.into_iter().flatten());
        assert_eq!(margins.len(), 15 * Limiter::MAX_CALLS);
        assert!(!margins.contains(&Duration::ZERO));
    }
}
