//! Checks whether the nodes of a batch of renewals still exist.

use std::collections::HashSet;

use futures_util::future::join_all;
use zookeeper_client::Error as ClientError;

use super::BatchItem;
use crate::error::Failure;
use crate::sessions::Call;

/// How many nodes are checked one by one. For more, one request lists all nodes of the session. With thousands of
/// single checks, the last answers come too late, and the keeper would have to retry those renewals after the next
/// batch.
const MAX_CHECKS: usize = 250;

/// The replies to a renewal, which the caller must check.
pub(super) struct Replies {
    /// The reply to the write.
    pub(super) confirmed: Result<(), ClientError>,
    /// For each item of the batch, whether its node exists.
    pub(super) found: Vec<Result<bool, ClientError>>,
}

/// Sends a write and then the reads of the nodes.
pub(super) async fn confirm_and_find(call: &Call<'_>, batch: &[BatchItem<'_>]) -> Result<Replies, Failure> {
    let session = call.session();
    let confirmed = call.confirm();
    if batch.len() > MAX_CHECKS && session.lists_nodes() {
        let listed = call.client().list_ephemerals("/");
        let (confirmed, listed) = call.replies(async { tokio::join!(confirmed, listed) }).await?;
        let listed = call.check(listed);
        if matches!(listed, Err(Failure::Client(ClientError::Unimplemented))) {
            session.note_no_lists();
        }
        Ok(Replies { confirmed, found: find_in_list(batch, listed?) })
    } else {
        let found = check_each(call, batch);
        let (confirmed, found) = call.replies(async { tokio::join!(confirmed, found) }).await?;
        Ok(Replies { confirmed, found })
    }
}

/// Checks each node by its own request. The requests are sent when this function is called.
fn check_each<'a>(
    call: &'a Call<'_>,
    batch: &'a [BatchItem<'_>],
) -> impl Future<Output = Vec<Result<bool, ClientError>>> + Send + 'a {
    let checks = batch.iter().map(|BatchItem { entry, .. }| {
        let found = call.client().check_stat(&entry.path);
        async { found.await.map(|stat| stat.is_some_and(|stat| stat.czxid == entry.czxid)) }
    });
    join_all(checks)
}

/// Checks each node in the list of the session's nodes. A path contains the claim's UUID, so it belongs to no other
/// claim.
fn find_in_list(batch: &[BatchItem<'_>], listed: Vec<String>) -> Vec<Result<bool, ClientError>> {
    let listed: HashSet<_> = listed.into_iter().collect();
    batch.iter().map(|BatchItem { entry, .. }| Ok(listed.contains(&entry.path))).collect()
}
