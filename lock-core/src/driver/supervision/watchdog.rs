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

use crate::driver::{Driver, STALL_TIMEOUT};
use crate::{Moment, runtime_thread};

/// How late a keeper may be. The watchdog checks a busy keeper at most once in this time.
const TOLERANCE: Duration = Duration::from_millis(50);

/// The watchdog of one `Locks`. Its task ends when this is dropped.
#[derive(Default)]
pub(crate) struct Watchdog {
    task: Option<JoinSet<()>>,
    wake: Arc<Notify>,
    /// When the keeper is expected to run. The watchdog checks `TOLERANCE` later.
    due: Option<Moment>,
    /// The runtimes of the [`Dependant`]s, and how many each has.
    dependants: Vec<(Handle, usize)>,
}

impl Watchdog {
    /// Starts the watchdog, unless it runs or `runtime` needs none.
    pub(super) fn start(driver: &Arc<Driver>, runtime: &Handle) {
        if !is_needed(driver, runtime) || driver.state().watchdog.task.is_some() {
            return;
        }
        let thread = runtime_thread::shared().inspect_err(|error| {
            tracing::warn!(%error, "cannot start the watchdog's thread; blocking code can stop renewals");
        });
        let Self { task, wake, .. } = &mut driver.state().watchdog;
        let task = task.get_or_insert_default();
        if let Ok(thread) = thread
            && task.is_empty()
        {
            task.spawn_on(watch(Arc::downgrade(driver), Arc::clone(wake)), thread);
        }
    }

    /// Notes that the keeper has to run at `at`.
    pub(crate) fn expect_keeper(&mut self, at: Moment) {
        if self.due.is_none_or(|due| at < due) {
            self.due = Some(at);
            self.wake.notify_one();
        }
    }
}

/// Registers the runtime of a task or job that depends on the keeper. While that task blocks, it cannot replace a
/// stalled keeper. So the watchdog lets another worker of the same runtime replace it.
pub(crate) struct Dependant {
    driver: Arc<Driver>,
    runtime: Id,
}

impl Dependant {
    pub(crate) fn current(driver: &Arc<Driver>) -> Option<Self> {
        let handle = Handle::try_current().ok().filter(|runtime| is_needed(driver, runtime))?;
        let (mut state, runtime) = (driver.state(), handle.id());
        if state.watchdog.task.is_none() {
            drop(state);
            Watchdog::start(driver, &handle);
            state = driver.state();
        }
        match state.watchdog.dependants.iter_mut().find(|(known, _)| known.id() == runtime) {
            Some((_, count)) => *count += 1,
            None => state.watchdog.dependants.push((handle, 1)),
        }
        if let Some(due) = state.keeper_due().filter(|_| state.watchdog.due.is_none()) {
            state.watchdog.expect_keeper(due);
        }
        Some(Self { driver: Arc::clone(driver), runtime })
    }
}

impl Drop for Dependant {
    fn drop(&mut self) {
        self.driver.state().watchdog.dependants.retain_mut(|(runtime, count)| {
            *count -= usize::from(runtime.id() == self.runtime);
            *count > 0
        });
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

/// Spawns a [`rescue`] if the keeper is late, or if the reply to a renewal may lie unread in its socket.
/// Returns the new [`Watchdog::due`].
fn check(driver: &Arc<Driver>, rescues: &mut Vec<(Id, AbortHandle)>) -> Option<Moment> {
    let (mut state, now) = (driver.state(), Moment::now());
    if now.saturating_duration_since(state.watchdog.due?) < TOLERANCE {
        return state.watchdog.due;
    }
    state.watchdog.due = state.keeper_due();
    let late = now.saturating_duration_since(state.watchdog.due?);
    if late < TOLERANCE && !state.keeper.is_renewing {
        return state.watchdog.due;
    }
    let of_keeper = state.keeper.task.iter().map(|task| &task.runtime).filter(|runtime| is_needed(driver, runtime));
    let runtimes: Vec<_> =
        of_keeper.chain(state.watchdog.dependants.iter().map(|(runtime, _)| runtime)).cloned().collect();
    let due = (!runtimes.is_empty()).then(|| now.saturating_add(late.min(STALL_TIMEOUT) / 4));
    state.watchdog.due = due;
    drop(state);
    rescues.retain(|(_, task)| !task.is_finished());
    for runtime in runtimes {
        // One at a time, or they would pile up on a runtime that is wholly blocked.
        if rescues.iter().all(|(busy, _)| *busy != runtime.id()) {
            let driver = Arc::clone(driver);
            rescues.push((runtime.id(), runtime.spawn(async move { rescue(&driver) }).abort_handle()));
        }
    }
    due
}

/// Runs on a free worker. Moves the keeper to this worker, or supervises a keeper of another runtime.
fn rescue(driver: &Arc<Driver>) {
    let keeper = driver.state().keeper.task.clone();
    match keeper {
        Some(keeper) if keeper.runtime.id() == Handle::current().id() => keeper.move_here(),
        _ => _ = driver.supervisor().ensure_keeper(),
    }
}

fn is_needed(driver: &Driver, runtime: &Handle) -> bool {
    !driver.options.keeper_thread && runtime.runtime_flavor() != RuntimeFlavor::CurrentThread
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::runtime::Handle;
    use tokio::time::sleep;

    use super::{TOLERANCE, check};
    use crate::Locks;
    use crate::tests::store::{Step, Store};

    /// The test takes the place of the watchdog's task, in virtual time.
    #[tokio::test(start_paused = true)]
    async fn a_worker_is_woken_during_a_slow_renewal_and_not_between_renewals() {
        let store = Store::new();
        store.always("renew", Step::Slow(Duration::ZERO, TOLERANCE * 10));
        let locks = Locks::new(store);
        let (driver, _guard) = (&locks.handle.driver, locks.lock("k").unwrap().acquire().await.unwrap());
        driver.state().watchdog.dependants.push((Handle::current(), 1));
        let mut count = 0;
        // For one and a half intervals of the default lease.
        for _ in 0..300 {
            sleep(TOLERANCE).await;
            let mut rescues = Vec::new();
            check(driver, &mut rescues);
            count += rescues.len();
        }
        assert!((9..=10).contains(&count), "{count}");
    }
}
