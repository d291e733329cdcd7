//! Deletes the Leases that nobody releases: those of crashed holders, and the records of jobs that run once.

use std::sync::Arc;
use std::time::Duration;

use kube::core::params::ListParams;
use lock_core::Moment;
use lock_core::backend::timeout;
use tokio::sync::Mutex;

use crate::api::Api;
use crate::problem::Problem;
use crate::record::TEMPORARY;

/// For how long a Lease stays after its end, and the shortest pause between two passes.
const RETENTION: Duration = Duration::from_secs(60);

/// The pause grows by this for each Lease, so that a client never reads more than ten in a second on average.
const PAUSE_PER_LEASE: Duration = Duration::from_millis(100);

/// Schedules the *passes*. Each lists the temporary Leases, and deletes those that have ended.
#[derive(Debug)]
pub(crate) struct Cleanup {
    /// A running pass holds the mutex.
    next_pass: Arc<Mutex<NextPass>>,
}

#[derive(Debug)]
enum NextPass {
    At(Moment),
    /// The client lacks the permissions.
    Never,
}

impl Cleanup {
    pub(crate) fn new() -> Self {
        Self { next_pass: Arc::new(Mutex::new(NextPass::At(Moment::now()))) }
    }

    /// Starts a pass in the background, if one is due. Only clients that create Leases call this.
    pub(crate) fn start(&self, api: &Arc<Api>, clock_margin: Duration) {
        let Ok(mut next_pass) = Arc::clone(&self.next_pass).try_lock_owned() else { return };
        if !matches!(*next_pass, NextPass::At(due) if due.remaining().is_zero()) {
            return;
        }
        let api = Arc::clone(api);
        tokio::spawn(async move {
            let after = |pause| NextPass::At(Moment::now().saturating_add(pause));
            *next_pass = match pass(&api, clock_margin).await {
                Ok(kept) => after(RETENTION.max(PAUSE_PER_LEASE.saturating_mul(kept))),
                Err(problem) => {
                    tracing::debug!(kind = %problem.kind, "Leases that have ended could not be deleted");
                    if problem.is_forbidden { NextPass::Never } else { after(RETENTION) }
                }
            };
        });
    }

    /// Gives a running pass some time to end, so that short-lived programs clean up too.
    pub(crate) async fn finish(&self, max_wait: Duration) {
        // If the pass does not finish, the next client deletes the rest.
        drop(timeout(max_wait, self.next_pass.lock()).await);
    }
}

/// Returns how many Leases are left.
async fn pass(api: &Api, clock_margin: Duration) -> Result<u32, Problem> {
    let selection = ListParams::default().labels(TEMPORARY);
    let mut next = None;
    let mut kept = 0_u32;
    loop {
        let page = api.list(&selection, next).await?;
        for record in page.records {
            let has_ended = record.is_temporary() && record.has_ended(clock_margin, RETENTION);
            if !(has_ended && api.delete(&record).await?) {
                kept = kept.saturating_add(1);
            }
        }
        let Some(more) = page.next else { return Ok(kept) };
        next = Some(more);
    }
}
