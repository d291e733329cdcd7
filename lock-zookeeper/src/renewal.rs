//! Renews the grants of one session. All count from one `sync`, and the reads after it check that their nodes still
//! exist.

use std::collections::HashSet;

use futures_util::future::join_all;
use lock_core::backend::{Renew, Renewal};
use zookeeper_client::Error as ClientError;

use crate::error::Failure;
use crate::queue_entry::QueueEntry;
use crate::sessions::{Call, Session};

/// How many nodes are checked one by one. For more, one request lists all nodes of the session. With thousands of
/// single checks, the last answers come too late, and the driver would repeat those renewals behind the next ones.
const MAX_CHECKS: usize = 250;

/// Renews a batch. The answers have the order of the batch.
pub(crate) async fn renew(session: &Session, batch: &[(Renew<'_>, &QueueEntry)]) -> Vec<Result<Renewal, Failure>> {
    match prove(session, batch).await {
        Ok(answers) => answers,
        Err(failure) => batch.iter().map(|_| Err(failure.clone())).collect(),
    }
}

async fn prove(
    session: &Session,
    batch: &[(Renew<'_>, &QueueEntry)],
) -> Result<Vec<Result<Renewal, Failure>>, Failure> {
    let call = session.call().await?;
    let synced = call.client().sync("/");
    let (synced, found) = if batch.len() > MAX_CHECKS && session.lists_nodes() {
        let listed = call.client().list_ephemerals("/");
        let (synced, listed) = call.replies(async { tokio::join!(synced, listed) }).await?;
        let listed = call.check(listed);
        if matches!(listed, Err(Failure::Client(ClientError::Unimplemented))) {
            session.note_no_lists();
        }
        (synced, find_in_list(batch, listed?))
    } else {
        let found = check_each(&call, batch);
        call.replies(async { tokio::join!(synced, found) }).await?
    };
    call.check(synced)?;
    let ttl = session.ttl(call.sent_at);
    let answers = batch.iter().zip(found).map(|((_, entry), found)| match call.check(found) {
        Ok(true) => Ok(Renewal::new(call.sent_at, ttl)),
        Ok(false) => {
            entry.note_deleted();
            entry.stop_using_session();
            Err(Failure::NodeGone)
        }
        Err(failure) => Err(failure),
    });
    Ok(answers.collect())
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
