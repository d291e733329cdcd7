//! The rule of progress: a short disturbance changes only how long a call takes.
//!
//! A slow machine makes calls longer, and lets leases expire. So a call is judged by whether it gave up too early, and
//! by the kind of its error.
//!
//! Each call that may retry must succeed, each candidate must lead in the end, and a job must succeed once. An outage
//! must be reported as `Unavailable`, and `TimedOut` is correct only if the store has answered. After the plot, each
//! disturbed client must get the free lock.
//!
//! The clients retry for `RETRY_PERIOD`. In two plots they retry only for one lease. In `tasks`, this lets a failure
//! that the client remembers become older than the retry period. In `at-most-once`, it makes a record last for `keep`
//! only if the record is confirmed.
//!
//! These are all the exceptions, and they are the same for each strategy:
//!
//! | exception | reason |
//! | --- | --- |
//! | `try_acquire`, `extend` and `force_release` may be `Unavailable` | they make one attempt |
//! | a call in `tasks` may fail at its short timeout | the fault has outlasted its retries |
//! | a release may be `Unavailable` near the deadline | the lease expires then anyway |
//! | a lease may expire, and any call except `elect` may then be `Lost` | a busy machine can use up a lease of 2 s |
//! | `at_most_once` may time out and miss its job | the fault has outlasted its retries, and the record may exist |
//! | a job may run again if its lock or its record has expired | nothing keeps the next client out then |
//! | a job may be missed or repeated after `cancel` | its caller may have left between the job and the record |
//! | after `refused`, an error may be final, and a job missed or repeated | a missing command or permission persists |
//! | after `error:full`, any call except `elect` may be `Rejected` | only a candidate waits for free space |
//! | a fenced transaction may fail | the program owns the transaction, and retries it |
//!
//! Nothing disturbs the rival, so a slow rival shows that the machine is overloaded. If the rival was served promptly
//! for less than two thirds of `RETRY_PERIOD`, a call may time out, and a step gets more time.

use std::fmt::Display;
use std::time::Duration;

use futures_util::future::join_all;
use lock_core::{Error, ErrorKind, Lease, LockGuard, Moment, Result};
use tokio::time::sleep;

use super::{PAUSE, RETRY_PERIOD, Run, STEP_TIMEOUT, lock_of};
use crate::fault::Refusal;
use crate::sweep::case::Disturbance;
use crate::sweep::timeline::lock;

/// For how long a call must retry.
#[derive(Clone, Copy, Debug)]
pub(super) enum Retry {
    /// It makes one attempt.
    Never,
    /// Its retry period is longer than any disturbance.
    Always,
    /// It retries until this moment, when its caller's timeout or its lease ends.
    Until(Moment),
}

impl Retry {
    pub(super) fn within(max_wait: Duration) -> Self {
        Self::Until(Moment::now().saturating_add(max_wait))
    }

    pub(super) fn while_held(guard: &LockGuard) -> Self {
        // The client gives up early if its next pause would end after the deadline.
        Self::within(guard.remaining().saturating_sub(PAUSE))
    }

    /// Whether the call may give up now.
    fn is_over(self) -> bool {
        match self {
            Self::Never => true,
            Self::Always => false,
            Self::Until(deadline) => deadline.remaining().is_zero(),
        }
    }
}

impl Run {
    /// Runs a call of a client until it ends or is cancelled, and judges its error.
    pub(super) async fn call<T>(
        &self,
        client: &str,
        retry: Retry,
        call: impl Future<Output = Result<T>> + Send,
    ) -> Option<T> {
        self.cancellable(client, self.judged(client, retry, call)).await?
    }

