//! What `Locks` tells an operator: log events and metrics. `docs/monitoring.md` explains both.
//!
//! Owners are never logged. Keys and texts that may contain a key go through [`Reporter::key`] and
//! [`Reporter::error`], which hide the key if the options say so.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use hmac_sha256::Hash;
use tracing::field::display;
use tracing::{Level, Span};

use super::lease_state::HoldEnd;
use super::metrics::{self, GaugeGuard, Metrics};
use crate::backend::{Backend, Grant};
use crate::cli::{NO_DANGER, REFUSAL_TARGET};
use crate::{Error, ErrorKind, FencingToken, LockKey, LossReason, Moment, Release, Result};

#[derive(Debug)]
pub(crate) struct Reporter {
    backend: Arc<dyn Backend>,
    hashed_keys: bool,
    metrics: Metrics,
}

impl Reporter {
    pub(super) fn new(backend: &Arc<dyn Backend>, hashed_keys: bool) -> Self {
        Self { backend: Arc::clone(backend), hashed_keys, metrics: Metrics::new(backend) }
    }

    /// Reports an acquisition that begins now.
    pub(super) fn acquisition<'a>(&'a self, key: &'a LockKey) -> AcquisitionReport<'a> {
        // Without logs and metrics, reading the clock would be most of the work here.
        let since = (metrics::IS_ENABLED || tracing::enabled!(Level::DEBUG)).then(Moment::now);
        AcquisitionReport { reporter: self, key, since, is_over: false, _waits: self.metrics.waiter() }
    }

    /// Reports that an acquisition waits behind `holder`.
    pub(super) fn waiting(&self, key: &LockKey, holder: &'static str) {
        tracing::debug!(key = %self.key(key), backend = self.backend.name(), holder, "waiting for a lock");
    }

    /// Reports a task that has long waited for a lock which it has acquired itself.
    pub(super) fn waits_for_itself(&self, key: &LockKey) {
        let key = self.key(key);
        let backend = self.backend.name();
        tracing::warn!(
            %key,
            backend,
            "a task waits for a lock that it has acquired itself; re-entry needs `with_owner`"
        );
    }

    /// Counts a lock as held until the result is dropped.
    pub(super) fn held(&self) -> GaugeGuard {
        self.metrics.held()
    }

    pub(super) fn hold_ended(&self, grant: &Grant, end: HoldEnd, held: Duration, last_error: Option<&Error>) {
        self.metrics.hold(end, held);
        if let HoldEnd::Lost(reason) = end {
            self.lost(grant, reason, held, last_error);
        }
    }

    pub(super) fn lost(&self, grant: &Grant, reason: LossReason, held: Duration, last_error: Option<&Error>) {
        let key = &grant.claim.key;
        self.metrics.loss(reason);
        tracing::warn!(
            key = %self.key(key),
            backend = self.backend.name(),
            token = grant.fencing_token.map(FencingToken::value),
            token_text = large_token(grant),
            %reason,
            held = ?held,
            error = last_error.map(|error| display(self.error(key, error))),
            "a lock is lost; the work that it guards must stop"
        );
    }

    /// Reports a lock that a shutdown cannot release, because its caller also runs the body.
    pub(super) fn kept_for_caller(&self, key: &LockKey) {
        let key = self.key(key);
        let backend = self.backend.name();
        tracing::warn!(%key, backend, "the caller of the shutdown still has work under a lock; it is released later");
    }

    pub(crate) fn waits_for_job(&self, key: &LockKey) {
        let key = self.key(key);
        let backend = self.backend.name();
        tracing::warn!(%key, backend, "blocking work has not returned; an election or a run waits for it");
    }

    /// Reports the answer to a renewal of a lock that is still held. `remaining` is what was left of the lease when the
    /// answer arrived, and `ttl` is its new length.
    pub(super) fn renewed(&self, key: &LockKey, remaining: Duration, ttl: Duration) {
        self.metrics.renewal("renewed");
        self.metrics.renewal_margin(remaining, ttl);
        tracing::trace!(key = %self.key(key), backend = self.backend.name(), ?remaining, "a lock is renewed");
    }

