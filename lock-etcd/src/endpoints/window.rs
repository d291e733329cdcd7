//! Keeps checks and releases from filling the connection to a slow cluster.
//!
//! HTTP/2 lets a client send only a *window* of bytes in each round trip of the network: 64 KiB, unless the server
//! widens it. Further requests wait inside the connection, where their timeouts run and they delay the keep-alives.
//!
//! The client cannot read that window, and a slow server or disk does not fill it. So it sends everything at once,
//! until a check beyond the smallest window is overdue. It then cancels such checks, and makes requests wait here.

use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::OptionFuture;
use lock_core::Moment;
use lock_core::backend::timeout;
use tokio::sync::{Semaphore, SemaphorePermit, watch};
use tokio::time::{Instant, sleep_until};

use crate::error::Failure;

/// What fits into any window. The server reopens it only in steps of 16 KiB, and the keep-alives need some room, too.
const BYTES: u32 = 46 * 1024;

/// With a shorter round trip nothing waits, because a server may then accept far more than [`BYTES`] in time.
const SLOW: Duration = Duration::from_millis(250);

/// After how many round trips a check is overdue. One that waits inside the connection needs two or more.
const OVERDUE_ROUND_TRIPS: f64 = 1.5;

/// The limit is a third of the bytes that were answered until then, because those may have filled two windows.
const ANSWERED_PER_LIMIT: u64 = 3;

/// A request stops waiting if no other request has got room for this many round trips.
const STALLED_ROUND_TRIPS: u32 = 3;

/// How many round trips before its deadline a request must be sent, so that its answer probably comes in time.
const NEEDED_ROUND_TRIPS: f64 = 1.25;

#[derive(Debug)]
pub(crate) struct Window {
    /// It has [`BYTES`] permits. With a greater limit, each permit stands for several bytes.
    free: Semaphore,
    /// How often a request has got room.
    entered: AtomicU64,
    /// The bytes of all checks that were answered.
    answered: AtomicU64,
    round_trip: Mutex<Duration>,
    limit: watch::Sender<Option<Limit>>,
}

/// What an overdue check has shown about the window.
#[derive(Clone, Copy, Debug)]
struct Limit {
    bytes: u64,
    /// How long the check had waited.
    overdue_after: Duration,
    /// When the server reopens the window that the cancelled checks have filled.
    drained_at: Instant,
}

/// How a request may be sent. Keep this until the request has ended.
#[derive(Debug)]
pub(crate) enum Room<'a> {
    Enough {
        _permit: Option<SemaphorePermit<'a>>,
    },
    /// It may not fit into the window.
    Unknown,
}

impl Window {
    pub(super) fn new() -> Self {
        Self {
            free: Semaphore::new(BYTES as usize),
            entered: AtomicU64::new(0),
            answered: AtomicU64::new(0),
            round_trip: Mutex::default(),
            limit: watch::Sender::default(),
        }
    }

    /// Notes the answer to a small request, unless it may have waited behind cancelled checks. The limit ends if the
    /// cluster is quick again, or so slow that the overdue check has shown nothing.
    pub(super) fn note_round_trip(&self, began: Instant) {
        if self.limit.borrow().is_some_and(|limit| began < limit.drained_at) {
            return;
        }
        let took = began.elapsed();
        *self.round_trip() = took;
        let is_void = |limit: &mut Limit| took < SLOW || took >= limit.overdue_after;
        self.limit.send_if_modified(|limit| limit.take_if(is_void).is_some());
    }

    /// Sends a keep-alive, and sends it again if it has probably been stuck behind checks.
    pub(crate) async fn keep_alive<F: Future + Send>(&self, send: impl Fn() -> F + Send) -> F::Output {
        let mut limits = self.limit.subscribe();
        if limits.borrow().is_none() {
            tokio::select! {
                biased;
                answer = send() => return answer,
                _ = limits.wait_for(Option::is_some) => {}
            }
        }
        let drained_at = limits.borrow().map(|limit| limit.drained_at);
        OptionFuture::from(drained_at.map(sleep_until)).await;
        send().await
    }

