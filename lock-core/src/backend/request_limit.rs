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

/// No limit grows beyond this. A store that takes longer counts as down.
const LONGEST: Duration = Duration::from_secs(10);

/// How long a late reply is remembered if no other request follows it.
const MEMORY: Duration = Duration::from_secs(60);

/// How many late replies are awaited at once. Each may keep a connection open.
const AWAITED: usize = 8;

/// A backend's limit for one request, which grows while the store is slow. Clones share their state.
///
/// Silence never makes it grow, so a dead connection to a quick store is noticed within the usual limit. Only a reply
/// that arrives later than that shows a slow store. The limit then grows to a little more than twice the delay, up to
/// 10 s. Once a request has been quick or has timed out, it lasts for only that long after the late reply. Otherwise it
/// lasts for a minute.
///
/// Waiting longer is safe, because a lease counts from the sending of its request.
#[derive(Clone)]
pub struct RequestLimit(Arc<State>);

struct State {
    usual: Duration,
    may_grow: bool,
    /// Whether there is a `growth`. It spares the requests to a quick store the mutex and the clock.
    has_grown: AtomicBool,
    growth: Mutex<Option<Growth>>,
    awaited: Mutex<JoinSet<()>>,
}

struct Growth {
    limit: Duration,
    /// When the reply arrived that has set this limit.
    since: Instant,
    lasts: Duration,
    /// How long it lasts although other requests are quicker, because perhaps only writes are slow.
    lasts_at_least: Duration,
}

impl RequestLimit {
    /// Creates a limit that begins as `usual`. A limit that the user has set should not grow.
    #[must_use]
    pub fn new(usual: Duration, may_grow: bool) -> Self {
        let (has_grown, growth, awaited) = Default::default();
        Self(Arc::new(State { usual, may_grow, has_grown, growth, awaited }))
    }

    /// Returns the limit while it is above the usual one.
    #[must_use]
    pub fn grown(&self) -> Option<Duration> {
        if !self.0.has_grown.load(Ordering::Relaxed) {
            return None;
        }
        self.growth().as_ref().map(|growth| growth.limit)
    }

    /// Waits for the reply to a request, like [`timeout`]: for `at_least`, or for the grown limit if that is longer.
    /// The limit may also grow during the wait. A late `Ok` keeps it grown.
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
            return self.note_other_end();
        }
        let limit = limit_for(delay);
        tracing::debug!(?delay, ?limit, "the store is slow, so requests wait longer");
        match &mut *self.growth() {
            Some(more) if more.limit > limit && more.since.elapsed() < more.lasts_at_least => more.lasts = MEMORY,
            growth => {
                *growth = Some(Growth { limit, since: Instant::now(), lasts: MEMORY, lasts_at_least: limit });
                self.0.has_grown.store(true, Ordering::Relaxed);
            }
        }
    }

    /// Reports that a login has taken this long. Perhaps only logins are slow, so it counts only until a request is
    /// quick or times out.
    pub fn note_login(&self, took: Duration) {
        let mut growth = self.growth();
        if growth.is_none() && self.is_late(took) {
            let limit = limit_for(took);
            *growth = Some(Growth { limit, since: Instant::now(), lasts: MEMORY, lasts_at_least: Duration::ZERO });
            self.0.has_grown.store(true, Ordering::Relaxed);
        }
    }

    /// Finds out in the background whether a request that has timed out after `waited` was only slow.
    ///
    /// `is_answered` waits for the reply to that request, or to a later one on the same connection. It is dropped if
    /// the limit cannot grow, if it takes too long, or if several others are running.
    pub fn await_late_reply(&self, waited: Duration, is_answered: impl Future<Output = bool> + Send + 'static) {
        let mut awaited = self.0.awaited.lock().unwrap_or_else(PoisonError::into_inner);
        while awaited.try_join_next().is_some() {}
        if !self.0.may_grow || waited >= LONGEST || awaited.len() >= AWAITED {
            return;
        }
        let (state, since) = (Arc::downgrade(&self.0), Instant::now());
        awaited.spawn(async move {
            if timeout(LONGEST.saturating_sub(waited), is_answered).await == Ok(true)
                && let Some(state) = state.upgrade()
            {
                Self(state).note_delay(waited + since.elapsed());
            }
        });
    }

    fn is_late(&self, delay: Duration) -> bool {
        self.0.may_grow && self.0.usual < delay && delay <= LONGEST
    }

    /// A request was quick, or has timed out.
    fn note_other_end(&self) {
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

/// Enough for a request that needs two round trips. It is in whole seconds, because errors name it.
fn limit_for(delay: Duration) -> Duration {
    Duration::from_secs((delay * 2 + Duration::from_millis(1_500)).as_secs()).min(LONGEST)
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
                    this.reply.as_mut().raise_limit(grown);
                    continue;
                }
                (Ok(Ok(_)), Some(_)) => this.limit.note_delay(this.reply.waited()),
                // It may be a late refusal or a lost connection, so it shows nothing.
                (Ok(Err(_)), Some(_)) if this.limit.is_late(this.reply.waited()) => {}
                _ => this.limit.note_other_end(),
            }
            return Poll::Ready(outcome);
        }
    }
}
