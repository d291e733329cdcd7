use std::fmt;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use pin_project_lite::pin_project;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::timeout::{Timeout, timeout};

/// No timeout grows beyond this. A store that takes longer counts as down.
const MAX_TIMEOUT: Duration = Duration::from_secs(10);

/// How long the timeout stays grown after a late reply, if no other request follows.
const GROWTH_TTL: Duration = Duration::from_secs(60);

/// How many late replies are awaited at once. Each may keep a connection open.
const MAX_AWAITED: usize = 8;

/// A backend's request timeout, which grows while the store is slow. Clones share their state.
///
/// Silence never makes the timeout grow, so a dead connection to a quick store is noticed within the usual timeout.
/// Only a reply that arrives after the usual timeout shows that the store is slow. The timeout then grows to a little
/// more than twice the delay, up to 10 s.
///
/// The usual timeout applies again a minute after the late reply. If another request is quick or times out, that minute
/// is cut to the length of the grown timeout: a timeout of 6 s then applies until 6 s after the late reply.
///
/// Waiting longer is safe, because a lease counts from the sending of its request.
///
/// # A slow store
///
/// With the default options, a held lock survives replies that are 3 s late. A waiting `acquire` gets through, because
/// it then [retries for longer](crate::Options::with_unavailable_after) too. There are some limits:
///
/// - Until the first late reply, calls that do not retry, such as `try_acquire`, fail.
/// - While the timeout is grown, a dead connection looks like a slow one, and is replaced later.
/// - **A timeout that you set is kept**, such as with a backend's `with_request_limit` or Redlock's `with_node_limit`.
///   So are the timeouts of a Redis pool or connection manager that you pass, which are short by default.
/// - A slow store renews fewer locks in time. A client that holds too many locks loses some of them.
/// - A new client needs several replies to log in, so it may need a longer connect timeout.
#[derive(Clone)]
pub struct RequestLimit(Arc<State>);

struct State {
    usual: Duration,
    may_grow: bool,
    /// Whether there is a `growth`. Without one, a request needs neither the mutex nor the clock.
    has_grown: AtomicBool,
    growth: Mutex<Option<Growth>>,
    awaited: Mutex<JoinSet<()>>,
}

struct Growth {
    limit: Duration,
    /// When the late reply that caused this growth arrived.
    since: Instant,
    lasts: Duration,
    /// How long the growth lasts even if other requests are quick, because perhaps only writes are slow.
    lasts_at_least: Duration,
}

impl RequestLimit {
    /// Creates a timeout that starts at `usual`. `may_grow` should be false if the user has set the timeout.
    #[must_use]
    pub fn new(usual: Duration, may_grow: bool) -> Self {
        let has_grown = AtomicBool::new(false);
        let growth = Mutex::default();
        let awaited = Mutex::default();
        Self(Arc::new(State { usual, may_grow, has_grown, growth, awaited }))
    }

    /// Returns the grown timeout, or `None` while the usual timeout applies.
    #[must_use]
    pub fn grown(&self) -> Option<Duration> {
        if !self.0.has_grown.load(Ordering::Relaxed) {
            return None;
        }
        self.growth().as_ref().map(|growth| growth.limit)
    }

    /// Waits for the reply to a request, like [`timeout`]: for `at_least`, or for the grown timeout if that is longer.
    /// The timeout may also grow during the wait. A late `Ok` keeps it grown.
    ///
    /// Without a reply, the returned future fails with the time for which it has waited.
    ///
    /// # Cancel safety
    ///
    /// Dropping the returned future drops `reply`, and nothing else happens.
    pub fn timeout<T, E>(
        &self,
        at_least: Duration,
        reply: impl Future<Output = Result<T, E>>,
    ) -> impl Future<Output = Result<Result<T, E>, Duration>> {
        Reply { reply: Timeout::new(at_least, reply), limit: self }
    }

    /// Reports that a reply has taken this long.
    pub fn note_delay(&self, delay: Duration) {
        if !self.is_late(delay) {
            return self.shorten_growth();
        }
        let limit = timeout_for(delay);
        tracing::debug!(?delay, ?limit, "the store is slow, so requests wait longer");
        match &mut *self.growth() {
            Some(longer) if longer.limit > limit && longer.since.elapsed() < longer.lasts_at_least => {
                longer.lasts = GROWTH_TTL;
            }
            growth => {
                *growth = Some(Growth { limit, since: Instant::now(), lasts: GROWTH_TTL, lasts_at_least: limit });
                self.0.has_grown.store(true, Ordering::Relaxed);
            }
        }
    }

