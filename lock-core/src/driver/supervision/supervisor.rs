//! Gets a late keeper going again, from a thread that the program cannot block.
//!
//! One task that blocks its thread can stop the keeper, although tokio's other workers are idle. They do not take over
//! the timers and sockets until something wakes them, and the keeper may be [reserved](crate::backend::MovableTask) for
//! the blocked worker. So the supervisor spawns a task on the runtime. That wakes an idle worker, which moves the
//! keeper to itself, and from then on reads the sockets.
//!
//! The supervisor renews nothing, so the leases of a runtime without a free worker still run out. It ignores
//! `current_thread` runtimes, which have no second worker, and whose clock a test may have paused.

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::runtime::{Handle, Id, RuntimeFlavor};
use tokio::sync::Notify;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::timeout;

use crate::driver::{Driver, STALL_TIMEOUT};
use crate::{Moment, runtime_thread};

/// Not the module's path, because programs may filter their logs by this released name.
const LOG_TARGET: &str = "lock_core::driver::supervision::watchdog";

/// How late a keeper may be. The supervisor checks a busy keeper at most once in this time.
const TOLERANCE: Duration = Duration::from_millis(50);

/// How often a worker is woken while a lock is held whose loss the store can announce. Nothing else shows that such a
/// message lies unread in its socket.
const LISTEN_INTERVAL: Duration = Duration::from_millis(250);

/// The supervisor of one `Locks`. Its task ends when this is dropped.
#[derive(Default)]
pub(crate) struct Supervisor {
    task: Option<JoinSet<()>>,
    wake: Arc<Notify>,
    /// When the keeper is expected to run. The supervisor checks `TOLERANCE` later.
    due: Option<Moment>,
    /// The runtimes of the [`Dependant`]s.
    dependants: Vec<Weak<Handle>>,
    /// Whether the backend's grants have loss signals or doubt signals.
    pub(crate) listens: bool,
}

