use std::any::Any;
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use crate::backend::{Claim, DoubtSignal};
use crate::flag::Flag;
use crate::{FencingToken, Moment};

/// A backend's positive answer to a claim.
#[derive(Clone)]
#[non_exhaustive]
pub struct Grant {
    /// The claim that was granted.
    pub claim: Claim,
    /// The fencing token, which grows with every grant of the key; `None` if the backend has no tokens.
    pub fencing_token: Option<FencingToken>,
    /// The instant just before the last request that restarted the ttl was sent.
    pub sent_at: Moment,
    /// The ttl that the store gave. It may differ from the requested ttl.
    pub ttl: Duration,
    /// The state that the backend needs to renew and release this grant.
    pub state: Option<Arc<dyn Any + Send + Sync>>,
    /// Fired by the backend if it detects a loss before the next renewal would.
    pub loss: Option<LossSignal>,
    pub(crate) doubt: Option<DoubtSignal>,
    pub(crate) waiters: OnceLock<Waiters>,
    pub(crate) is_renewed_alone: bool,
}

/// What a release has [reported](Grant::report_waiters). The fields are small, because every held lease stores them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Waiters {
    pub(crate) count: u16,
    pub(crate) requests: u8,
    pub(crate) are_assumed: bool,
}

impl Grant {
    /// Creates a grant without fencing token, state or signal.
    #[must_use]
    pub fn new(claim: Claim, sent_at: Moment, ttl: Duration) -> Self {
        Self {
            claim,
            fencing_token: None,
            sent_at,
            ttl,
            state: None,
            loss: None,
            doubt: None,
            waiters: OnceLock::new(),
            is_renewed_alone: false,
        }
    }

    /// Returns the same grant with a fencing token.
    #[must_use]
    pub fn with_fencing_token(mut self, token: FencingToken) -> Self {
        self.fencing_token = Some(token);
        self
    }

    /// Returns the same grant with state that only its backend reads.
    #[must_use]
    pub fn with_state(mut self, state: Arc<dyn Any + Send + Sync>) -> Self {
        self.state = Some(state);
        self
    }

    /// Returns the same grant with a signal that the keeper watches.
    #[must_use]
    pub fn with_loss_signal(mut self, signal: LossSignal) -> Self {
        self.loss = Some(signal);
        self
    }

    /// Returns the same grant, which the keeper confirms whenever `signal` is raised.
    #[must_use]
    pub fn with_doubt_signal(mut self, signal: &DoubtSignal) -> Self {
        self.doubt = Some(signal.clone());
        self
    }

    /// Whether the backend can report a loss or a doubt between two renewals.
    pub(crate) fn has_signal(&self) -> bool {
        self.loss.is_some() || self.doubt.is_some()
    }

    /// Returns the same grant, which the keeper renews in a call of its own. Use it if renewals cannot share a request.
    /// In a batch, the first answer would wait for the last one, and might be too late by then.
    #[must_use]
    pub fn renewed_alone(mut self) -> Self {
        self.is_renewed_alone = true;
        self
    }

    /// Reports, during the release of this grant, that `count` other clients wait for the lock. `requests` is the
    /// number of consecutive requests that a waiter needs to take a free lock.
    ///
    /// Call it if waiters race for the lock. A client that keeps taking the lock then steps back about every two
    /// seconds: it lets `count` turns pass, unless the lock stays free. So a distant waiter does not starve. If the
    /// count is an estimate, err on the high side. Only the first count above zero has an effect.
    pub fn report_waiters(&self, count: u64, requests: u8) {
        self.set_waiters(count, requests, false);
    }

    /// Like [`report_waiters`](Self::report_waiters), for a store that cannot tell whether any client waits. While no
    /// other client takes the lock, the holder steps back less and less often, down to once in nine seconds.
    pub fn assume_waiters(&self, count: u64, requests: u8) {
        self.set_waiters(count, requests, true);
    }

    fn set_waiters(&self, count: u64, requests: u8, are_assumed: bool) {
        if count > 0 {
            self.waiters.get_or_init(|| Waiters { count: count.try_into().unwrap_or(u16::MAX), requests, are_assumed });
        }
    }
}

impl fmt::Debug for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Grant")
            .field("claim", &self.claim)
            .field("fencing_token", &self.fencing_token)
            .field("sent_at", &self.sent_at)
            .field("ttl", &self.ttl)
            .finish_non_exhaustive()
    }
}

/// One renewal in a batch.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Renew<'a> {
    /// The grant to renew.
    pub grant: &'a Grant,
    /// The new ttl. The entry may have more time left, because an extension can overtake this renewal. It must then
    /// keep that time, unless this is the last renewal.
    pub ttl: Duration,
    /// Whether this is the last renewal: the holder has stopped, and the lock stays held for exactly this ttl, even if
    /// the client's process ends. Only for a store with [`Guarantees::outlives_client`](super::Guarantees).
    pub last: bool,
    /// When an answer is of no use any more, if that is known. If renewals wait in a queue, a backend should fail one
    /// that cannot be answered by then. Otherwise it delays the others, until all are too late.
    pub deadline: Option<Moment>,
}

impl<'a> Renew<'a> {
    /// Creates a renewal of `grant` with `ttl`.
    #[must_use]
    pub const fn new(grant: &'a Grant, ttl: Duration) -> Self {
        Self { grant, ttl, last: false, deadline: None }
    }

    /// Creates the last renewal of `grant`. The lock ends after `ttl`.
    #[must_use]
    pub const fn last(grant: &'a Grant, ttl: Duration) -> Self {
        Self { grant, ttl, last: true, deadline: None }
    }
}

/// A backend's positive answer to a renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Renewal {
    /// The instant just before the request that restarted the ttl was sent.
    pub sent_at: Moment,
    /// The ttl that the store gave.
    pub ttl: Duration,
}

impl Renewal {
    /// Creates the answer to a renewal whose request was sent at `sent_at`.
    #[must_use]
    pub const fn new(sent_at: Moment, ttl: Duration) -> Self {
        Self { sent_at, ttl }
    }
}

/// The signal by which a backend reports a lost grant to `Locks` at once, such as when a session has ended. Clones
/// share one signal.
#[derive(Clone, Debug, Default)]
pub struct LossSignal(Arc<Flag>);

impl LossSignal {
    /// Creates a signal that has not been fired.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Reports that every grant with this signal is lost. This cannot be undone.
    pub fn fire(&self) {
        self.0.raise();
    }

    /// Returns whether it has been fired.
    #[must_use]
    pub fn is_fired(&self) -> bool {
        self.0.is_raised()
    }

    /// Waits until it is fired.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is lost if the future is dropped.
    pub async fn fired(&self) {
        self.0.raised().await;
    }
}
