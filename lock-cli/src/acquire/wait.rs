//! The wait for the locks. A waiter is connected, or polls without a connection; [`PollPolicy`] decides which.

use std::time::Duration;

use lock_any::advice::remedy;
use lock_core::backend::Backend;
use lock_core::cli::{NO_DANGER, is_worth_retrying};
use lock_core::{Error, LockKey, LockSetGuard, Moment, Remedy, Result};
use tokio::time::sleep;

use super::client::{Client, WantedLock};
use super::outage;
use super::poll_policy::PollPolicy;
use super::report::{self, Report};
use crate::failure::{HAS_WORKED, for_users};

/// How long a waiter waits before it first inspects the holder. A scheduled run also checks for its record this often.
const FIRST_CHECK: Duration = Duration::from_secs(1);

/// Longer than any lock delay.
const AFTER_LOCK_DELAY: Duration = Duration::from_secs(4);

/// Who waits.
#[derive(Clone, Copy)]
pub(crate) enum Waiter<'a> {
    Ordinary,
    /// It takes over from a leader, so it stays connected.
    Standby,
    Scheduled(&'a Schedule),
}

/// A run that other machines start too.
pub(crate) struct Schedule {
    pub(crate) record: LockKey,
    /// How long the record lasts.
    pub(crate) keep: Duration,
    /// When the caller gives up, whatever `--wait` says.
    pub(crate) latest_start: Option<Moment>,
}

pub(super) struct Wait<'a> {
    /// In the order in which a set acquires them.
    locks: &'a [WantedLock],
    max_wait: Option<Duration>,
    schedule: Option<&'a Schedule>,
    is_standby: bool,
    /// `None` if the waiter must stay connected.
    policy: Option<PollPolicy>,
    pub(super) report: Report,
}

/// How a wait has ended without an error.
pub(super) enum Ending {
    Acquired(LockSetGuard),
    /// Another machine has recorded the run.
    RecordedElsewhere,
}

/// What a waiter does after a look at the store.
#[derive(PartialEq, Eq)]
enum Next {
    Acquire,
    Poll,
    /// Another machine has recorded the run.
    Skip,
}

impl<'a> Wait<'a> {
    pub(super) fn new(client: &Client, locks: &'a [WantedLock], max_wait: Option<Duration>, who: Waiter<'a>) -> Self {
        let schedule = if let Waiter::Scheduled(schedule) = who { Some(schedule) } else { None };
        let latest_start = schedule.and_then(|schedule| schedule.latest_start);
        let is_standby = matches!(who, Waiter::Standby);
        // Readers and permits are served in order, so they stay connected to keep their places.
        let may_poll = client.may_disconnect() && locks[0].mode.is_exclusive() && !is_standby;
        let wake_up = client.locks.backend().guarantees().wake_up;
        let keep = schedule.map(|schedule| schedule.keep);
        let policy = may_poll.then(|| PollPolicy::new(wake_up, keep, max_wait).until(latest_start));
        let keys = locks.iter().map(|lock| lock.key.clone()).collect();
        let report = Report::new(keys, client.label());
        Self { locks, max_wait, schedule, is_standby, policy, report }
    }

    /// Waits until it has the locks, or no longer needs them. Cancel safe.
    pub(super) async fn run(&mut self, client: &mut Client) -> Result<Ending> {
        let start = Moment::now();
        let mut max_wait = self.max_wait;
        loop {
            let next = tokio::select! {
                biased;
                acquired = acquire(client, self.locks, max_wait, self.is_standby) => {
                    return acquired.map(Ending::Acquired);
                }
                next = self.watch(client) => next,
            };
            if next == Next::Skip || self.poll(client).await? == Next::Skip {
                return Ok(Ending::RecordedElsewhere);
            }
            max_wait = self.max_wait.map(|max_wait| timeout_of(start.saturating_add(max_wait).remaining()));
        }
    }

