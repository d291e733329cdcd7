//! What the clients do with a job that is to run once, and the checks of its record.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use lock_core::{Lease, LockGuard, LockKey, Locks, Mode, Moment, Once, Result, Run as Answer};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::{LIMIT, PAUSE, Run, lock_of};
use crate::sweep::checks::Checks;
use crate::sweep::plot::Topic;

/// The jobs of a run. All have the same id.
pub(super) struct Jobs {
    ttl: Duration,
    /// How long a record lasts: much longer than a lease, so that a request that shortens it to one shows.
    pub(super) keep: Duration,
    stage: watch::Sender<Stage>,
    successes: AtomicUsize,
}

/// Which jobs may end.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    Starting,
    Failing,
    Finishing,
}

impl Jobs {
    pub(super) fn new(ttl: Duration) -> Self {
        Self { ttl, keep: ttl * 3, stage: watch::Sender::new(Stage::Starting), successes: AtomicUsize::new(0) }
    }

    pub(super) fn once(&self, locks: &Locks, key: &LockKey) -> Once {
        lock_of(locks, key, Lease::renewed(self.ttl)).once("1", self.keep).expect("the id and the time are valid")
    }

    pub(super) fn enter(&self, stage: Stage) {
        self.stage.send_replace(stage);
    }

    fn successes(&self) -> usize {
        self.successes.load(Ordering::SeqCst)
    }
}

impl Run {
    pub(super) async fn call_at_most_once(self: Arc<Self>, client: &'static str) {
        if let Some(answer) = self.call(client, self.at_most_once(client, &self.clients[client].locks)).await {
            self.timeline.note(client, format_args!("{answer:?}"));
        }
    }

    /// The rival starts after both clients. Otherwise the second one would never write the record.
    pub(super) async fn rival_calls_at_most_once(&self) {
        let have_started = *self.jobs.stage.borrow() == Stage::Finishing;
        if have_started && let Err(error) = self.at_most_once("rival", &self.rival).await {
            self.timeline.note("rival", error);
        }
    }

    pub(super) async fn call_at_least_once(self: Arc<Self>, client: &'static str, result: Result<(), ()>) {
        self.call(client, self.at_least_once(client, &self.clients[client].locks, result)).await;
    }

    /// Checks that `at_least_once` has a record only after a success.
    pub(super) async fn check_record(&self) {
        match self.rival.backend().inspect(&self.second().key).await {
            Ok(found) if found.held && self.jobs.successes() == 0 => {
                self.second().violated(format_args!("no job has succeeded, but the store has the record {found:?}"));
            }
            Ok(_) => {}
            Err(error) => self.timeline.note("rival", error),
        }
    }

    /// Checks that an undisturbed client brings `at_least_once` to its end.
    pub(super) async fn finish_jobs(&self) {
        // A disturbance may cause a missed or a repeated job. Without one, the plot would prove nothing.
        if self.jobs.successes() != 1 {
            self.failed("", format_args!("the job has succeeded {} times", self.jobs.successes()));
        }
        if self.case.plot.topic() != Topic::AtLeastOnce {
            return;
        }
        self.jobs.enter(Stage::Finishing);
        let ended = timeout(LIMIT, async {
            while let Err(error) = self.at_least_once("rival", &self.rival, Ok(())).await {
                self.timeline.note("rival", error);
                sleep(PAUSE).await;
            }
        });
        if ended.await.is_err() {
            self.checks
                .violated(format_args!("{LIMIT:?} after the end, the rival has neither run nor skipped the job"));
        }
    }

    async fn at_most_once(&self, client: &'static str, locks: &Locks) -> Result<Answer<()>> {
        // The store's clock may be 1 % faster than ours.
        let until = Moment::now().saturating_add(self.jobs.keep - self.jobs.keep / 100);
        let job = async || {
            self.timeline.note(client, "runs the job");
            self.jobs.successes.fetch_add(1, Ordering::SeqCst);
            let record = self.second();
            if let Some(first) = record.holders().first() {
                let (other, left) = (first.client, first.deadline.remaining());
                record.violated(format_args!(
                    "{client} runs the job again, {left:.1?} before the record of {other} ends"
                ));
            }
            record.recorded(client, until);
        };
        self.jobs.once(locks, &self.checks.key).at_most_once(job).await
    }

    async fn at_least_once(&self, client: &'static str, locks: &Locks, result: Result<(), ()>) -> Result<()> {
        let job = async |guard: &LockGuard| {
            let _running = Running(&self.checks, self.checks.granted(client, Mode::Exclusive, guard));
            let end = if result.is_ok() { Stage::Finishing } else { Stage::Failing };
            self.jobs
                .stage
                .subscribe()
                .wait_for(|stage| *stage >= end)
                .await
                .map(drop)
                .expect("the run has the sender");
            self.timeline.note(client, format_args!("ends the job with {result:?}"));
            self.jobs.successes.fetch_add(result.is_ok().into(), Ordering::SeqCst);
            result
        };
        let answer = self.jobs.once(locks, &self.checks.key).at_least_once(job).await?;
        self.timeline.note(client, format_args!("{answer:?}"));
        if !matches!(answer, Answer::Failed(())) && self.jobs.successes() == 0 {
            self.second().violated(format_args!("no job has succeeded, but {client} gets {answer:?}"));
        }
        Ok(())
    }
}

/// A job relies on its grant until it returns or is cancelled.
struct Running<'a>(&'a Checks, usize);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.ends(self.1, Moment::now());
    }
}
