//! What all workloads use.

use std::time::Duration;

use lock_lab::failure::Failure;
use lock_lab::strategy::kind::Store;
use lock_stores::adapter::Requests;

use super::repetitions::Repetitions;
use super::size::Size;
use super::subject::Subject;
use crate::measure::{Figures, Stopwatch, ratio};
use crate::stores::Stores;

/// What the rounds of a workload use.
#[derive(Clone, Copy, Debug)]
pub(super) struct Run<'a> {
    pub(super) stores: &'a Stores,
    pub(super) subjects: &'a [Subject],
    pub(super) size: Size,
    pub(super) repetitions: &'a Repetitions,
}

impl Run<'_> {
    /// The time for the work of one subject in one round.
    pub(super) const fn time(&self) -> Duration {
        Duration::from_millis(self.size.work as u64)
    }
}

/// The figures of one round, in the order of the subjects.
pub(super) type Round = Vec<Figures>;

/// A random order, so that no subject always runs after the same other one.
pub(super) fn shuffled(count: usize) -> Vec<usize> {
    let mut order: Vec<_> = (0..count).collect();
    fastrand::shuffle(&mut order);
    order
}

/// The time and the requests of a part of the work.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Effort {
    pub(super) wall: Duration,
    /// None if the store does not count them.
    pub(super) requests: Option<u64>,
}

impl Effort {
    /// Runs `work`, and measures its time and the requests that the store has received.
    pub(super) async fn of<T>(
        stores: &Stores,
        store: Store,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<(T, Self), Failure> {
        let before = stores.requests(store);
        let watch = Stopwatch::start();
        let value = work.await?;
        let wall = watch.elapsed();
        let between =
            |(before, after): (Requests, Requests)| after.total.saturating_sub(before.total + after.of_reading);
        let requests = before.zip(stores.requests(store)).map(between);
        Ok((value, Self { wall, requests }))
    }

    pub(super) fn add(&mut self, other: Self) {
        self.wall += other.wall;
        self.requests = other.requests.map(|requests| requests + self.requests.unwrap_or(0));
    }

    /// Adds the operations per second and the requests per operation.
    pub(super) fn write(&self, figures: &mut Figures) {
        let ops = figures.get("ops").copied().unwrap_or(0.0);
        figures.insert("ops_per_s", ratio(ops, self.wall.as_secs_f64()));
        if let Some(requests) = self.requests {
            figures.insert("reads_per_op", ratio(requests as f64, ops));
        }
    }
}