    pub(super) fn renewal_failed(&self, key: &LockKey, error: &Error) {
        self.metrics.renewal(if error.kind() == ErrorKind::Lost { "not_held" } else { "failed" });
        self.store_failed(error);
        tracing::debug!(
            key = %self.key(key),
            backend = self.backend.name(),
            error = %self.error(key, error),
            "a renewal failed"
        );
    }

    /// Reports the store's answer to a release.
    pub(super) fn released(&self, key: &LockKey, answer: Release, held: Duration) {
        let outcome = match answer {
            Release::Released => "released",
            Release::NotHeld => "not_held",
        };
        self.metrics.release(outcome);
        tracing::debug!(key = %self.key(key), backend = self.backend.name(), outcome, ?held, "a release is confirmed");
    }

    /// Reports that `run` returns before the store has confirmed the release.
    pub(crate) fn release_unconfirmed(&self, key: &LockKey, error: Option<&Error>) {
        let error = error.map(|error| display(self.error(key, error)));
        let key = self.key(key);
        let backend = self.backend.name();
        tracing::warn!(%key, backend, error, "the release is not confirmed yet; the keeper repeats it");
    }

    /// Reports a release that the keeper does not repeat any more.
    pub(super) fn release_given_up(&self, key: &LockKey, error: &str) {
        self.metrics.release("unconfirmed");
        tracing::debug!(
            key = %self.key(key),
            backend = self.backend.name(),
            error = %self.without_key(key, error.to_owned()),
            "not released within the ttl; the lock expires in the store"
        );
    }

    /// Reports the beginning of an outage that a candidate waits out.
    pub(crate) fn election_interrupted(&self, key: &LockKey, error: &Error) {
        let error = self.error(key, error);
        let key = self.key(key);
        let backend = self.backend.name();
        tracing::warn!(%key, backend, %error, "the store is unavailable; the candidate keeps trying");
    }

    pub(crate) fn election_resumed(&self, key: &LockKey) {
        tracing::info!(key = %self.key(key), backend = self.backend.name(), "the store answers the candidate again");
    }

    pub(crate) fn election_failed(&self, key: &LockKey, error: &Error) {
        let error = self.error(key, error);
        let key = self.key(key);
        let backend = self.backend.name();
        tracing::error!(%key, backend, %error, "the election has ended; this process is no longer a candidate");
    }

    pub(super) fn waiter_refused(&self, key: &LockKey, error: &Error) {
        let error = self.error(key, error);
        let key = self.key(key);
        let backend = self.backend.name();
        tracing::warn!(
            name: NO_DANGER, target: REFUSAL_TARGET, %key, backend, %error,
            "the store now refuses a waiter's request; the waiter keeps trying"
        );
    }

    /// Reports a job that has succeeded, and whose record is not confirmed.
    pub(crate) fn run_unrecorded(&self, key: &LockKey, error: &Error) {
        let error = self.error(key, error);
        let key = self.key(key);
        let backend = self.backend.name();
        tracing::warn!(%key, backend, %error, "a run is done, but not recorded; it may run again");
    }

    /// Counts a release that the store has not confirmed, until the result is dropped.
    pub(super) fn pending_release(&self) -> GaugeGuard {
        self.metrics.pending_release()
    }

    /// Counts a failed request.
    pub(super) fn store_failed(&self, error: &Error) {
        let kind = match error.kind() {
            ErrorKind::Unavailable => "unavailable",
            ErrorKind::Rejected => "rejected",
            ErrorKind::Backend => "backend",
            ErrorKind::InvalidInput | ErrorKind::Unsupported => "invalid",
            // The store works.
            ErrorKind::TimedOut | ErrorKind::Lost | ErrorKind::ShutDown => return,
        };
        self.metrics.store_error(kind);
    }

    /// Reports how long after its planned time the keeper runs.
    pub(super) fn keeper_runs(&self, late: Duration) {
        self.metrics.keeper_lag(late);
    }

