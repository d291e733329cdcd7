//! What the clients do with a set of two locks. Each key has the checks of a single lock.

use std::sync::Arc;

use lock_core::{Lease, LockGuard, LockSetGuard, Mode, Moment};

use super::progress::Retry;
use super::{Run, lock_of};
use crate::sweep::timeline::lock;

pub(super) struct HeldSet {
    client: &'static str,
    /// The number of its grant in the checks of each key.
    numbers: Vec<usize>,
    guard: LockSetGuard,
}

impl Run {
    pub(super) async fn acquire_all(self: Arc<Self>, client: &'static str, order: [usize; 2]) {
        let locks = &self.clients[client].locks;
        let keys = [&self.checks.key, &self.second().key];
        let set = locks.all(order.map(|at| lock_of(locks, keys[at], Lease::renewed(self.ttl))));
        let Some(guard) = self.call(client, Retry::Always, set.expect("the set is valid").acquire()).await else {
            return;
        };
        let mut numbers = Vec::new();
        for checks in self.keys() {
            match guard.guards().iter().find(|guard| *guard.key() == checks.key) {
                Some(guard) => numbers.push(checks.granted(client, Mode::Exclusive, guard)),
                None => checks.violated(format_args!("the set of {client} lacks {}", checks.name)),
            }
        }
        if numbers.len() == keys.len() {
            lock(&self.sets).push_back(HeldSet { client, numbers, guard });
        }
    }

    /// Releases the oldest set; `None` if there is none.
    pub(super) async fn release_all(&self) -> Option<()> {
        let HeldSet { client, numbers, guard } = lock(&self.sets).pop_front()?;
        self.keys().zip(numbers).for_each(|(checks, number)| checks.ends(number, Moment::now()));
        let retry = Retry::while_held(guard.guards().iter().min_by_key(|guard| guard.remaining())?);
        if let Some(answer) = self.call(client, retry, guard.release()).await {
            self.timeline.note(client, format_args!("{answer:?}"));
        }
        Some(())
    }

    /// A set that has lost one lock keeps the other, so it counts: the next client cannot be served before its release.
    pub(super) fn holds_a_set(&self) -> bool {
        lock(&self.sets).iter().any(|held| held.guard.guards().iter().any(LockGuard::is_held))
    }
}