    pub(super) async fn judged<T>(
        &self,
        client: &str,
        retry: Retry,
        call: impl Future<Output = Result<T>> + Send,
    ) -> Option<T> {
        let start = Moment::now();
        let healthy = *lock(&self.healthy);
        let replies = self.network.replies_to(client);
        let error = match call.await {
            Ok(answer) => return Some(answer),
            Err(error) => error,
        };
        let elapsed = Moment::now().saturating_duration_since(start);
        self.failed(client, &error);
        let wrong = match error.kind() {
            _ if self.is_excused(&error) => return None,
            ErrorKind::TimedOut if self.network.replies_to(client) == replies => "reports `TimedOut` without any reply",
            ErrorKind::Unavailable | ErrorKind::TimedOut if retry.is_over() => return None,
            ErrorKind::Unavailable if elapsed >= RETRY_PERIOD => {
                self.overdue(healthy, format_args!("{client} still fails after {elapsed:.1?}: {error:?}"));
                return None;
            }
            _ if error.is_temporary() => "gives up",
            _ => "names a wrong cause",
        };
        self.checks.violated(format_args!("{client} {wrong} after {elapsed:.1?}: {error:?}"));
        None
    }

    /// Waits for as long as a step may take, and returns that time. It is longer on an overloaded machine, but not
    /// endless, because a client that hangs may be what slows the rival.
    pub(super) async fn step_timeout(&self) -> Duration {
        let healthy = *lock(&self.healthy);
        let mut max_wait = Duration::ZERO;
        while max_wait < STEP_TIMEOUT * 5 && !self.was_prompt_since(healthy) {
            sleep(STEP_TIMEOUT).await;
            max_wait += STEP_TIMEOUT;
        }
        max_wait
    }

    /// Whether the rival was served promptly for most of a call's retry period since [`Run::healthy`] was `healthy`.
    fn was_prompt_since(&self, healthy: Duration) -> bool {
        *lock(&self.healthy) >= healthy + RETRY_PERIOD * 2 / 3
    }

    /// Reports a call that has run out of time. It began when [`Run::healthy`] was `healthy`.
    fn overdue(&self, healthy: Duration, what: impl Display) {
        if self.was_prompt_since(healthy) {
            self.checks.violated(what);
        } else {
            self.failed("", format_args!("the machine is overloaded: {what}"));
        }
    }

    /// Whether this error is acceptable even from a call that must retry.
    fn is_excused(&self, error: &Error) -> bool {
        let may_end = !self.case.plot.has_election();
        match error.kind() {
            ErrorKind::Lost => may_end,
            ErrorKind::Rejected if error.is_temporary() => {
                may_end && self.has_met(|how| matches!(how, Disturbance::Error(name) if name == Refusal::FULL))
            }
            ErrorKind::Rejected | ErrorKind::Unsupported | ErrorKind::Backend => {
                self.has_met(|how| matches!(how, Disturbance::Refused(_)))
            }
            _ => false,
        }
    }

    /// Whether a job may have been missed or repeated, although each call has done what it could.
    pub(super) fn is_job_excused(&self) -> bool {
        self.has_met(|how| matches!(how, Disturbance::Cancel | Disturbance::Refused(_)))
    }

    fn has_met(&self, is_meant: impl Fn(&Disturbance) -> bool) -> bool {
        self.network.happened().any(|fault| is_meant(&fault.disturbance))
    }

    /// Checks that each disturbed client gets the free lock from the healthy store.
    pub(super) async fn check_recovery(&self) {
        let disturbed = self.clients.iter().filter(|(name, _)| self.network.happened().any(|at| at.client == **name));
        let healthy = *lock(&self.healthy);
        join_all(disturbed.map(|(name, client)| async move {
            self.timeline.note(name, "acquires the free lock");
            let wanted = lock_of(&client.locks, &self.checks.key, Lease::renewed(self.ttl));
            match wanted.acquire_within(RETRY_PERIOD).await {
                Ok(guard) => {
                    self.judged(name, Retry::while_held(&guard), guard.release()).await;
                }
                Err(error) if matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::TimedOut) => {
                    self.overdue(healthy, format_args!("{name} has not recovered: {error:?}"));
                }
                Err(error) => self.checks.violated(format_args!("{name} fails on a healthy store: {error:?}")),
            }
        }))
        .await;
    }
}