    fn key<'a>(&self, key: &'a LockKey) -> LoggedKey<'a> {
        if self.hashed_keys { LoggedKey::Hashed(key) } else { LoggedKey::Plain(key) }
    }

    fn error(&self, key: &LockKey, error: &Error) -> String {
        self.without_key(key, error.to_string())
    }

    fn without_key(&self, key: &LockKey, text: String) -> String {
        if self.hashed_keys { text.replace(key.as_str(), &LoggedKey::Hashed(key).to_string()) } else { text }
    }
}

/// A running acquisition. If it is dropped without a result, it was cancelled.
pub(super) struct AcquisitionReport<'a> {
    reporter: &'a Reporter,
    key: &'a LockKey,
    since: Option<Moment>,
    is_over: bool,
    _waits: GaugeGuard,
}

impl AcquisitionReport<'_> {
    /// Returns the span of the acquisition.
    pub(super) fn span(&self) -> Span {
        let Self { reporter, key, .. } = self;
        tracing::debug_span!("acquire", key = %reporter.key(key), backend = reporter.backend.name())
    }

    /// Reports the result: the grant, or `None` if the lock was busy.
    pub(super) fn end(mut self, result: Result<Option<&Grant>, &Error>) {
        let Self { reporter, key, .. } = self;
        let outcome = match result {
            Ok(Some(grant)) => {
                tracing::debug!(
                    key = %reporter.key(key),
                    backend = reporter.backend.name(),
                    token = grant.fencing_token.map(FencingToken::value),
                    token_text = large_token(grant),
                    waited = self.since.map(|_| debug(self.waited())),
                    ttl = ?grant.ttl,
                    "a lock is held"
                );
                "acquired"
            }
            Ok(None) => self.not_acquired("busy", None),
            Err(error) if error.kind() == ErrorKind::TimedOut => self.not_acquired("busy", None),
            // A shutdown is not a failure of the store.
            Err(error) if error.kind() == ErrorKind::ShutDown => self.not_acquired("cancelled", Some(error)),
            Err(error) => self.not_acquired("failed", Some(error)),
        };
        self.finish(outcome);
    }

    fn not_acquired(&self, outcome: &'static str, error: Option<&Error>) -> &'static str {
        let Self { reporter, key, .. } = self;
        tracing::debug!(
            key = %reporter.key(key),
            backend = reporter.backend.name(),
            outcome,
            waited = self.since.map(|_| debug(self.waited())),
            error = error.map(|error| display(reporter.error(key, error))),
            "a lock is not acquired"
        );
        outcome
    }

    fn finish(&mut self, outcome: &'static str) {
        self.is_over = true;
        self.reporter.metrics.acquisition(outcome, || self.waited());
    }

    fn waited(&self) -> Duration {
        self.since.map_or(Duration::ZERO, |since| Moment::now().saturating_duration_since(since))
    }
}

impl Drop for AcquisitionReport<'_> {
    fn drop(&mut self) {
        if !self.is_over {
            let outcome = self.not_acquired("cancelled", None);
            self.finish(outcome);
        }
    }
}

/// A key as it is logged.
enum LoggedKey<'a> {
    Plain(&'a LockKey),
    /// The first 16 hexadecimal digits of its SHA-256, so that an operator can compute it with `sha256sum`.
    Hashed(&'a LockKey),
}

impl fmt::Display for LoggedKey<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Plain(key) => fmt::Display::fmt(key, f),
            Self::Hashed(key) => {
                Hash::hash(key.as_str().as_bytes()).iter().take(8).try_for_each(|byte| write!(f, "{byte:02x}"))
            }
        }
    }
}

/// A token that many readers of JSON would round, as text.
fn large_token(grant: &Grant) -> Option<String> {
    /// From here on, a double cannot hold every integer.
    const INEXACT_FROM: u64 = 1 << f64::MANTISSA_DIGITS;

    grant.fencing_token.filter(|token| token.value() >= INEXACT_FROM).map(|token| token.to_string())
}
