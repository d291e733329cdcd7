//! A workload that uses all stores at once can overload a small machine, so that a request times out. Only
//! the subject that had the outage is measured again, so the figures and errors of all others count.

use std::sync::atomic::{AtomicUsize, Ordering};

use lock_core::{Error, ErrorKind};
use lock_lab::failure::Failure;
use lock_testkit::repetition;

use super::Workload;

/// Prints and counts the repetitions in one step of a workload.
#[derive(Debug)]
pub(super) struct Repetitions {
    workload: Workload,
    count: AtomicUsize,
}

impl Repetitions {
    pub(super) const fn new(workload: Workload) -> Self {
        Self { workload, count: AtomicUsize::new(0) }
    }

    pub(super) fn count(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }

    /// Returns `result`, unless it is an outage. Then it calls `again`, twice at most.
    pub(super) async fn after_outage<T: Send, F: Future<Output = Result<T, Failure>> + Send>(
        &self,
        subject: &str,
        mut result: Result<T, Failure>,
        again: impl Fn() -> F + Send,
    ) -> Result<T, Failure> {
        for _ in 0..2 {
            let Some(outage) = result.as_ref().err().filter(|failure| is_outage(failure)) else { break };
            repetition::report(format_args!("workload {} of {subject}", self.workload.name()), outage);
            self.count.fetch_add(1, Ordering::Relaxed);
            result = again().await;
        }
        result
    }
}

/// Whether a store did not answer. A refusal, a wrong answer or a panic is no outage.
fn is_outage(failure: &Failure) -> bool {
    failure.downcast_ref::<Error>().is_some_and(|error| error.kind() == ErrorKind::Unavailable)
}
