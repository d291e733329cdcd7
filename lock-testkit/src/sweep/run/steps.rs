//! The steps of a plot, and what the clients do with a single lock.

use std::sync::Arc;

use lock_core::{Lease, Lock, LockGuard, Mode, Moment, Release};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{sleep, timeout};

use super::once::Stage;
use super::progress::Retry;
use super::{PAUSE, Run, lock_of};
use crate::sweep::plot::{Step, Topic};
use crate::sweep::timeline::lock;

pub(super) struct Held {
    pub(super) client: &'static str,
    pub(super) number: usize,
    pub(super) guard: LockGuard,
}

impl Run {
    pub(super) async fn steps(self: &Arc<Self>) {
        let mut waiters = JoinSet::new();
        for (number, &step) in (1..).zip(self.case.plot.steps) {
            self.timeline.note("", format_args!("STEP {number}: {step:?}"));
            self.network.begin(number, step);
            tokio::select! {
                biased;
                _ = self.step(step, &mut waiters) => {}
                max_wait = self.step_timeout() => {
                    self.checks.violated(format_args!("step {number} did not end within {max_wait:?}"));
                    break;
                }
            }
            self.network.settle().await;
            self.check_entries().await;
            if self.network.deliver(number).await {
                self.check_entries().await;
            }
        }
        waiters.shutdown().await;
        while let Some(held) = self.oldest() {
            self.release(held).await;
        }
        while self.release_all().await.is_some() {}
        self.release_each().await;
    }

    async fn check_entries(&self) {
        for checks in self.keys() {
            checks.entry(&**self.rival.backend()).await;
        }
        if self.case.plot.topic() == Topic::AtLeastOnce {
            self.check_record().await;
        } else if self.case.plot.topic() == Topic::Group {
            // Most steps are shorter than the rival's pause.
            self.rival_intrudes(&[Mode::Exclusive, self.case.plot.mode]).await;
        }
    }

    async fn step(self: &Arc<Self>, step: Step, waiters: &mut JoinSet<()>) -> Option<()> {
        let renewed = Lease::renewed(self.ttl);
        match step {
            Step::Acquire(client) => Arc::clone(self).acquire(client, renewed).await,
            Step::AcquireFixed(client) => Arc::clone(self).acquire(client, Lease::fixed(self.ttl)).await,
            Step::Wait(client) => drop(waiters.spawn(Arc::clone(self).acquire(client, renewed))),
            Step::Try(client) => {
                let wanted = self.wanted_by(client, renewed);
                self.keep(client, self.call(client, Retry::Never, wanted.try_acquire()).await??);
            }
            Step::Enter(client) => {
                let wanted = self.wanted_by(client, renewed).with_owner(&self.clients[client].owner);
                self.keep(client, self.call(client, Retry::Always, wanted.acquire()).await?);
            }
            Step::Force(client) => self.force(client).await,
            Step::Notice => self.notice().await,
            Step::GiveUp(client) => self.clients[client].cancel.notify_waiters(),
            Step::Serve => {
                while !lock(&self.guards).iter().any(|held| held.guard.is_held()) && !self.holds_a_set() {
                    waiters.join_next().await?.expect("an acquisition does not panic");
                }
            }
            Step::ServeAll => {
                while let Some(call) = waiters.join_next().await {
                    call.expect("an acquisition does not panic");
                }
            }
            Step::Extend => {
                let held = self.oldest()?;
                self.call(held.client, Retry::Never, held.guard.extend(self.ttl * 2)).await;
                lock(&self.guards).push_front(held);
            }
            Step::Expire => sleep(self.checks.holders().first()?.deadline.remaining()).await,
            Step::Write => self.write().await?,
            Step::Occupy | Step::Vacate => {
                let run = Arc::clone(self);
                let done =
                    spawn_blocking(move || run.target.occupy_minority(run.checks.key.as_str(), step == Step::Occupy));
                if let Err(error) = done.await.expect("the target does not panic") {
                    self.checks.violated(format_args!("{step:?} failed: {error}"));
                }
            }
            Step::Release => self.release(self.oldest()?).await,
            Step::ReleaseAfter => self.release_after(self.oldest()?).await,
            Step::ReleaseNewest => self.release(self.newest()?).await,
            Step::ReleaseNewestAfter => self.release_after(self.newest()?).await,
            Step::WaitForAll(client, order) => drop(waiters.spawn(Arc::clone(self).acquire_all(client, order))),
            Step::ReleaseAll => self.release_all().await?,
            Step::TryEach(client) => self.try_each(client).await,
            Step::ReleaseEach => self.release_each().await,
            Step::DropEach => drop(self.end_each()),
            Step::AtMostOnce(client) => drop(waiters.spawn(Arc::clone(self).call_at_most_once(client))),
            Step::AtLeastOnce(client, result) => {
                waiters.spawn(Arc::clone(self).call_at_least_once(client, result));
            }
            Step::Elect(client) => drop(waiters.spawn(Arc::clone(self).elect(client))),
            Step::Crowd(client) => self.crowd(client).await,
            Step::Visit(client) => self.visit(client).await,
            Step::WaitInEachMode(client) => drop(waiters.spawn(Arc::clone(self).wait_in_each_mode(client))),
            Step::Fail => self.jobs.enter(Stage::Failing),
            Step::Finish => {
                self.jobs.enter(Stage::Finishing);
                while let Some(call) = waiters.join_next().await {
                    call.expect("a call does not panic");
                }
            }
            Step::Outlast => sleep(self.ttl).await,
        }
        Some(())
    }

