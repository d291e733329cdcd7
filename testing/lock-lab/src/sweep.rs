//! Runs [the sweep](lock_testkit::sweep) with our strategies, for each way to connect to their stores.

mod consensus;
mod kubernetes;
mod mysql;
mod postgres;
mod redis;
mod support;

use std::fmt;
use std::sync::Arc;

use futures_util::{Stream, StreamExt, stream};
use lock_core::backend::Exclusion;
use lock_testkit::sweep::{Case, Report, Sweep, Target};
use tokio::task::spawn_blocking;

use self::support::Start;
use crate::failure::Failure;
use crate::strategy::kind::{Kind, Store};
use crate::strategy::{Strategy, ours};

/// A strategy, and one way to connect it.
#[derive(Clone, Copy, Debug)]
pub struct Subject {
    strategy: Strategy,
    way: &'static str,
    start: Start,
}

impl Subject {
    /// The strategies that promise exclusion, each in all its ways.
    #[must_use]
    pub fn all() -> Vec<Self> {
        let is_sound = |strategy: &Strategy| strategy.kind().guarantees().exclusion != Exclusion::BestEffort;
        let is_built = |strategy: &Strategy| lock_stores::client(strategy.kind().store()).is_ok();
        let outside_lab = ours::OUTSIDE_LAB.into_iter().filter(is_built);
        // The slowest come first, so that the others can run beside them.
        ours::all().into_iter().chain(outside_lab).rev().filter(is_sound).flat_map(Self::of).collect()
    }

    /// A strategy in all its ways; in none if it has no server.
    #[must_use]
    pub fn of(strategy: Strategy) -> Vec<Self> {
        let ways: &[(&str, Start)] = match (strategy.kind(), strategy.kind().store()) {
            (_, Store::Process | Store::Folder) => &[],
            (Kind::Token | Kind::Reentrant | Kind::Fair, _) => redis::WAYS,
            // WATCH needs a pool, which has one fixed address.
            (Kind::TokenWatch, _) => &redis::WAYS[..2],
            (_, Store::Redis) => &redis::WAYS[..1],
            (_, Store::Nodes) => &[("direct", redis::nodes)],
            (_, Store::Etcd) => &[("direct", consensus::Etcd::start)],
            (_, Store::ZooKeeper) => &[("direct", consensus::ZooKeeper::start)],
            (_, Store::Kubernetes) => &[("direct", kubernetes::Kubernetes::start)],
            (_, Store::MySql) => &[("direct", mysql::MySql::start)],
            (Kind::PostgresLease, _) => postgres::WAYS,
            (_, Store::Postgres) => &postgres::WAYS[..1],
        };
        ways.iter().map(|&(way, start)| Self { strategy, way, start }).collect()
    }

    /// The strategy.
    #[must_use]
    pub const fn strategy(&self) -> Strategy {
        self.strategy
    }

    /// The name of the way to connect.
    #[must_use]
    pub const fn way(&self) -> &'static str {
        self.way
    }

    /// Starts its servers, which end with the target.
    ///
    /// # Errors
    ///
    /// If a server does not start.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: the servers end when they have started.
    pub async fn start(self) -> Result<Arc<dyn Target>, Failure> {
        spawn_blocking(move || (self.start)(self.strategy)).await?
    }

    /// The command that plays a case again.
    #[must_use]
    pub fn command(&self, case: &Case) -> String {
        let command = crate::invocation::command();
        format!("{command} sweep --strategy {} --via {} --case {case}", self.strategy.name(), self.way)
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{} via {}", self.strategy.name(), self.way))
    }
}

/// The aimed sweep, which CI plays.
#[must_use]
pub const fn quick() -> Sweep {
    let mut sweep = Sweep::new();
    sweep.is_aimed = true;
    sweep
}

/// Sweeps several subjects at a time, and yields their reports as they end. The subjects share [`Sweep::time`].
pub fn run(subjects: Vec<Subject>, mut sweep: Sweep) -> impl Stream<Item = Result<(Subject, Report), Failure>> {
    const AT_ONCE: usize = 6;

    // The reports of an aimed sweep come often enough to show its progress.
    sweep.is_quiet = sweep.is_aimed;
    sweep.time = sweep.time.map(|time| time.div_f64(subjects.len().div_ceil(AT_ONCE).max(1) as f64));
    let reports = stream::iter(subjects).map(move |subject| {
        let mut sweep = sweep.clone();
        if sweep.is_aimed && subject.way != "direct" {
            // The other ways run the same scripts, and differ only in their connections.
            sweep.plot.get_or_insert_with(|| "queue".to_owned());
            sweep.disturbances = &["lost", "cut", "reply-lost", "torn", "event"];
        } else if sweep.is_aimed && subject.strategy.kind() == Kind::TokenWatch {
            // It differs from `Token` only in its release.
            sweep.plot.get_or_insert_with(|| "queue".to_owned());
        } else if sweep.is_aimed && subject.strategy.kind() == Kind::Redlock {
            // It differs from the fenced Redlock only in its acquisition.
            sweep.plot.get_or_insert_with(|| "free".to_owned());
        }
        async move {
            let report = sweep.run(subject.start().await?).await;
            Ok((subject, report.map_err(|error| format!("{subject}: {error}"))?))
        }
    });
    reports.buffer_unordered(AT_ONCE)
}
