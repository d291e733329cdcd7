//! Loops for a backend that waits for a lock: by polling ([`poll`]) or by notification ([`notified`]).
//!
//! Both start with an attempt, so a free lock costs one request. Only a client that steps back listens first. Both
//! report to `Locks` when the store has answered "busy". Neither drops a request that has been sent.

mod step_back;
mod turn;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;

pub(crate) use self::step_back::{End, Progress, StepBack};
pub use self::turn::{Taken, Turn};
use crate::backend::{Grant, Stop};
use crate::clock::sleep_until;
use crate::{Moment, Result};

/// The initial *idle interval*: how long a waiter sleeps between two attempts if nothing wakes it.
pub const FLOOR: Duration = Duration::from_millis(800);

/// The maximum idle interval, reached while the connection is known to be alive. A lost message delays a waiter by at
/// most this time.
pub const MAX_FLOOR: Duration = Duration::from_secs(8);

/// How often a backend tests whether a connection is alive: one request per connection, however many waiters use it.
pub const PROOF_INTERVAL: Duration = Duration::from_secs(3);

/// The result of one attempt.
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_enums, reason = "an attempt gets the lock or does not; a failure is an error")]
pub enum Attempt {
    /// The lock is granted.
    Granted(Grant),
    /// Another client holds the lock.
    Busy {
        /// How long the holder's entry lives if it is not renewed, if the store reports it.
        remaining: Option<Duration>,
    },
}

/// Repeats `attempt` every `interval` (with a jitter of up to a quarter either way) until the lock is granted or `stop`
/// is fired.
///
/// # Errors
///
/// The first error of an attempt.
///
/// # Cancel safety
///
/// As for `attempt`. `Locks` does not drop a backend's calls.
pub async fn poll<A, F>(stop: &Stop, interval: Duration, mut attempt: A) -> Result<Option<Grant>>
where
    A: FnMut() -> F + Send,
    F: Future<Output = Result<Attempt>> + Send,
{
    loop {
        if let Attempt::Granted(grant) = attempt().await? {
            return Ok(Some(grant));
        }
        stop.report_waiting();
        tokio::select! {
            biased;
            () = stop.fired() => return Ok(None),
            () = tokio::time::sleep(jittered(interval)) => {}
        }
    }
}

/// What wakes a waiter: one [`Signal`], or several of them together.
pub trait WakeSource: Send + Sync {
    /// Returns a future that ends when the waiter must try again. Everything that happens after this call counts, even
    /// before the future is polled.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: call this again before the next attempt.
    fn woken(&self) -> impl Future<Output = ()> + Send;

    /// Returns until when the connection for the messages [counts as alive](Signal::prove), or `None` without a proof.
    fn proven_until(&self) -> Option<Moment>;

    /// Returns a number that grows by one with each release of the lock that is announced. If a waiter times
    /// out, its error then says that the lock has changed hands. By default the number never grows.
    fn releases(&self) -> u64 {
        0
    }
}

/// Connects a subscription with its waiters: it wakes them, and it records for how long they may rely on being woken.
#[derive(Debug, Default)]
pub struct Signal {
    woken: Notify,
    releases: AtomicU64,
    proven_until: Mutex<Option<Moment>>,
}

impl Signal {
    /// Creates a signal whose connection is not yet [proven](Self::prove) to be alive.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Wakes every waiter, because a message has arrived or may have been missed.
    pub fn wake(&self) {
        self.woken.notify_waiters();
    }

    /// Wakes every waiter because the lock has been released, and [counts](WakeSource::releases) that.
    pub fn wake_after_release(&self) {
        self.releases.fetch_add(1, Ordering::SeqCst);
        self.wake();
    }

    /// Records that the connection that carries the messages is alive and subscribed: the server has answered a request
    /// on it that was sent at `sent_at`. This *proof* is valid until the answer to the next such request is due: for
    /// [`PROOF_INTERVAL`] plus `limit`, the request timeout.
    pub fn prove(&self, sent_at: Moment, limit: Duration) {
        let until = sent_at.saturating_add(PROOF_INTERVAL).saturating_add(limit);
        let mut proven_until = self.proof();
        *proven_until = proven_until.max(Some(until));
    }

    /// Withdraws the proof and wakes every waiter, because the connection or the subscription is lost.
    pub fn doubt(&self) {
        *self.proof() = None;
        self.wake();
    }

    /// Returns whether a message would arrive, as far as is known now.
    #[must_use]
    pub fn is_proven(&self) -> bool {
        is_proven(self)
    }

    fn proof(&self) -> MutexGuard<'_, Option<Moment>> {
        self.proven_until.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl WakeSource for Signal {
    fn woken(&self) -> impl Future<Output = ()> + Send {
        self.woken.notified()
    }

    fn proven_until(&self) -> Option<Moment> {
        *self.proof()
    }

    fn releases(&self) -> u64 {
        self.releases.load(Ordering::SeqCst)
    }
}

impl<S: AsRef<Signal> + Send + Sync> WakeSource for S {
    fn woken(&self) -> impl Future<Output = ()> + Send {
        self.as_ref().woken()
    }

    fn proven_until(&self) -> Option<Moment> {
        self.as_ref().proven_until()
    }