    async fn acquire(self: Arc<Self>, client: &'static str, lease: Lease) {
        let retry = if self.case.plot.outlasts_retry_period() { Retry::within(self.ttl) } else { Retry::Always };
        if let Some(guard) = self.call(client, retry, self.wanted_by(client, lease).acquire()).await {
            self.keep(client, guard);
        }
    }

    pub(super) async fn release(&self, Held { client, number, guard }: Held) {
        self.checks.ends(number, Moment::now());
        if let Some(answer) = self.call(client, Retry::while_held(&guard), guard.release()).await {
            self.timeline.note(client, format_args!("{answer:?}"));
        }
    }

    async fn release_after(&self, Held { client, number, guard }: Held) {
        let delay = self.ttl * 3 / 2;
        // The store's clock may be 1 % faster than ours.
        let end = Moment::now().saturating_add(delay - delay / 100);
        self.checks.ends(number, end.min(guard.deadline()));
        if self.call(client, Retry::while_held(&guard), guard.release_after(delay)).await == Some(Release::Released) {
            self.checks.ends(number, end);
        }
    }

    async fn write(&self) -> Option<()> {
        let transactions = self.target.transactions()?;
        let held = self.oldest()?;
        let pause = Box::pin(async {
            sleep(held.guard.remaining().min(self.ttl) + PAUSE * 2).await;
            self.is_write_stale.get_or_init(|| self.checks.has_writer_after(held.number));
        });
        let write = transactions.write(self.network.addrs(held.client), &held.guard, pause);
        match self.cancellable(held.client, timeout(self.ttl * 2, write)).await {
            Some(Ok(answer)) => self.timeline.note(held.client, format_args!("the transaction ends with {answer:?}")),
            Some(Err(error)) => self.failed(held.client, error),
            None => {}
        }
        lock(&self.guards).push_front(held);
        Some(())
    }

    pub(super) fn wanted_by(&self, client: &str, lease: Lease) -> Lock {
        lock_of(&self.clients[client].locks, &self.checks.key, lease).with_mode(self.case.plot.mode_of(client))
    }

    fn keep(&self, client: &'static str, guard: LockGuard) {
        let number = self.checks.granted(client, self.case.plot.mode_of(client), &guard);
        lock(&self.guards).push_back(Held { client, number, guard });
    }

    fn oldest(&self) -> Option<Held> {
        lock(&self.guards).pop_front()
    }

    fn newest(&self) -> Option<Held> {
        lock(&self.guards).pop_back()
    }
}