    /// Sends a check of this size, and sends it again if it has probably been stuck inside the connection.
    pub(crate) async fn check<T, F: Future<Output = Result<T, Failure>> + Send>(
        &self,
        bytes: usize,
        deadline: Option<Moment>,
        send: impl Fn() -> F + Send,
    ) -> Result<T, Failure> {
        loop {
            let room = self.enter(bytes, deadline).await?;
            tokio::select! {
                biased;
                answer = send() => {
                    if answer.is_ok() {
                        self.answered.fetch_add(bytes as u64, Ordering::Relaxed);
                    }
                    return answer;
                }
                () = self.until_limited(), if matches!(room, Room::Unknown) => {}
            }
        }
    }

    /// While there is a limit, waits for room for a request of this size.
    ///
    /// It then fails if the answer would probably come after `deadline`. That leaves the room to a request that can
    /// still be in time.
    pub(crate) async fn enter(&self, bytes: usize, deadline: Option<Moment>) -> Result<Room<'_>, Failure> {
        if *self.round_trip() < SLOW {
            return Ok(Room::Enough { _permit: None });
        }
        let limit = self.limit.borrow().map(|limit| limit.bytes);
        let share = (bytes as u64).saturating_mul(BYTES.into()).div_ceil(limit.unwrap_or_else(|| BYTES.into()));
        let permits = u32::try_from(share).unwrap_or(BYTES).min(BYTES);
        if limit.is_none() {
            let permit = self.free.try_acquire_many(permits).ok();
            return Ok(if permit.is_some() { Room::Enough { _permit: permit } } else { Room::Unknown });
        }
        let mut limits = self.limit.subscribe();
        let permit = tokio::select! {
            biased;
            _ = limits.wait_for(Option::is_none) => return Ok(Room::Unknown),
            permit = self.wait_for_room(permits) => permit,
        };
        let is_too_near = |deadline: Moment| deadline.remaining() <= self.round_trip().mul_f64(NEEDED_ROUND_TRIPS);
        if deadline.is_some_and(is_too_near) {
            return Err(Failure::TooManyRenewals);
        }
        Ok(Room::Enough { _permit: permit })
    }

    async fn wait_for_room(&self, permits: u32) -> Option<SemaphorePermit<'_>> {
        let patience = self.round_trip().saturating_mul(STALLED_ROUND_TRIPS);
        let mut room = pin!(self.free.acquire_many(permits));
        loop {
            let entered = self.entered.load(Ordering::Relaxed);
            match timeout(patience, &mut room).await {
                Ok(permit) => {
                    self.entered.fetch_add(1, Ordering::Relaxed);
                    return permit.ok();
                }
                Err(_elapsed) if self.entered.load(Ordering::Relaxed) != entered => {}
                // The earlier requests may belong to a runtime that has stalled, and never give up their room.
                Err(_elapsed) => return None,
            }
        }
    }

    /// Waits until the caller's check is overdue, or another one is.
    async fn until_limited(&self) {
        let round_trip = SLOW.max(*self.round_trip());
        let overdue_after = round_trip.mul_f64(OVERDUE_ROUND_TRIPS);
        let answered_before = self.answered.load(Ordering::Relaxed);
        let mut limits = self.limit.subscribe();
        if timeout(overdue_after, limits.wait_for(Option::is_some)).await.is_ok() {
            return;
        }
        let answered = self.answered.load(Ordering::Relaxed).wrapping_sub(answered_before);
        let bytes = (answered / ANSWERED_PER_LIMIT).max(BYTES.into());
        let drained_at = Instant::now() + round_trip.mul_f64(OVERDUE_ROUND_TRIPS.ceil() - OVERDUE_ROUND_TRIPS);
        self.limit.send_replace(Some(Limit { bytes, overdue_after, drained_at }));
    }

    fn round_trip(&self) -> MutexGuard<'_, Duration> {
        self.round_trip.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::{join, join_all};
    use tokio::time::sleep;

    use super::*;

    const ROUND_TRIP: Duration = Duration::from_secs(4);

    /// A connection whose real window has room for some checks of [`BYTES`] each.
    struct Link {
        window: Window,
        real_window: Semaphore,
    }

    impl Link {
        async fn slow(room_for: usize) -> Self {
            let link = Self { window: Window::new(), real_window: Semaphore::new(room_for) };
            link.measure(ROUND_TRIP).await;
            link
        }

        async fn measure(&self, round_trip: Duration) {
            let began = Instant::now();
            sleep(round_trip).await;
            self.window.note_round_trip(began);
        }

        async fn request(&self) -> Result<(), Failure> {
            let _written = self.real_window.acquire().await;
            sleep(ROUND_TRIP).await;
            Ok(())
        }

        /// Sends checks with deadlines in seconds. Returns when each was answered.
        async fn check(&self, deadlines: &[u64]) -> Vec<Option<u64>> {
            let began = Instant::now();
            join_all(deadlines.iter().map(async |seconds| {
                let deadline = Moment::now().saturating_add(Duration::from_secs(*seconds));
                self.window.check(BYTES as usize, Some(deadline), || self.request()).await.ok()?;
                Some(began.elapsed().as_secs())
            }))
            .await
        }

        fn limit(&self) -> Option<u64> {
            self.window.limit.borrow().map(|limit| limit.bytes / u64::from(BYTES))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_server_gets_all_checks_at_once() {
        let link = Link::slow(100).await;
        assert_eq!(link.check(&[5; 20]).await, [Some(4); 20]);
        assert_eq!(link.limit(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_window_gets_a_queue_and_it_skips_what_would_be_too_late() {
        let link = Link::slow(1).await;
        assert_eq!(link.check(&[1, 10, 60]).await, [Some(4), None, Some(10)]);
        assert_eq!(link.check(&[60; 6]).await, [4, 8, 12, 16, 20, 24].map(Some));
    }

    #[tokio::test(start_paused = true)]
    async fn a_wider_window_gets_a_greater_limit() {
        let link = Link::slow(12).await;
        assert!(link.check(&[60; 30]).await.iter().all(Option::is_some));
        assert_eq!(link.limit(), Some(4));
        assert_eq!(link.check(&[60; 5]).await, [4, 4, 4, 4, 8].map(Some));
    }

    #[tokio::test(start_paused = true)]
    async fn the_limit_ends_if_the_cluster_is_quick_again_or_has_become_slower() {
        for (round_trip, expected) in [(SLOW / 2, None), (ROUND_TRIP, Some(1)), (ROUND_TRIP * 2, None)] {
            let link = Link::slow(1).await;
            join(link.check(&[60; 2]), link.measure(ROUND_TRIP * 3)).await;
            assert_eq!(link.limit(), Some(1), "that request has waited behind the checks");
            link.measure(round_trip).await;
            assert_eq!(link.limit(), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_keep_alive_behind_cancelled_checks_is_sent_again_when_the_window_reopens() {
        let (link, sent) = (Link::slow(1).await, Mutex::new(Vec::new()));
        let began = Instant::now();
        let send = || {
            sent.lock().unwrap().push(began.elapsed().as_secs());
            link.request()
        };
        join(link.check(&[1; 3]), link.window.keep_alive(send)).await.1.unwrap();
        assert_eq!(*sent.lock().unwrap(), [0, 8]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_on_a_stalled_runtime_does_not_block_the_others_for_ever() {
        let link = Link::slow(1).await;
        link.check(&[60; 2]).await;
        let _stalled = link.window.enter(usize::MAX, None).await.unwrap();
        assert_eq!(link.check(&[60]).await, [Some(16)]);
    }
}
