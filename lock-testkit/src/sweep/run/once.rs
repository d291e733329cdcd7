//! What the clients do with a job that is to run once or under a leader, and the checks of its record.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt;
use lock_core::{Lease, LockGuard, LockKey, Locks, LossReason, Mode, Moment, Once, Result, Run as Answer, Watch};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::progress::Retry;
use super::{PAUSE, Run, STEP_TIMEOUT, lock_of};
use crate::sweep::checks::Checks;
use crate::sweep::plot::Topic;
use crate::sweep::timeline::lock;

/// The jobs of a run. All have the same id.
pub(super) struct Jobs {
    ttl: Duration,
    /// How long a record lasts: longer than its first lease in `at-most-once`, so that a shortened one shows.
    pub(super) keep: Duration,
    stage: watch::Sender<Stage>,
    successes: Mutex<Vec<Success>>,
    /// Whether a call of `at_most_once` has said that the run may be missed.
    may_be_missed: AtomicBool,
}

struct Success {
    at: Moment,
    /// The earliest end of its record.
    until: Moment,
    /// Watches the job's lock, if the job has one.
    watch: Option<Watch>,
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
        Self {
            ttl,
            keep: ttl * 3,
            stage: watch::Sender::new(Stage::Starting),
            successes: Mutex::default(),
            may_be_missed: AtomicBool::new(false),
        }
    }

    pub(super) fn once(&self, locks: &Locks, key: &LockKey) -> Once {
        lock_of(locks, key, Lease::renewed(self.ttl)).once("1", self.keep).expect("the id and the time are valid")
    }

    pub(super) fn enter(&self, stage: Stage) {
        self.stage.send_replace(stage);
    }

    fn successes(&self) -> usize {
        lock(&self.successes).len()
    }

    /// Whether each success but the last has lost its lock, or its record had ended before the next one.
    fn is_each_repetition_justified(&self) -> bool {
        lock(&self.successes).windows(2).all(|pair| {
            let loss = pair[0].watch.as_ref().and_then(|watch| watch.lost().now_or_never());
            loss == Some(LossReason::Expired) || pair[0].until <= pair[1].at
        })
    }

    /// The earliest end of a record that is written from now on. The store's clock may be 1 % faster than ours.
    fn end_of_record(&self) -> Moment {
        Moment::now().saturating_add(self.keep - self.keep / 100)
    }

    async fn reached(&self, stage: Stage) {
        self.stage.subscribe().wait_for(|now| *now >= stage).await.map(drop).expect("the run has the sender");
    }
}

impl Run {
    pub(super) async fn call_at_most_once(self: Arc<Self>, client: &'static str) {
        // The client gives up early if its next pause would end after its retry period.
        let retry = Retry::within(self.ttl.saturating_sub(PAUSE));
        if let Some(answer) = self.call(client, retry, self.at_most_once(client, &self.clients[client].locks)).await {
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
        self.call(client, Retry::Always, self.at_least_once(client, &self.clients[client].locks, result)).await;
    }

    /// Each candidate must lead in the end.
    pub(super) async fn elect(self: Arc<Self>, client: &'static str) {
        let run = Arc::clone(&self);
        let job = async move |guard: &LockGuard| {
            let _running = Running(&run.checks, run.checks.granted(client, Mode::Exclusive, guard));
            run.jobs.reached(Stage::Finishing).await;
        };
        self.call(client, Retry::Always, self.wanted_by(client, Lease::renewed(self.ttl)).elect(job)).await;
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

    /// Checks that the job has succeeded once.
    pub(super) async fn finish_jobs(&self) {
        if self.case.plot.topic() == Topic::AtLeastOnce {
            self.rival_calls_at_least_once().await;
        }
        let count = self.jobs.successes();
        let is_explained = match count {
            0 => self.jobs.may_be_missed.load(Ordering::SeqCst),
            1 => return,
            _ => self.jobs.is_each_repetition_justified(),
        };
        let what = format!("the job has succeeded {count} times");
        if is_explained || self.is_job_excused() {
            // As a recording, this run would prove nothing.
            self.failed("", what);
        } else {
            self.checks.violated(what);
        }
    }

    /// Checks that an undisturbed client brings `at_least_once` to its end.
    async fn rival_calls_at_least_once(&self) {
        self.jobs.enter(Stage::Finishing);
        let ended = timeout(STEP_TIMEOUT, async {
            while let Err(error) = self.at_least_once("rival", &self.rival, Ok(())).await {
                self.timeline.note("rival", error);
                sleep(PAUSE).await;
            }
        });
        if ended.await.is_err() {
            self.checks.violated(format_args!(
                "{STEP_TIMEOUT:?} after the end, the rival has neither run nor skipped the job"
            ));
        }
    }

    async fn at_most_once(&self, client: &'static str, locks: &Locks) -> Result<Answer<()>> {
        let until = self.jobs.end_of_record();
        let job = async || {
            self.timeline.note(client, "runs the job");
            lock(&self.jobs.successes).push(Success { at: Moment::now(), until, watch: None });
            let record = self.second();
            if let Some(first) = record.holders().first() {
                let other = first.client;
                let left = first.deadline.remaining();
                record.violated(format_args!(
                    "{client} runs the job again, {left:.1?} before the record of {other} ends"
                ));
            }
            record.recorded(client, until);
        };
        let answer = self.jobs.once(locks, &self.checks.key).at_most_once(job).await;
        answer.inspect_err(|_| self.jobs.may_be_missed.store(true, Ordering::SeqCst))
    }

    async fn at_least_once(&self, client: &'static str, locks: &Locks, result: Result<(), ()>) -> Result<()> {
        let job = async |guard: &LockGuard| {
            let _running = Running(&self.checks, self.checks.granted(client, Mode::Exclusive, guard));
            self.jobs.reached(if result.is_ok() { Stage::Finishing } else { Stage::Failing }).await;
            self.timeline.note(client, format_args!("ends the job with {result:?}"));
            let success = Success { at: Moment::now(), until: self.jobs.end_of_record(), watch: Some(guard.watch()) };
            lock(&self.jobs.successes).extend(result.is_ok().then_some(success));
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