    /// Runs alongside an acquisition, and returns when the waiter should poll or skip its run instead. It ignores
    /// errors of the store, because the acquisition reports them.
    async fn watch(&mut self, client: &Client) -> Next {
        let backend = &**client.locks.backend();
        let first_key = self.first_key();
        sleep(FIRST_CHECK).await;
        loop {
            if let Ok(true) = self.is_recorded(backend).await {
                return Next::Skip;
            }
            self.report.log_holder(backend).await;
            if let Some(policy) = self.policy.as_mut().filter(|policy| !policy.stays_connected())
                && let Ok(found) = backend.inspect(first_key).await
                // This waiter may hold the first lock itself, and wait for a later one.
                && found.label.as_deref() != Some(client.label())
                && policy.should_disconnect(&found)
            {
                return Next::Poll;
            }
            sleep(if self.schedule.is_some() { FIRST_CHECK } else { report::CHECK_INTERVAL }).await;
        }
    }

    /// Polls, with a new connection each time, until the waiter should acquire or skip. It keeps polling during an
    /// outage, because otherwise all waiters would connect at once when the store is back.
    async fn poll(&mut self, client: &mut Client) -> Result<Next> {
        let mut failing_since = None;
        while let Some(policy) = self.policy.as_ref().filter(|policy| !policy.stays_connected()) {
            client.disconnect().await;
            let pause = policy.pause();
            tracing::debug!(?pause, "the connections are closed until the next poll");
            sleep(pause).await;
            match self.poll_once(&**client.locks.backend()).await {
                Ok(Next::Poll) => failing_since = None,
                Ok(next) => return Ok(next),
                // The tables are gone. Only a client that stays connected can tell when their leases have ended.
                Err(error) if remedy(&error) == Some(Remedy::Migration) => break,
                Err(error) => self.tolerate(error, &mut failing_since)?,
            }
        }
        Ok(Next::Acquire)
    }

    async fn poll_once(&mut self, backend: &dyn Backend) -> Result<Next> {
        if self.is_recorded(backend).await? {
            return Ok(Next::Skip);
        }
        let found = backend.inspect(self.first_key()).await?;
        if self.policy.as_mut().is_none_or(|policy| policy.should_reconnect(&found)) {
            return Ok(Next::Acquire);
        }
        self.report.log_holder(backend).await;
        Ok(Next::Poll)
    }

    /// Returns the error of a poll if polls have failed for too long.
    fn tolerate(&self, error: Error, failing_since: &mut Option<Moment>) -> Result<()> {
        tracing::debug!(%error, "a poll has failed");
        let since = failing_since.get_or_insert_with(|| {
            tracing::warn!(name: NO_DANGER, "{}; waiting for the store", for_users(&error));
            Moment::now()
        });
        let longest = self.policy.as_ref().map(|policy| policy.longest_outage(is_worth_retrying(&error, HAS_WORKED)));
        if since.saturating_add(longest.unwrap_or_default()).remaining().is_zero() { Err(error) } else { Ok(()) }
    }

    /// The lock that the set acquires first. A waiter may poll only while it waits for this one.
    fn first_key(&self) -> &'a LockKey {
        &self.locks[0].key
    }

    async fn is_recorded(&self, backend: &dyn Backend) -> Result<bool> {
        let Some(schedule) = self.schedule else { return Ok(false) };
        Ok(backend.inspect(&schedule.record).await?.held)
    }
}

async fn acquire(
    client: &Client,
    locks: &[WantedLock],
    max_wait: Option<Duration>,
    is_standby: bool,
) -> Result<LockSetGuard> {
    let set = client.set(locks)?;
    let acquire = async |limit: Option<Duration>| match limit.into_iter().chain(max_wait).min() {
        Some(max_wait) => set.acquire_within(max_wait).await,
        None => set.acquire().await,
    };
    if max_wait.is_none() || is_standby {
        return outage::retry(is_standby, acquire).await;
    }
    let mut acquired = acquire(None).await;
    // The lock delay does not count against `--wait`. In a cluster, the master of each lock may have its own.
    for _ in locks {
        if acquired.as_ref().is_err_and(|error| remedy(error) == Some(Remedy::LockDelay)) {
            acquired = set.acquire_within(AFTER_LOCK_DELAY).await;
        }
    }
    acquired
}

/// The timeout of an acquisition, in whole milliseconds because errors name it. If the store might not answer in the
/// time that is left, it is zero, which means one full attempt.
pub(super) fn timeout_of(rest: Duration) -> Duration {
    const TIME_TO_ANSWER: Duration = Duration::from_secs(2);

    if rest < TIME_TO_ANSWER {
        return Duration::ZERO;
    }
    Duration::from_secs(rest.as_secs()) + Duration::from_millis(rest.subsec_millis().into())
}