impl Supervisor {
    /// Starts the supervisor, unless it runs or `runtime` needs none.
    pub(super) fn start(driver: &Arc<Driver>, runtime: &Handle) {
        if !is_needed(runtime) || driver.state().supervisor.task.is_some() {
            return;
        }
        let thread = runtime_thread::shared().inspect_err(|error| {
            tracing::warn!(
                target: LOG_TARGET, %error,
                "cannot start the supervisor's thread; blocking code can stop renewals"
            );
        });
        let Self { task, wake, .. } = &mut driver.state().supervisor;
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

/// Registers the runtime of a task or job that depends on the keeper or on a loss signal. While that task blocks, the
/// supervisor wakes another worker of the same runtime, which reads the sockets and replaces a stalled keeper.
#[derive(Debug)]
pub(crate) struct Dependant {
    _runtime: Arc<Handle>,
}

impl Dependant {
    pub(crate) fn current(driver: &Arc<Driver>) -> Option<Self> {
        let handle = Handle::try_current().ok().filter(is_needed)?;
        Supervisor::start(driver, &handle);
        let mut state = driver.state();
        if state.supervisor.due.is_none() || state.supervisor.listens {
            state.supervisor.expect_keeper(Moment::now());
        }
        let dependants = &mut state.supervisor.dependants;
        let known = dependants.iter().filter_map(Weak::upgrade).find(|known| known.id() == handle.id());
        let runtime = known.unwrap_or_else(|| {
            let new = Arc::new(handle);
            dependants.retain(|known| known.strong_count() > 0);
            dependants.push(Arc::downgrade(&new));
            new
        });
        Some(Self { _runtime: runtime })
    }
}

/// A task that runs [`rescue`], or waits for a free worker of its runtime.
struct RescueTask {
    runtime: Id,
    task: AbortHandle,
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

/// Spawns a [`rescue`] if the keeper is late, or if the reply to a renewal or a loss may lie unread in its socket.
/// Returns the new [`Supervisor::due`].
fn check(driver: &Arc<Driver>, rescues: &mut Vec<RescueTask>) -> Option<Moment> {
    let mut state = driver.state();
    let now = Moment::now();
    if now.saturating_duration_since(state.supervisor.due?) < TOLERANCE {
        return state.supervisor.due;
    }
    state.supervisor.due = state.keeper_due();
    // A keeper has no plan while it works.
    let keeper_due = state.supervisor.due.unwrap_or(Moment::NEVER);
    let late = now.saturating_duration_since(keeper_due);
    let next = if late >= TOLERANCE || state.keeper.is_renewing {
        // The longer the keeper is late, the less often it is checked.
        now.saturating_add(late.min(STALL_TIMEOUT) / 4)
    } else if state.supervisor.listens && state.schedule.len() > 0 {
        now.saturating_add(LISTEN_INTERVAL).saturating_sub(TOLERANCE).min(keeper_due)
    } else {
        return state.supervisor.due;
    };
    let of_keeper = state.keeper.task.iter().map(|task| task.runtime.clone()).filter(is_needed);
    let of_dependants = state.supervisor.dependants.iter().filter_map(Weak::upgrade).map(Arc::unwrap_or_clone);
    let runtimes: Vec<_> = of_keeper.chain(of_dependants).collect();
    let due = (!runtimes.is_empty()).then_some(next);
    state.supervisor.due = due;
    drop(state);
    rescues.retain(|earlier| !earlier.task.is_finished());
    for runtime in runtimes {
        // One at a time, or they would pile up on a runtime that is wholly blocked.
        if rescues.iter().all(|earlier| earlier.runtime != runtime.id()) {
            let driver = Arc::clone(driver);
            let task = runtime.spawn(async move { rescue(&driver) }).abort_handle();
            rescues.push(RescueTask { runtime: runtime.id(), task });
        }
    }
    due
}

/// Runs on a free worker. Moves the keeper to this worker, or supervises a keeper of another runtime.
fn rescue(driver: &Arc<Driver>) {
    let keeper = driver.state().keeper.task.clone();
    match keeper {
        Some(keeper) if keeper.runtime.id() == Handle::current().id() => keeper.move_here(),
        _ => _ = driver.keeper_starter().ensure_keeper(),
    }
}

fn is_needed(runtime: &Handle) -> bool {
    runtime.runtime_flavor() != RuntimeFlavor::CurrentThread
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Locks;
    use crate::backend::LossSignal;
    use crate::tests::store::{Step, Store};

    /// Takes the place of the supervisor's task for 15 s of virtual time, in which the default lease is renewed once.
    async fn wake_ups(locks: &Locks) -> usize {
        let (runtime, mut count) = (Arc::new(Handle::current()), 0);
        locks.handle.driver.state().supervisor.dependants.push(Arc::downgrade(&runtime));
        for _ in 0..300 {
            tokio::time::sleep(TOLERANCE).await;
            let mut rescues = Vec::new();
            // As if each check met the keeper at work.
            let planned = locks.handle.driver.state().keeper.planned.take();
            check(&locks.handle.driver, &mut rescues);
            locks.handle.driver.state().plan_keeper(planned);
            count += rescues.len();
        }
        count
    }

    #[tokio::test(start_paused = true)]
    async fn a_worker_is_woken_only_during_a_slow_renewal_or_while_a_loss_can_be_announced() {
        let store = Store::new();
        store.script("renew", [Step::Slow(Duration::ZERO, TOLERANCE * 10)]);
        let locks = Locks::new(store.clone());
        for expected in [9..=10, 59..=62] {
            let count = locks.lock("k").unwrap().run(async |_| wake_ups(&locks).await).await.unwrap();
            assert!(expected.contains(&count), "{count}");
            assert_eq!((wake_ups(&locks).await, locks.handle.driver.state().supervisor.due), (0, None));
            store.set_signal(&LossSignal::new());
        }
    }
}
