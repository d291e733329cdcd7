//! What a client does with several locks at the same moment, so that a backend can send them in one request.

use futures_util::future::join_all;
use lock_core::{Lease, LockGuard, Mode, Moment};

use super::progress::Retry;
use super::{Run, lock_of};
use crate::sweep::checks::Checks;
use crate::sweep::timeline::lock;

/// One of the locks that are acquired together.
pub(super) struct HeldOfBatch {
    client: &'static str,
    /// The index of its key, and the number of its grant in the checks of that key.
    key: usize,
    number: usize,
    guard: LockGuard,
}

impl Run {
    /// Tries each key once. The first key is the last in the batch, because the first request may go alone.
    pub(super) async fn try_each(&self, client: &'static str) {
        let keys: Vec<_> = self.keys().enumerate().collect();
        join_all(keys.into_iter().rev().map(|(key, checks)| self.try_one(client, key, checks))).await;
    }

    async fn try_one(&self, client: &'static str, key: usize, checks: &Checks) {
        let wanted = lock_of(&self.clients[client].locks, &checks.key, Lease::renewed(self.ttl));
        // A cancellation affects one caller of the batch, and the others go on.
        let granted = if key == 1 {
            self.call(client, Retry::Never, wanted.try_acquire()).await
        } else {
            self.judged(client, Retry::Never, wanted.try_acquire()).await
        };
        if let Some(guard) = granted.flatten() {
            let number = checks.granted(client, Mode::Exclusive, &guard);
            lock(&self.batch).push(HeldOfBatch { client, key, number, guard });
        }
    }

    pub(super) async fn release_each(&self) {
        let release = |held: HeldOfBatch| self.call(held.client, Retry::while_held(&held.guard), held.guard.release());
        join_all(self.end_each().into_iter().map(release)).await;
    }

    /// Takes the guards, on which their clients no longer rely.
    pub(super) fn end_each(&self) -> Vec<HeldOfBatch> {
        let batch = std::mem::take(&mut *lock(&self.batch));
        let keys = Vec::from_iter(self.keys());
        batch.iter().for_each(|held| keys[held.key].ends(held.number, Moment::now()));
        batch
    }
}
