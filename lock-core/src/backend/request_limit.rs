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

/// The limit grows to this many times the delay of a late reply, because a request may need two round trips.
const FACTOR: u32 = 3;

/// How long a late reply is remembered if no other request follows it.
const MEMORY: Duration = Duration::from_secs(60);

/// How many late replies are awaited at once. Each may keep a connection open.
const AWAITED: usize = 8;

/// A backend's limit for one request, which grows while the store is slow. Clones share their state.
///
/// Silence never makes it grow, so a dead connection is noticed within the usual limit. Only a reply that arrives
/// later than that shows a slow store. The limit then grows to three times the delay, up to 10 s. It falls back when
/// that much time has passed without another late reply, and a request has ended otherwise; or else after a minute.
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
    last_late_reply: Instant,
    /// Counts from the last late reply.
    lasts: Duration,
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

    /// Reports that a reply or a login has taken this long.
    pub fn note_delay(&self, delay: Duration) {
        if !self.0.may_grow || delay <= self.0.usual || delay > LONGEST {
            return self.note_other_end();
        }
        let mut growth = self.growth();
        let earlier = growth.as_ref().map(|growth| growth.limit);
        let limit = whole_seconds(delay * FACTOR).clamp(earlier.unwrap_or_default(), LONGEST);
        *growth = Some(Growth { limit, last_late_reply: Instant::now(), lasts: MEMORY });
        self.0.has_grown.store(true, Ordering::Relaxed);
        drop(growth);
        if earlier.is_none() {
            tracing::debug!(?delay, ?limit, "the store is slow, so requests wait longer");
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

    /// A request was quick, or has failed. The limit stays for a moment, because perhaps only writes are slow.
    fn note_other_end(&self) {
        if self.0.has_grown.load(Ordering::Relaxed)
            && let Some(growth) = &mut *self.growth()
        {
            growth.lasts = growth.limit;
        }
    }

    /// The growth, unless it is over.
    fn growth(&self) -> MutexGuard<'_, Option<Growth>> {
        let mut growth = self.0.growth.lock().unwrap_or_else(PoisonError::into_inner);
        if growth.take_if(|growth| growth.last_late_reply.elapsed() >= growth.lasts).is_some() {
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

/// Rounds up, because errors name the limit.
fn whole_seconds(duration: Duration) -> Duration {
    Duration::from_secs(duration.as_secs() + u64::from(duration.subsec_nanos() > 0))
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
                _ => this.limit.note_other_end(),
            }
            return Poll::Ready(outcome);
        }
    }
}
