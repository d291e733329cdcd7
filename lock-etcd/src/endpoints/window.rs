//! Keeps checks and releases from filling the connection to a slow cluster.
//!
//! HTTP/2 lets a client send only a *window* of bytes in each round trip of the network: 64 KiB, unless the server
//! widens it. Further requests wait inside the connection, where their timeouts run and they delay the keep-alives.
//!
//! The client cannot read that window, and a slow server or disk does not fill it. So it sends all checks at once,
//! until one is *stuck*: it has no answer, half a round trip after a check that was sent with it or later. The client
//! then cancels the checks beyond the smallest window, and makes them wait here. This relies on the keep-alive of a
//! session, whose answer starts many checks together.
//!
//! A release cannot be cancelled and sent again, so it always waits for room in the window that is known.

use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::OptionFuture;
use lock_core::Moment;
use lock_core::backend::timeout;
use tokio::sync::{Semaphore, SemaphorePermit, watch};
use tokio::time::{Instant, sleep, sleep_until};

use crate::error::Failure;

/// What fits into any window. The server reopens it only in steps of 16 KiB, and the keep-alives need some room, too.
const BYTES: u32 = 46 * 1024;

/// With a shorter round trip nothing waits, because a server may then accept far more than [`BYTES`] in time.
const SLOW: Duration = Duration::from_millis(250);

/// Checks count as sent together within this part of a round trip.
const TOGETHER: f64 = 0.125;

/// The limit ends if a round trip is longer by this factor, because the server may have slowed down among the checks.
const MUCH_SLOWER: f64 = 1.5;

/// The limit is this part of the widest window that the answers have shown, and at least [`BYTES`].
const USABLE_PERCENT: u64 = 70;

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
    answered: watch::Sender<Answered>,
    round_trip: Mutex<Duration>,
    limit: watch::Sender<Option<Limit>>,
}

/// What the answered checks have shown.
#[derive(Clone, Copy, Debug, Default)]
struct Answered {
    last_sent_at: Option<Instant>,
    /// A *burst* is the answers within half a round trip. Their checks have probably been in one window.
    burst_ends_at: Option<Instant>,
    burst_bytes: u64,
    /// The largest burst since the cluster has become slow.
    widest_window: u64,
}

/// What a stuck check has shown about the window.
#[derive(Clone, Copy, Debug)]
struct Limit {
    bytes: u64,
    round_trip: Duration,
    /// When the server reopens the window that the cancelled checks have filled.
    drained_at: Instant,
}

