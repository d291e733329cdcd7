//! Gets a late keeper going again, from a thread that the program cannot block.
//!
//! One task that blocks its thread can stop the keeper, although tokio's other workers are idle. They do not take over
//! the timers and sockets until something wakes them, and the keeper may be [reserved](crate::backend::MovableTask) for
//! the blocked worker. So the watchdog spawns a task on the runtime. That wakes an idle worker, which moves the keeper
//! to itself.
//!
//! The watchdog renews nothing, so the leases of a runtime without a free worker still run out. It ignores
//! `current_thread` runtimes, which have no second worker, and whose clock a test may have paused.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::runtime::{Handle, Id, RuntimeFlavor};
use tokio::sync::Notify;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::timeout;

use super::Driver;
use crate::{Moment, runtime_thread};

/// How late a keeper may be. The watchdog checks a busy keeper at most once in this time.
const TOLERANCE: Duration = Duration::from_millis(50);

/// The watchdog of one `Locks`. Its task ends when this is dropped.
#[derive(Default)]
pub(super) struct Watchdog {
    task: Option<JoinSet<()>>,
    wake: Arc<Notify>,
    /// The next check follows this moment by `TOLERANCE`.
    due: Option<Moment>,
    /// The runtime of the last task that has depended on the keeper. That task cannot replace a keeper while it blocks.
    users_runtime: Option<Handle>,
}

impl Watchdog {
    /// Notes that a task on `runtime` depends on the keeper, and starts the watchdog if that runtime needs one.
    pub(super) fn serve(driver: &Arc<Driver>, runtime: Handle) {
        if !has_workers(&runtime) || driver.options.keeper_thread {
            return;
        }
        let mut state = driver.state();
        let _dropped_after_the_mutex = state.watchdog.users_runtime.replace(runtime);
        let is_started = state.watchdog.task.is_some();
        state.watchdog.task.get_or_insert_default();
        drop(state);
        if !is_started {
            Self::start(driver);
        }
    }

    /// Notes that the keeper has to run at `at`.
    pub(super) fn expect_keeper(&mut self, at: Moment) {
        if self.due.is_none_or(|due| at < due) {
            self.due = Some(at);
            self.wake.notify_one();
        }
    }

    fn start(driver: &Arc<Driver>) {
        match runtime_thread::shared() {
            Ok(thread) => {
                let Self { task, wake, .. } = &mut driver.state().watchdog;
                task.get_or_insert_default().spawn_on(watch(Arc::downgrade(driver), Arc::clone(wake)), thread);
            }
            Err(error) => tracing::warn!(%error, "cannot start the watchdog's thread; blocking code can stop renewals"),
        }
    }
}

async fn watch(driver: Weak<Driver>, wake: Arc<Notify>) {
    let mut rescues = Vec::new();
    while let Some(due) = driver.upgrade().map(|driver| check(&driver, &mut rescues)) {
        match due {
            Some(due) => _ = timeout(due.saturating_add(TOLERANCE).remaining(), wake.notified()).await,
            None => wake.notified().await,
        }
    }
}

/// Spawns a [`rescue`] if the keeper is late. Returns the new [`Watchdog::due`].
fn check(driver: &Arc<Driver>, rescues: &mut Vec<(Id, AbortHandle)>) -> Option<Moment> {
    let (mut state, now) = (driver.state(), Moment::now());
    if now.saturating_duration_since(state.watchdog.due?) < TOLERANCE {
        return state.watchdog.due;
    }
    state.watchdog.due = if state.keeper.runs() { state.keeper.planned } else { state.schedule.next_due() };
    let late = now.saturating_duration_since(state.watchdog.due?);
    if late < TOLERANCE {
        return state.watchdog.due;
    }
    // The pauses grow, because the runtime may have ended.
    let due = *state.watchdog.due.insert(now.saturating_add(late / 4));
    let keepers_runtime = state.keeper.task.as_ref().map(|task| task.runtime.clone()).filter(has_workers);
    let runtimes = [keepers_runtime, state.watchdog.users_runtime.clone()];
    drop(state);
    rescues.retain(|(_, task)| !task.is_finished());
    for runtime in runtimes.into_iter().flatten() {
        // One at a time, or they would pile up on a runtime that is wholly blocked.
        if rescues.iter().all(|(busy, _)| *busy != runtime.id()) {
            let driver = Arc::clone(driver);
            rescues.push((runtime.id(), runtime.spawn(async move { rescue(&driver) }).abort_handle()));
        }
    }
    Some(due)
}

/// Runs on a free worker.
fn rescue(driver: &Arc<Driver>) {
    let keeper = driver.state().keeper.task.clone();
    match keeper {
        Some(keeper) if keeper.runtime.id() == Handle::current().id() => keeper.move_here(),
        _ => _ = driver.supervisor().ensure_keeper(),
    }
}

fn has_workers(runtime: &Handle) -> bool {
    runtime.runtime_flavor() != RuntimeFlavor::CurrentThread
}
