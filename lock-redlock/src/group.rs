//! Gives each server at most one vote, however many addresses lead to it.
//!
//! Servers are compared by their run ids. If one of them reports none, each node also marks its server with a key,
//! which a second node on that server finds.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use lock_core::{Effect, ErrorKind, Moment, Owner, Result};
use lock_redis::{Call, Connection, Identity};

use crate::scripts;

/// How long a server stays assigned to a node that no longer uses it: longer than any round.
const ASSIGNED_FOR: Duration = Duration::from_secs(60);

/// What the nodes of one Redlock share.
#[derive(Debug, Default)]
pub(crate) struct Group {
    /// The prefix of every key.
    pub(crate) prefix: String,
    /// The key of the marks.
    mark: String,
    /// The server that each node was last connected to.
    servers: Mutex<BTreeMap<usize, Server>>,
}

/// Whether a node may use its server.
pub(crate) enum Assignment {
    Own,
    /// The node with this name has it.
    Taken(Arc<str>),
    /// [`Group::mark`] must decide.
    NeedsMark,
}

#[derive(Debug)]
struct Server {
    /// The name of the node.
    name: Arc<str>,
    identity: Arc<Identity>,
    seen_at: Moment,
    mark_due_at: Moment,
}

impl Group {
    pub(crate) fn new(prefix: &str) -> Arc<Self> {
        // The rights for a test lock cover it. No name of a lock has a control character, so `list` omits it.
        let mark = format!("{prefix}hasp-probe-{:032x}\tnode", Owner::random().bits());
        Arc::new(Self { prefix: prefix.to_owned(), mark, servers: Mutex::default() })
    }

    /// Records that a node is connected to this server, unless another node already is.
    pub(crate) fn assign(&self, node: usize, name: &Arc<str>, identity: &Arc<Identity>) -> Assignment {
        let (mut servers, now) = (self.servers(), Moment::now());
        if let Some(known) = servers.get_mut(&node)
            && Arc::ptr_eq(&known.identity, identity)
        {
            known.seen_at = now;
        } else {
            servers.remove(&node);
            // An old record may be wrong: the other node's address may have failed, and its server may have moved to
            // this address.
            servers.retain(|_, other| now < other.seen_at.saturating_add(ASSIGNED_FOR));
            if let Some(other) = servers.values().find(|other| other.identity.is_same_as(identity)) {
                return Assignment::Taken(Arc::clone(&other.name));
            }
            let (name, identity) = (Arc::clone(name), Arc::clone(identity));
            servers.insert(node, Server { name, identity, seen_at: now, mark_due_at: now });
        }
        let have_run_ids = servers.values().all(|server| server.identity.has_run_id());
        if have_run_ids || now < servers[&node].mark_due_at { Assignment::Own } else { Assignment::NeedsMark }
    }

    /// Writes or renews the node's mark. If the server has that of another node, returns that node's name instead.
    pub(crate) async fn mark(
        &self,
        node: usize,
        connection: &Connection,
        identity: &Arc<Identity>,
    ) -> Result<Option<Arc<str>>> {
        let due_at = Moment::now().saturating_add(ASSIGNED_FOR / 3);
        let call = Call { keys: &[&self.mark], args: &[&node.to_string(), &ASSIGNED_FOR.as_millis().to_string()] };
        let marked = match connection.run_script("connect", &scripts::MARK, &call).await {
            // A full server must still renew and release, and a user may have rights only on the keys of its locks.
            Err(error) if error.kind() == ErrorKind::Rejected => {
                tracing::warn!(%error, "a Redlock node refuses its mark, and may count twice; allow INFO on all nodes");
                node
            }
            marked => marked.map_err(|error| error.with_effect(Effect::None))?,
        };
        let mut servers = self.servers();
        if marked != node {
            return Ok(Some(
                servers.get(&marked).map_or_else(|| "another node".into(), |other| Arc::clone(&other.name)),
            ));
        }
        if let Some(server) = servers.get_mut(&node).filter(|server| Arc::ptr_eq(&server.identity, identity)) {
            server.mark_due_at = due_at;
        }
        Ok(None)
    }

    fn servers(&self) -> MutexGuard<'_, BTreeMap<usize, Server>> {
        self.servers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
