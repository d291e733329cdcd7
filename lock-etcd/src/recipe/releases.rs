//! Lets releases that are ready together share a transaction, which deletes all their keys or none.
//!
//! If a key is gone or the server refuses the transaction, each release is sent alone and gets its own answer.
//! Acquisitions are never batched, because each needs its own revision for its place in the queue.

use std::collections::HashSet;
use std::sync::Arc;

use lock_core::Result;
use lock_core::backend::batch::Batches;

use super::{GrantState, delete, delete_all};
use crate::endpoints::Endpoints;
use crate::error::explain;

#[derive(Debug, Default)]
pub(crate) struct Releases {
    batches: Batches<Vec<HeldKey>, Result<BatchAnswer>>,
}

#[derive(Debug)]
struct HeldKey {
    key: String,
    create_revision: i64,
}

/// What a shared transaction has done for one of its releases.
#[derive(Clone, Copy, Debug)]
enum BatchAnswer {
    Deleted,
    /// Only a request of its own can delete the key, or show that it is gone.
    SendAlone,
}

impl Releases {
    /// Deletes the key of a grant, and returns whether it was still there.
    pub(crate) async fn delete(&self, endpoints: &Arc<Endpoints>, grant: &GrantState) -> Result<bool> {
        let running = self.batches.enter();
        let add = |keys: &mut Vec<_>| keys.push(HeldKey { key: grant.key.clone(), create_revision: grant.revision });
        let of_batch = running.with_others(grant.key.len(), add, |keys| send(Arc::clone(endpoints), keys)).await;
        // There is no batch if no other release was ready.
        match of_batch.unwrap_or(Ok(BatchAnswer::SendAlone))? {
            BatchAnswer::Deleted => Ok(true),
            BatchAnswer::SendAlone => {
                let deleted = delete(endpoints, grant.key.as_bytes(), grant.revision).await;
                deleted.map_err(|failure| explain(failure, "release"))
            }
        }
    }
}

async fn send(endpoints: Arc<Endpoints>, keys: Vec<HeldKey>) -> Vec<Result<BatchAnswer>> {
    let keys: Vec<_> = keys.iter().map(|held| (held.key.as_bytes(), held.create_revision)).collect();
    let are_deleted = match delete_all(&endpoints, &keys).await {
        // A full server may have applied the transaction despite its refusal.
        Err(failure) if failure.is_refusal() && !failure.is_full() => Ok(false),
        answer => answer.map_err(|failure| explain(failure, "release")),
    };
    // If the batch releases a grant twice, only the first release reports the deletion.
    let mut seen = HashSet::new();
    let answer =
        |key| Ok(if are_deleted.clone()? && seen.insert(key) { BatchAnswer::Deleted } else { BatchAnswer::SendAlone });
    keys.iter().map(answer).collect()
}
