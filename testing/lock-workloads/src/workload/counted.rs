//! The workloads for `cargo bench`, whose harness asks for a number of operations, and has its own rounds.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use lock_lab::existing::ExistingServers;
use lock_lab::failure::Failure;
use lock_lab::strategy::Strategy;
use lock_memory::Memory;

use super::subject::{Connected, Subject};
use super::{Workload, handover};
use crate::measure::{Amount, Stopwatch};
use crate::peer::Peer;
use crate::stores::Stores;
use crate::variant::with_variants;

/// What is counted.
#[derive(Clone, Copy, Debug)]
pub enum Operation {
    /// Each of so many tasks acquires and releases its own lock once.
    Pairs(u32),
    /// One client releases a lock, and another one gets it.
    Handover,
}

impl Operation {
    const fn workload(self) -> Workload {
        match self {
            Self::Pairs(1) => Workload::Uncontended,
            Self::Pairs(_) => Workload::Throughput,
            Self::Handover => Workload::Handover,
        }
    }
}

/// A strategy, peer or floor with its operation. It starts its server and connects on first use.
pub struct Counted {
    operation: Operation,
    subject: Subject,
    client: Option<Arc<Connected>>,
    stores: Stores,
}

impl Counted {
    /// These strategies, with their variants, peers and floors.
    pub fn all(operation: Operation, strategies: &[Strategy], stores: &Stores) -> Vec<Self> {
        let (workload, peers) = (operation.workload(), Peer::of(strategies, &ExistingServers::default()));
        let subjects = workload.subjects(None, &with_variants(workload, strategies), &peers);
        subjects.into_iter().map(|subject| Self { operation, subject, client: None, stores: stores.clone() }).collect()
    }

    /// Its name, as in the tables of `./x bench`.
    pub const fn name(&self) -> &'static str {
        self.operation.workload().name_of(&self.subject)
    }

    /// The time of `count` operations, without that for connecting, and without the pauses between hand-overs.
    ///
    /// # Errors
    ///
    /// If the server cannot be started, or a request fails.
    ///
    /// # Cancel safety
    ///
    /// Not cancel safe: its tasks go on.
    pub async fn time(&mut self, count: u64) -> Result<Duration, Failure> {
        let (subject, stores, amount) = (self.subject, &self.stores, Amount::Count(count));
        let Operation::Pairs(tasks) = self.operation else {
            return Ok(handover::samples(stores, &subject, amount).await?.sum());
        };
        let client = match &mut self.client {
            Some(client) => client,
            none => none.insert(Arc::new(subject.connect(&stores.endpoint(subject.store(), &Memory::new())?).await?)),
        };
        let keys: Vec<_> = (0..tasks).map(|task| subject.key(stores, format_args!("pair-{task}"))).collect();
        let watch = Stopwatch::start();
        subject.run(client.pairs(&keys, amount)).await?;
        Ok(watch.elapsed())
    }
}

impl fmt::Debug for Counted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Counted").field(&self.operation).field(&self.subject).finish()
    }
}
