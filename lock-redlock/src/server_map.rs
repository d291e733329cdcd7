//! Gives each server at most one vote, however many addresses lead to it.
//!
//! A *node* is one entry in the client's list of addresses. The servers behind the nodes are compared by their run ids.
//! If any server reports no run id, each node also writes its index into a key on its server, the *mark*. A second
//! node on the same server then finds the mark of the first.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use lock_core::{Effect, ErrorKind, Moment, Owner, Result};
use lock_redis::{Call, Connection, Identity};

use crate::scripts;

/// How long a server stays assigned to a node that no longer uses it: longer than any round.
const ASSIGNED_FOR: Duration = Duration::from_secs(60);

/// Which server belongs to which node. All nodes of one Redlock share this.
#[derive(Debug, Default)]
pub(crate) struct ServerMap {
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
    /// The server belongs to the node with this name.
    Taken(Arc<str>),
    /// [`ServerMap::mark`] must decide.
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

impl ServerMap {
    pub(crate) fn new(prefix: &str) -> Arc<Self> {
        // The key begins like that of the test lock, so it needs no further permission. Its tab keeps it out of `list`,
        // because a lock's name cannot contain a control character.
        let mark = format!("{prefix}hasp-probe-{:032x}\tnode", Owner::random().bits());
        Arc::new(Self { prefix: prefix.to_owned(), mark, servers: Mutex::default() })
    }

    /// Records that a node is connected to this server, unless another node already is.
    pub(crate) fn assign(&self, node: usize, name: &Arc<str>, identity: &Arc<Identity>) -> Assignment {
        let mut servers = self.servers();
        let now = Moment::now();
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
            let name = Arc::clone(name);
            let identity = Arc::clone(identity);
            servers.insert(node, Server { name, identity, seen_at: now, mark_due_at: now });
        }
        let have_run_ids = servers.values().all(|server| server.identity.has_run_id());
        if have_run_ids || now < servers[&node].mark_due_at { Assignment::Own } else { Assignment::NeedsMark }
    }

    /// Writes or renews the node's mark. If another node has marked the server, returns that node's name instead.
    pub(crate) async fn mark(
        &self,
        node: usize,
        connection: &Connection,
        identity: &Arc<Identity>,
    ) -> Result<Option<Arc<str>>> {
        // The mark is renewed long before it expires.
        let due_at = Moment::now().saturating_add(ASSIGNED_FOR / 3);
        let call = Call { keys: &[&self.mark], args: &[&node.to_string(), &ASSIGNED_FOR.as_millis().to_string()] };
        let marked_by = match connection.run_script("connect", &scripts::MARK, &call).await {
            // Go on without the mark. A server that is out of memory must still renew and release, and a user may have
            // permissions only for the keys of its locks.
            Err(error) if error.kind() == ErrorKind::Rejected => {
                tracing::warn!(%error, "cannot check whether two Redlock nodes are one server; allow INFO on each");
                node
            }
            answer => answer.map_err(|error| error.with_effect(Effect::None))?,
        };
        let mut servers = self.servers();
        if marked_by != node {
            return Ok(Some(
                servers.get(&marked_by).map_or_else(|| "another node".into(), |other| Arc::clone(&other.name)),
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
