//! Keeps renewals and releases from filling the connection to a slow cluster.
//!
//! HTTP/2 lets a client send only 64 KiB in each round trip, unless the server widens that window. Further requests
//! wait inside the connection, where their timeouts run and they delay the keep-alives. So they wait here instead.

use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use lock_core::Moment;
use lock_core::backend::timeout;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::error::Failure;

/// The server reopens its window only in steps of 16 KiB, and the keep-alives need some room, too.
const BYTES: u32 = 46 * 1024;

/// With a shorter round trip nothing waits, because a server may then accept far more than [`BYTES`] in time.
const SLOW: Duration = Duration::from_millis(250);

/// A request stops waiting if no other request has got room for this many round trips.
const STALLED_ROUND_TRIPS: u32 = 3;

/// How many round trips before its deadline a request must be sent, so that its answer probably comes in time.
const NEEDED_ROUND_TRIPS: f64 = 1.25;

#[derive(Debug)]
pub(crate) struct Window {
    free: Semaphore,
    /// How often a request has got room.
    entered: AtomicU64,
    round_trip: Mutex<Duration>,
}

impl Window {
    pub(super) const fn new() -> Self {
        let round_trip = Mutex::new(Duration::ZERO);
        Self { free: Semaphore::const_new(BYTES as usize), entered: AtomicU64::new(0), round_trip }
    }

    pub(super) fn note_round_trip(&self, took: Duration) {
        *self.round_trip() = took;
    }

    /// Waits for room for a request of this size. Keep the result until the request has ended.
    ///
    /// Fails if the request has to wait until its answer would probably come after `deadline`. That leaves the room to
    /// a request that can still be in time.
    pub(crate) async fn enter(
        &self,
        bytes: usize,
        deadline: Option<Moment>,
    ) -> Result<Option<SemaphorePermit<'_>>, Failure> {
        let (bytes, round_trip) = (u32::try_from(bytes).unwrap_or(BYTES).min(BYTES), *self.round_trip());
        if round_trip < SLOW {
            return Ok(None);
        }
        let must_wait = self.free.available_permits() < bytes as usize;
        let mut room = pin!(self.free.acquire_many(bytes));
        let room = loop {
            let entered = self.entered.load(Ordering::Relaxed);
            match timeout(round_trip.saturating_mul(STALLED_ROUND_TRIPS), &mut room).await {
                Ok(room) => break room.ok(),
                Err(_elapsed) if self.entered.load(Ordering::Relaxed) != entered => {}
                // The earlier requests may belong to a runtime that has stalled, and never give up their room.
                Err(_elapsed) => break None,
            }
        };
        self.entered.fetch_add(room.is_some().into(), Ordering::Relaxed);
        let is_too_near = |deadline: Moment| deadline.remaining() <= self.round_trip().mul_f64(NEEDED_ROUND_TRIPS);
        if must_wait && deadline.is_some_and(is_too_near) {
            return Err(Failure::TooManyRenewals);
        }
        Ok(room)
    }

    fn round_trip(&self) -> MutexGuard<'_, Duration> {
        self.round_trip.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use tokio::time::{Instant, sleep};

    use super::*;

    const ROUND_TRIP: Duration = Duration::from_secs(4);

    /// Sends requests that each fill the window, with deadlines in seconds. Returns when each was answered.
    async fn send(window: &Window, deadlines: &[u64]) -> Vec<Option<u64>> {
        let began = Instant::now();
        join_all(deadlines.iter().map(async |seconds| {
            let deadline = Moment::now().saturating_add(Duration::from_secs(*seconds));
            let _room = window.enter(usize::MAX, Some(deadline)).await.ok()?;
            sleep(ROUND_TRIP).await;
            Some(began.elapsed().as_secs())
        }))
        .await
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_slow_cluster_has_a_queue_and_it_skips_what_would_be_too_late() {
        let window = Window::new();
        assert_eq!(send(&window, &[1, 7, 10]).await, [Some(4); 3]);
        window.note_round_trip(ROUND_TRIP);
        assert_eq!(send(&window, &[1, 7, 10]).await, [Some(4), None, Some(8)]);
        assert_eq!(send(&window, &[60; 6]).await, [4, 8, 12, 16, 20, 24].map(Some));
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_on_a_stalled_runtime_does_not_block_the_others_for_ever() {
        let window = Window::new();
        window.note_round_trip(ROUND_TRIP);
        let _stalled = window.enter(usize::MAX, None).await.unwrap();
        assert_eq!(send(&window, &[60]).await, [Some(16)]);
    }
}