/// How a check may be sent. Keep this until the check has ended.
#[derive(Debug)]
enum Room<'a> {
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
            answered: watch::Sender::default(),
            round_trip: Mutex::default(),
            limit: watch::Sender::default(),
        }
    }

    /// Notes the answer to a small request, unless it may have waited behind cancelled checks. The limit ends if the
    /// cluster is quick again, or [much slower](MUCH_SLOWER).
    pub(super) fn note_round_trip(&self, began: Instant) {
        if self.limit.borrow().is_some_and(|limit| began < limit.drained_at) {
            return;
        }
        let took = began.elapsed();
        *self.round_trip() = took;
        let is_void = |limit: &mut Limit| took < SLOW || took >= limit.round_trip.mul_f64(MUCH_SLOWER);
        if self.limit.send_if_modified(|limit| limit.take_if(is_void).is_some()) {
            self.answered.send_modify(|answered| answered.widest_window = 0);
        }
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
            let sent_at = Instant::now();
            tokio::select! {
                biased;
                answer = send() => {
                    if answer.is_ok() {
                        self.note_answer(bytes, sent_at);
                    }
                    return answer;
                }
                () = self.until_limited(sent_at), if matches!(room, Room::Unknown) => {}
            }
        }
    }

    /// Waits for room for a release of this size. Keep the result until the request has ended.
    pub(crate) async fn room_for_release(&self, bytes: usize) -> Option<SemaphorePermit<'_>> {
        if *self.round_trip() < SLOW {
            return None;
        }
        let window = self.limit.borrow().map_or_else(|| self.usable_bytes(), |limit| limit.bytes);
        self.wait_for_room(permits_for(bytes, window)).await
    }

    /// While there is a limit, waits for room for a check of this size.
    ///
    /// It then fails if the answer would probably come after `deadline`. That leaves the room to a request that can
    /// still be in time.
    async fn enter(&self, bytes: usize, deadline: Option<Moment>) -> Result<Room<'_>, Failure> {
        if *self.round_trip() < SLOW {
            return Ok(Room::Enough { _permit: None });
        }
        let limit = self.limit.borrow().map(|limit| limit.bytes);
        let permits = permits_for(bytes, limit.unwrap_or_else(|| BYTES.into()));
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

    fn note_answer(&self, bytes: usize, sent_at: Instant) {
        let now = Instant::now();
        let round_trip = *self.round_trip();
        self.answered.send_modify(|answered| {
            answered.last_sent_at = answered.last_sent_at.max(Some(sent_at));
            if answered.burst_ends_at < Some(now) {
                answered.burst_ends_at = Some(now + round_trip / 2);
                answered.burst_bytes = 0;
            }
            answered.burst_bytes += bytes as u64;
            answered.widest_window =
                if round_trip < SLOW { 0 } else { answered.widest_window.max(answered.burst_bytes) };
        });
    }

    /// Waits until the caller's check is stuck, or another one is.
    async fn until_limited(&self, sent_at: Instant) {
        let mut limits = self.limit.subscribe();
        tokio::select! {
            biased;
            _ = limits.wait_for(Option::is_some) => {}
            limit = self.until_stuck(sent_at) => drop(self.limit.send_replace(Some(limit))),
        }
    }

    async fn until_stuck(&self, sent_at: Instant) -> Limit {
        let round_trip = SLOW.max(*self.round_trip());
        let mut answers = self.answered.subscribe();
        let was_sent_together = |other: Instant| other + round_trip.mul_f64(TOGETHER) >= sent_at;
        // This cannot fail, because `self` has the sender.
        let _ = answers.wait_for(|answered| answered.last_sent_at.is_some_and(was_sent_together)).await;
        sleep(round_trip / 2).await;
        Limit { bytes: self.usable_bytes(), round_trip, drained_at: Instant::now() + round_trip / 2 }
    }

    fn usable_bytes(&self) -> u64 {
        (self.answered.borrow().widest_window * USABLE_PERCENT / 100).max(BYTES.into())
    }

    fn round_trip(&self) -> MutexGuard<'_, Duration> {
        self.round_trip.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The share of a request in a `window` of so many bytes.
fn permits_for(bytes: usize, window: u64) -> u32 {
    let share = (bytes as u64).saturating_mul(BYTES.into()).div_ceil(window);
    u32::try_from(share).unwrap_or(BYTES).min(BYTES)
}

#[cfg(test)]
mod tests {
    use futures_util::future::{join, join_all};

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
    async fn checks_that_are_late_together_set_no_limit() {
        let link = Link::slow(100).await;
        link.measure(ROUND_TRIP / 4).await;
        assert_eq!(link.check(&[5; 20]).await, [Some(4); 20]);
        assert_eq!(link.limit(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_check_that_only_looks_stuck_leaves_most_of_the_window_that_is_known() {
        let link = Link::slow(100).await;
        link.check(&[60; 20]).await;
        let late = || async { join(link.request(), sleep(ROUND_TRIP * 2)).await.0 };
        join(link.check(&[60]), link.window.check(BYTES as usize, None, late)).await.1.unwrap();
        assert_eq!(link.limit(), Some(14));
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
        assert_eq!(link.limit(), Some(8));
        assert_eq!(link.check(&[60; 9]).await, [4, 4, 4, 4, 4, 4, 4, 4, 8].map(Some));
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
    async fn releases_use_only_the_window_that_checks_have_shown() {
        let link = Link::slow(100).await;
        for (checks, round_trips) in [(0, 6), (20, 1)] {
            link.check(&vec![60; checks]).await;
            let began = Instant::now();
            let release = async |_| {
                let _room = link.window.room_for_release(BYTES as usize).await;
                link.request().await.unwrap();
            };
            join_all((0..6).map(release)).await;
            assert_eq!(began.elapsed(), ROUND_TRIP * round_trips);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_on_a_stalled_runtime_does_not_block_the_others_for_ever() {
        let link = Link::slow(1).await;
        link.check(&[60; 2]).await;
        let _stalled = link.window.enter(usize::MAX, None).await.unwrap();
        assert_eq!(link.check(&[60]).await, [Some(16)]);
    }
}
