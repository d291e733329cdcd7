//! The runtimes of one actor. Only one is driven at a time, and the other one is stalled meanwhile.

use std::time::Duration;

use futures_util::FutureExt;
use tokio::runtime::{Handle, Runtime};
use tokio::task::JoinHandle;
use tokio::time::{Instant, advance};

use crate::clock::suspend;
use crate::takeable::{Takeable, Taker};
use crate::tests::{ms, paused};

pub(super) struct Runtimes {
    /// The first one is driven.
    all: Vec<Paused>,
    /// Each paused clock starts at the real time. The actor's clock counts from the later start.
    start: Instant,
    /// How far the clock that counts suspend is ahead of the timers.
    pub(super) suspended: Duration,
}

struct Paused {
    runtime: Runtime,
    start: Instant,
    users: Vec<(JoinHandle<Option<()>>, Taker<()>)>,
}

impl Runtimes {
    pub(super) fn new(has_two: bool) -> Self {
        loop {
            let all: Vec<_> = (0..=u8::from(has_two)).map(|_| Paused::new()).collect();
            let (first, start) = (all[0].start, all[all.len() - 1].start);
            // Timers round up to milliseconds. So any difference in this range gives the same run.
            if !has_two || first < start && start < first + ms(1) {
                return Self { all, start, suspended: Duration::ZERO };
            }
        }
    }

    pub(super) fn has_two(&self) -> bool {
        self.all.len() == 2
    }

    pub(super) fn last(&self) -> Handle {
        self.all[self.all.len() - 1].runtime.handle().clone()
    }

    /// Spreads the users over the runtimes by their numbers.
    pub(super) fn spawn_user(&mut self, number: usize, user: impl Future<Output = ()> + Send + 'static) {
        let ((user, taker), index) = (Takeable::new(Box::pin(user)), number % self.all.len());
        let Paused { runtime, users, .. } = &mut self.all[index];
        users.push((runtime.spawn(user), taker));
    }

    pub(super) fn block_on<F: Future>(&self, future: F) -> F::Output {
        suspend::pretend(self.suspended + (self.start - self.all[0].start));
        self.all[0].runtime.block_on(future)
    }

    /// The reading of the clock that counts suspend.
    pub(super) fn elapsed(&self) -> Duration {
        let _clock = self.all[0].runtime.enter();
        self.all[0].start.elapsed() + self.suspended
    }

    /// Moves only the clock, so the tasks see replies that arrived meanwhile before their timers.
    pub(super) fn skip(&self, time: Duration) {
        let _moved = self.block_on(async { advance(time).now_or_never() });
    }

    /// Stalls the driven runtime, and drives the other one from the same moment on.
    pub(super) fn switch(&mut self) {
        let now = self.elapsed();
        self.all.reverse();
        self.skip(now - self.elapsed());
    }

    /// Ends the driven runtime with all its tasks.
    pub(super) fn end_one(&mut self) {
        let (now, mut users) = (self.elapsed(), std::mem::take(&mut self.all[0].users));
        // Tokio would drop them in an order that differs from run to run.
        self.block_on(async { users.retain(|(_, user)| user.take().is_none()) });
        drop(self.all.remove(0));
        self.skip(now - self.elapsed());
        // These had ended before, perhaps with a panic.
        self.all[0].users.extend(users);
    }

    pub(super) fn has_users(&self) -> bool {
        self.all.iter().flat_map(|paused| &paused.users).any(|(task, _)| !task.is_finished())
    }

    pub(super) fn take_users(&mut self) -> impl Iterator<Item = JoinHandle<Option<()>>> {
        self.all.iter_mut().flat_map(|paused| paused.users.drain(..)).map(|(task, _)| task)
    }
}

impl Paused {
    fn new() -> Self {
        let runtime = paused();
        Self { start: runtime.block_on(async { Instant::now() }), runtime, users: Vec::new() }
    }
}
