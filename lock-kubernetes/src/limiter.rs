use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};

use lock_core::backend::timeout;
use tokio::sync::Semaphore;

use crate::client::Client;
use crate::problem::Problem;

/// Limits how many calls talk to the server at once. Each needs its own connection, and the server throttles a client
/// that sends too much.
#[derive(Debug)]
pub(crate) struct Limiter {
    free: Semaphore,
    /// How many calls have succeeded.
    served: AtomicU64,
}

impl Limiter {
    const MAX_CALLS: usize = 16;

    pub(crate) const fn new() -> Self {
        Self { free: Semaphore::const_new(Self::MAX_CALLS), served: AtomicU64::new(0) }
    }

    /// Runs a call in its turn. It waits for as long as the calls before it make progress.
    pub(crate) async fn run<T>(
        &self,
        client: &Client,
        call: impl Future<Output = Result<T, Problem>> + Send,
    ) -> Result<T, Problem> {
        let mut turn = pin!(self.free.acquire());
        let _turn = loop {
            let served = self.served.load(Ordering::Relaxed);
            // Allow for three requests. A call usually sends fewer, but conflicts can make it send more.
            match timeout(client.longest_request().saturating_mul(3), &mut turn).await {
                Ok(turn) => break turn,
                Err(_) if self.served.load(Ordering::Relaxed) != served => {}
                Err(_) => return Err(Problem::unavailable("the API server has not answered the earlier requests")),
            }
        };
        call.await.inspect(|_| _ = self.served.fetch_add(1, Ordering::Relaxed))
    }
}
