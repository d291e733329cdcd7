//! Claims with a create whose reply was lost.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use lock_core::Moment;
use lock_core::backend::ClaimId;

use super::{Queue, QueueEntry, delete};
use crate::error::Failure;

/// How long a claim is remembered after its request, unless it belongs to the current session. Forgetting a claim is
/// safe: an abandon still deletes its nodes, but reports `MayStillLand`.
const RETENTION: Duration = Duration::from_secs(60 * 60);

/// The claims whose node may exist although its create was not answered, and the session that requested it.
///
/// The server handles the requests of a session in their order, and refuses those that arrive on a connection that the
/// session has left. So a list in the same session contains every node that the claim can ever have.
#[derive(Debug, Default)]
pub(crate) struct UncertainClaims(Mutex<HashMap<ClaimId, NodeRequest>>);

#[derive(Clone, Copy, Debug)]
struct NodeRequest {
    at: Moment,
    /// None if several sessions requested a node.
    session: Option<i64>,
}

impl UncertainClaims {
    /// Notes that this session is about to request a node.
    pub(crate) fn note_request(&self, claim: ClaimId, session: i64) {
        let at = Moment::now();
        let mut requests = self.requests();
        if requests.len() == requests.capacity() {
            // Remove the old entries before the table grows.
            requests.retain(|_, one| one.session == Some(session) || at.saturating_duration_since(one.at) < RETENTION);
        }
        match requests.entry(claim) {
            Entry::Vacant(entry) => {
                entry.insert(NodeRequest { at, session: Some(session) });
            }
            Entry::Occupied(mut entry) => {
                let session = entry.get().session.filter(|before| *before == session);
                entry.insert(NodeRequest { at, session });
            }
        }
    }

    /// Whether a node was requested with an unknown outcome.
    pub(crate) fn contains(&self, claim: ClaimId) -> bool {
        self.requests().contains_key(&claim)
    }

    /// Forgets a claim, because the outcome of its requests is known.
    pub(crate) fn settle(&self, claim: ClaimId) {
        self.requests().remove(&claim);
    }

    /// The only session that requested nodes for the claim; none if there were several, or no request.
    pub(crate) fn session(&self, claim: ClaimId) -> Option<i64> {
        self.requests().get(&claim).and_then(|requests| requests.session)
    }

    fn requests(&self) -> MutexGuard<'_, HashMap<ClaimId, NodeRequest>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Finds the nodes that unanswered requests of the entry's claim have created, by their `stem`. Makes the first node of
/// this session the entry's node, and deletes the others.
pub(super) async fn keep_first(entry: &mut QueueEntry, queue: &mut Arc<Queue>, stem: &str) -> Result<(), Failure> {
    let parent = entry.parent().to_owned();
    let mine: Vec<_> = queue.of(stem).map(ToOwned::to_owned).collect();
    let mut kept = None;
    for name in mine {
        let path = format!("{parent}/{name}");
        let of_this_session = if path == entry.path {
            Some(entry.czxid)
        } else {
            let call = entry.session.call().await?;
            let stat = call.reply(call.client().check_stat(&path)).await?;
            stat.filter(|stat| stat.ephemeral_owner == entry.session.id()).map(|stat| stat.czxid)
        };
        match of_this_session {
            Some(czxid) if kept.is_none() => kept = Some((path, czxid)),
            _ => {
                delete(&entry.session, &path).await?;
                Arc::make_mut(queue).remove(&name);
            }
        }
    }
    let (path, czxid) = kept.ok_or(Failure::NodeGone)?;
    (entry.path, entry.czxid) = (path, czxid);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_has_a_session_only_if_one_session_requested_its_nodes() {
        let uncertain = UncertainClaims::default();
        let claim = ClaimId::random();
        assert!(!uncertain.contains(claim) && uncertain.session(claim).is_none());
        uncertain.note_request(claim, 1);
        assert!(uncertain.contains(claim) && uncertain.session(claim) == Some(1));
        uncertain.note_request(claim, 1);
        assert_eq!(uncertain.session(claim), Some(1));
        uncertain.note_request(claim, 2);
        assert_eq!(uncertain.session(claim), None);
        uncertain.settle(claim);
        assert!(!uncertain.contains(claim));
        uncertain.note_request(claim, 2);
        assert_eq!(uncertain.session(claim), Some(2));
    }
}