    /// Reports that a login has taken this long. Perhaps only logins are slow, so the timeout stays grown only until a
    /// request is quick or times out.
    pub fn note_login(&self, took: Duration) {
        let mut growth = self.growth();
        if growth.is_none() && self.is_late(took) {
            let limit = timeout_for(took);
            *growth = Some(Growth { limit, since: Instant::now(), lasts: GROWTH_TTL, lasts_at_least: Duration::ZERO });
            self.0.has_grown.store(true, Ordering::Relaxed);
        }
    }

    /// Finds out in the background whether a request that has timed out after `waited` was only slow.
    ///
    /// `is_answered` waits for the reply to that request, or to a later one on the same connection. It is dropped 10 s
    /// after the request was sent, or at once if the timeout cannot grow or eight late replies are already awaited.
    pub fn await_late_reply(&self, waited: Duration, is_answered: impl Future<Output = bool> + Send + 'static) {
        let mut awaited = self.0.awaited.lock().unwrap_or_else(PoisonError::into_inner);
        while awaited.try_join_next().is_some() {}
        if !self.0.may_grow || waited >= MAX_TIMEOUT || awaited.len() >= MAX_AWAITED {
            return;
        }
        let state = Arc::downgrade(&self.0);
        let since = Instant::now();
        awaited.spawn(async move {
            if timeout(MAX_TIMEOUT.saturating_sub(waited), is_answered).await == Ok(true)
                && let Some(state) = state.upgrade()
            {
                Self(state).note_delay(waited + since.elapsed());
            }
        });
    }

    fn is_late(&self, delay: Duration) -> bool {
        self.0.may_grow && self.0.usual < delay && delay <= MAX_TIMEOUT
    }

    /// Lets the growth end early, because a request was quick or has timed out.
    fn shorten_growth(&self) {
        if self.0.has_grown.load(Ordering::Relaxed)
            && let Some(growth) = &mut *self.growth()
        {
            growth.lasts = growth.lasts_at_least;
        }
    }

    /// The growth, unless it is over.
    fn growth(&self) -> MutexGuard<'_, Option<Growth>> {
        let mut growth = self.0.growth.lock().unwrap_or_else(PoisonError::into_inner);
        if growth.take_if(|growth| growth.since.elapsed() >= growth.lasts).is_some() {
            self.0.has_grown.store(false, Ordering::Relaxed);
        }
        growth
    }
}

impl fmt::Debug for RequestLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.grown().unwrap_or(self.0.usual).fmt(f)
    }
}

/// Returns a timeout that suffices for two round trips of `delay`. It is in whole seconds, because errors show it.
fn timeout_for(delay: Duration) -> Duration {
    /// At least half a second of it is left after rounding down.
    const MARGIN: Duration = Duration::from_millis(1_500);

    Duration::from_secs((delay * 2 + MARGIN).as_secs()).min(MAX_TIMEOUT)
}

pin_project! {
    struct Reply<'a, F> {
        #[pin]
        reply: Timeout<F>,
        limit: &'a RequestLimit,
    }
}

impl<T, E, F: Future<Output = Result<T, E>>> Future for Reply<'_, F> {
    type Output = Result<F::Output, Duration>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let mut this = self.project();
        loop {
            let outcome = ready!(this.reply.as_mut().poll(context)).map_err(|_elapsed| this.reply.limit());
            match (&outcome, this.limit.grown()) {
                (Err(waited), Some(grown)) if *waited < grown => {
                    this.reply.as_mut().extend_to(grown);
                    continue;
                }
                (Ok(Ok(_)), Some(_)) => this.limit.note_delay(this.reply.waited()),
                // A late error may be a refusal or a lost connection, so it does not show whether the store is slow.
                (Ok(Err(_)), Some(_)) if this.limit.is_late(this.reply.waited()) => {}
                _ => this.limit.shorten_growth(),
            }
            return Poll::Ready(outcome);
        }
    }
}
