//! Checks whether the nodes of a batch of renewals still exist.

use std::collections::HashSet;

use futures_util::future::join_all;
use lock_core::backend::Renew;
use zookeeper_client::Error as ClientError;

use super::QueueEntry;
use crate::error::Failure;
use crate::sessions::Call;

/// How many nodes are checked one by one. For more, one request lists all nodes of the session. With thousands of
/// single checks, the last answers come too late, and the driver would have to retry those renewals after the next
/// batch.
const MAX_CHECKS: usize = 250;

/// Sends a write and then the reads of the nodes. Returns the replies, which the caller must check.
pub(super) async fn confirm_and_find(
    call: &Call<'_>,
    batch: &[(Renew<'_>, &QueueEntry)],
) -> Result<(Result<(), ClientError>, Vec<Result<bool, ClientError>>), Failure> {
    let session = call.session();
    let confirmed = call.confirm();
    if batch.len() > MAX_CHECKS && session.lists_nodes() {
        let listed = call.client().list_ephemerals("/");
        let (confirmed, listed) = call.replies(async { tokio::join!(confirmed, listed) }).await?;
        let listed = call.check(listed);
        if matches!(listed, Err(Failure::Client(ClientError::Unimplemented))) {
            session.note_no_lists();
        }
        Ok((confirmed, find_in_list(batch, listed?)))
    } else {
        let found = check_each(call, batch);
        call.replies(async { tokio::join!(confirmed, found) }).await
    }
}

/// Checks each node by its own request. The requests are sent when this function is called.
fn check_each<'a>(
    call: &'a Call<'_>,
    batch: &'a [(Renew<'_>, &QueueEntry)],
) -> impl Future<Output = Vec<Result<bool, ClientError>>> + Send + 'a {
    let checks = batch.iter().map(|(_, entry)| {
        let found = call.client().check_stat(&entry.path);
        async { found.await.map(|stat| stat.is_some_and(|stat| stat.czxid == entry.czxid)) }
    });
    join_all(checks)
}

/// Checks each node in the list of the session's nodes. A path contains the claim's UUID, so it belongs to no other
/// claim.
fn find_in_list(batch: &[(Renew<'_>, &QueueEntry)], listed: Vec<String>) -> Vec<Result<bool, ClientError>> {
    let listed: HashSet<_> = listed.into_iter().collect();
    batch.iter().map(|(_, entry)| Ok(listed.contains(&entry.path))).collect()
}