    fn releases(&self) -> u64 {
        self.as_ref().releases()
    }
}

fn is_proven(source: &impl WakeSource) -> bool {
    source.proven_until().is_some_and(|until| !until.remaining().is_zero())
}

/// Controls how often a waiter tries again without being woken. The idle interval starts at [`FLOOR`]. It doubles up to
/// [`MAX_FLOOR`] while the connection is [proven](Signal::prove) to be alive, and is [`FLOOR`] otherwise.
#[derive(Debug)]
pub struct Pace {
    idle_interval: Duration,
}

impl Pace {
    /// Creates the pace of a waiter that has just arrived or has just been woken.
    #[must_use]
    pub const fn new() -> Self {
        Self { idle_interval: FLOOR }
    }

    /// Sleeps until the next attempt is due: for the idle interval, shortened by a random part of up to a quarter, so
    /// that many waiters do not stay in step. The sleep ends earlier when the holder's entry must have ended, and lasts
    /// at most [`FLOOR`] without a proof. If the source is proven until the end of the sleep, the next interval is
    /// longer.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: a sleep that is dropped does not change the pace.
    pub async fn sleep(&mut self, source: &impl WakeSource, remaining: Option<Duration>) {
        let began = Moment::now();
        let jitter = 0.75 + fastrand::f64() / 4.0;
        let due_unproven = began.saturating_add(FLOOR.mul_f64(jitter));
        // One millisecond more, because the entry still exists during its last millisecond.
        let entry_ends_at = remaining.map(|remaining| began.saturating_add(remaining + Duration::from_millis(1)));
        let due = began.saturating_add(self.idle_interval.mul_f64(jitter));
        let due = entry_ends_at.map_or(due, |end| due.min(end));
        loop {
            let until = source.proven_until().map_or(due_unproven, |until| until.max(due_unproven)).min(due);
            if until.remaining().is_zero() {
                break;
            }
            sleep_until(until).await;
        }
        self.idle_interval = if is_proven(source) { (self.idle_interval * 2).min(MAX_FLOOR) } else { FLOOR };
    }
}

impl Default for Pace {
    fn default() -> Self {
        Self::new()
    }
}

/// Tries, subscribes, and tries again. After that it tries when the subscription wakes it, when the holder's entry must
/// have ended, and when its [`Pace`] says so.
///
/// `subscribe` returns a value that keeps the subscription alive; it is dropped when this function returns. The
/// subscription must wake the waiter for every message, and also when the connection is lost and when it is restored.
///
/// # Errors
///
/// The first error of an attempt or of `subscribe`.
///
/// # Cancel safety
///
/// As for `attempt` and `subscribe`. `Locks` does not drop a backend's calls.
pub async fn notified<A, F, S, G, W>(stop: &Stop, mut attempt: A, subscribe: S) -> Result<Option<Grant>>
where
    A: FnMut() -> F + Send,
    F: Future<Output = Result<Attempt>> + Send,
    S: FnOnce() -> G + Send,
    G: Future<Output = Result<W>> + Send,
    W: WakeSource,
{
    if stop.steps_back_for().is_none() {
        if let Attempt::Granted(grant) = attempt().await? {
            return Ok(Some(grant));
        }
        stop.report_waiting();
    }
    if stop.is_fired() {
        return Ok(None);
    }
    // Both futures are boxed. Otherwise they would enlarge the future of every acquisition, although most locks are
    // free.
    let subscription = Box::pin(subscribe()).await?;
    Box::pin(subscribed(stop, attempt, &subscription)).await
}

/// Waits like [`notified`], but with a subscription that exists before the first attempt. So a busy lock costs one
/// request until the first message arrives.
///
/// # Errors
///
/// The first error of an attempt.
///
/// # Cancel safety
///
/// As for `attempt`. `Locks` does not drop a backend's calls.
pub async fn subscribed<A, F>(stop: &Stop, mut attempt: A, source: &impl WakeSource) -> Result<Option<Grant>>
where
    A: FnMut() -> F + Send,
    F: Future<Output = Result<Attempt>> + Send,
{
    let mut releases = source.releases();
    let step_back = stop.notes().step_back.take();
    if let Some(step_back) = step_back {
        let grant = Box::pin(step_back.listen(source, stop, &mut attempt)).await?;
        if grant.is_some() || stop.is_fired() {
            return Ok(grant);
        }
    }
    let mut pace = Pace::new();
    loop {
        // Called before the attempt, so that a release between the attempt and the sleep is not missed.
        let woken = source.woken();
        let known_releases = std::mem::replace(&mut releases, source.releases());
        let remaining = match attempt().await? {
            Attempt::Granted(grant) => return Ok(Some(grant)),
            Attempt::Busy { remaining } => remaining,
        };
        stop.report_waiting();
        if releases > known_releases {
            stop.notes().changed_hands_at = Some(Moment::now());
        }
        tokio::select! {
            biased;
            () = stop.fired() => return Ok(None),
            () = woken => pace = Pace::new(),
            () = pace.sleep(source, remaining) => {}
        }
    }
}

/// Returns `interval`, up to a quarter shorter or longer. Never zero, so that no setting leads to a busy loop.
fn jittered(interval: Duration) -> Duration {
    interval.mul_f64(0.75 + fastrand::f64() / 2.0).max(Duration::from_millis(1))
}
