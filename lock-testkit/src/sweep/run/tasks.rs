//! What several tasks of one client do with one key. They share what their `Locks` remembers of the store.

use std::sync::Arc;

use futures_util::future::join_all;
use lock_core::{Lease, LockGuard, Mode};
use tokio::time::sleep;

use super::progress::Retry;
use super::steps::Held;
use super::{PAUSE, Run, lock_of};

/// Enough readers that each backend shares a request among them, if it can.
const CROWD: usize = 12;

impl Run {
    /// Waits for less time than an outage lasts, so that a failure can be the last thing that this call sees.
    pub(super) async fn visit(&self, client: &'static str) {
        let wanted = self.wanted_by(client, Lease::renewed(self.ttl));
        let max_wait = self.ttl / 4;
        if let Some(guard) = self.call(client, Retry::within(max_wait), wanted.acquire_within(max_wait)).await {
            self.hold_briefly(client, self.case.plot.mode, guard).await;
        }
    }

    pub(super) async fn wait_in_each_mode(self: Arc<Self>, client: &'static str) {
        let run = &*self;
        let locks = &self.clients[client].locks;
        let modes = [Mode::Shared, Mode::Shared, self.case.plot.mode, Mode::Exclusive];
        let tasks = modes.into_iter().filter(|mode| locks.backend().supports(*mode)).map(|mode| async move {
            let wanted = lock_of(locks, &run.checks.key, Lease::renewed(run.ttl)).with_mode(mode);
            if let Some(guard) = run.call(client, Retry::within(run.ttl), wanted.acquire()).await {
                run.hold_briefly(client, mode, guard).await;
            }
        });
        join_all(tasks).await;
    }

    pub(super) async fn crowd(&self, client: &'static str) {
        let wanted = &self.wanted_by(client, Lease::renewed(self.ttl));
        let readers = (0..CROWD).map(|number| async move {
            // A cancellation affects every second reader, and the others go on.
            let granted = if number % 2 == 0 {
                self.call(client, Retry::Always, wanted.acquire()).await
            } else {
                self.judged(client, Retry::Always, wanted.acquire()).await
            };
            if let Some(guard) = granted {
                self.hold_briefly(client, self.case.plot.mode, guard).await;
            }
        });
        join_all(readers).await;
    }

    async fn hold_briefly(&self, client: &'static str, mode: Mode, guard: LockGuard) {
        let number = self.checks.granted(client, mode, &guard);
        sleep(PAUSE / 4).await;
        self.release(Held { client, number, guard }).await;
    }
}
