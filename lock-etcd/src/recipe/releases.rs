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

/// Collects keys with their create revisions. An answer says whether the transaction has deleted them.
#[derive(Debug, Default)]
pub(crate) struct Releases(Batches<Vec<(String, i64)>, Result<bool>>);

impl Releases {
    /// Deletes the key of a grant, and returns whether it was still there.
    pub(crate) async fn delete(&self, endpoints: &Arc<Endpoints>, grant: &GrantState) -> Result<bool> {
        let running = self.0.enter();
        let add = |keys: &mut Vec<_>| keys.push((grant.key.clone(), grant.revision));
        match running.with_others(grant.key.len(), add, |keys| send(Arc::clone(endpoints), keys)).await {
            None | Some(Ok(false)) => {
                let deleted = delete(endpoints, grant.key.as_bytes(), grant.revision).await;
                deleted.map_err(|failure| explain(failure, "release"))
            }
            Some(answer) => answer,
        }
    }
}

async fn send(endpoints: Arc<Endpoints>, keys: Vec<(String, i64)>) -> Vec<Result<bool>> {
    let keys: Vec<_> = keys.iter().map(|(key, revision)| (key.as_bytes(), *revision)).collect();
    let answer = match delete_all(&endpoints, &keys).await {
        // A full server may have applied the transaction despite its refusal.
        Err(failure) if failure.is_refusal() && !failure.is_full() => Ok(false),
        answer => answer.map_err(|failure| explain(failure, "release")),
    };
    // If the batch releases a grant twice, only the first release reports the deletion.
    let mut seen = HashSet::new();
    keys.iter().map(|key| answer.clone().map(|is_deleted| is_deleted && seen.insert(key))).collect()
}
