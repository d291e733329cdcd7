//! Paths without contention. There the number of a new node proves that it is the first, without a list of the queue.
//!
//! An uncontended acquire and release then takes two requests instead of three. The third one adds latency even if it
//! is sent together with the create.
//!
//! The server numbers sequential nodes by counting all children that their path has ever had, whatever their names and
//! kinds. So on a path that we have just created, the number 0 belongs to the first child. And suppose that our node was
//! the only one in the queue, and that our next node has the next number. Then no other node was created between the
//! two. If the older node is gone by then, the new one is the only one in its turn, and so on.
//!
//! This proof holds only as long as the path exists. If the path is deleted and created again, the count starts from
//! zero, and may reach our next number with other nodes before it. So the path is watched. The server reports a
//! deletion before it answers any later request (`ZooKeeper`'s guarantee on the order of watches), so the event arrives
//! before the reply to our create. The request that sets the watch also returns the path's state. If the node is still
//! the only child, and the last change of the children, then the path is the one in which the node was created. The
//! watch is valid only on the connection on which it was set.

use std::collections::HashMap;
use std::fmt;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::{Mutex, MutexGuard, PoisonError};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::sync::OwnedSemaphorePermit;
use zookeeper_client::{Client, Error as ClientError, OneshotWatcher, StateWatcher, WatchedEvent};

use super::load::{PathBudget, UNCONTENDED_BYTES};
use super::session::Call;

/// How many paths are remembered.
const REMEMBERED: usize = 1_024;

/// The paths on which this session had a node that is gone since, or that stands in a queue with a group.
#[derive(Debug)]
pub(crate) struct KnownPaths {
    known: Mutex<HashMap<String, LastNode>>,
    watches: PathBudget,
}

impl KnownPaths {
    pub(crate) fn new() -> Self {
        Self { known: Mutex::default(), watches: PathBudget::new(UNCONTENDED_BYTES) }
    }

    /// Reserves bytes for a watch on a path of this length. If there are not enough left, this first forgets paths that
    /// no claim uses now.
    fn reserve_watch(&self, path: usize) -> Option<OwnedSemaphorePermit> {
        loop {
            let reserved = self.watches.reserve(path);
            if reserved.is_some() || !forget_one(&mut self.known()) {
                return reserved;
            }
        }
    }

    /// Removes and returns what is known about a path, with the proof that is likely to succeed there. Call this before
    /// creating a node, because the new node makes the knowledge outdated.
    pub(crate) fn choose_proof(&self, path: &str) -> (Option<LastNode>, Proof) {
        let before = self.take(path);
        let proof = if before.is_some() || self.has_room() { Proof::after(before.as_ref()) } else { Proof::List };
        (before, proof)
    }

    fn take(&self, path: &str) -> Option<LastNode> {
        self.known().remove(path)
    }

    /// Whether a path that is new to the session gets a watch at once. With many paths, only those that are used again
    /// do: each watch that is given up costs a request.
    fn has_room(&self) -> bool {
        self.watches.is_half_free() && self.known().len() < REMEMBERED / 2
    }

    /// Notes what our last node at `path` has shown. If `last` has a watch, that node must be gone.
    pub(crate) fn put(&self, path: &str, last: LastNode) {
        let mut known = self.known();
        if known.len() >= REMEMBERED {
            forget_one(&mut known);
        }
        known.insert(path.to_owned(), last);
    }

    fn known(&self) -> MutexGuard<'_, HashMap<String, LastNode>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Forgets any path. Not all at once, because the client sends a request for each watch that ends.
fn forget_one(known: &mut HashMap<String, LastNode>) -> bool {
    let any = known.keys().next().cloned();
    any.is_some_and(|path| known.remove(&path).is_some())
}

/// What our last node on a path has shown about the other clients.
#[derive(Debug)]
pub(crate) struct LastNode {
    sequence: i64,
    /// Whether another client has used the path since our node before this one.
    is_contended: bool,
    /// Set only if the node was the only one on the path.
    watch: Option<PathWatch>,
}

/// How to find out whether a new node is the first in the queue. It costs an additional round trip if the first request
/// does not answer that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Proof {
    /// By its number.
    Number,
    /// By the state of the path, which is read together with the create. This also sets the watch.
    OnlyChild,
    /// By a list of the queue, which is read together with the create.
    List,
}

impl Proof {
    /// The proof that is likely to succeed after what is known about the path.
    fn after(last: Option<&LastNode>) -> Self {
        match last {
            Some(LastNode { watch: Some(_), .. }) => Self::Number,
            Some(LastNode { is_contended: true, .. }) => Self::List,
            _ => Self::OnlyChild,
        }
    }
}

/// What was read together with the create of a node.
pub(crate) enum Seen {
    Nothing,
    /// The path had one child, which this transaction has created.
    OnlyChild(PathWatch, i64),
    /// The path had several children, or could not be read.
    Several,
    Children(Result<Vec<String>, ClientError>),
}

impl Seen {
    /// Reads the state of a lock's path, and watches it; or lists its children if that is the proof, or if the session
    /// has too many watches. The request is sent when this function is called.
    ///
    /// The future is in a box, because an acquisition that needs only a create would carry the space for it.
    pub(crate) fn request<'a>(call: &'a Call<'_>, parent: &'a str, proof: Proof) -> BoxFuture<'a, Self> {
        let session = call.session();
        let reserve = || session.known_paths().reserve_watch(session.size_of(parent));
        match (proof == Proof::OnlyChild).then(reserve).flatten() {
            Some(reserved) => PathWatch::set(call.client(), parent, reserved)
                .map(|set| set.map_or(Self::Several, |(watch, czxid)| Self::OnlyChild(watch, czxid)))
                .boxed(),
            None => call.client().list_children(parent).map(Self::Children).boxed(),
        }
    }
}

impl LastNode {
    /// The node with this number, if the number proves that it is the first. `before` is our node before it, which was
    /// gone when this one was created; none if the path has just been created.
    pub(crate) fn by_number(sequence: i64, before: Option<Self>) -> Option<Self> {
        let watch = match before {
            None if sequence == 0 => None,
            Some(before) if follows(sequence, Some(before.sequence)) => Some(before.watch?.if_valid()?),
            _ => return None,
        };
        Some(Self { sequence, is_contended: false, watch })
    }

    /// The node with this number, which was the only child of the path when `watch` was set. `before` is the number of
    /// our node before it.
    pub(crate) fn only_child(sequence: i64, before: Option<i64>, watch: PathWatch) -> Self {
        let is_contended = before.is_some() && !follows(sequence, before);
        Self { sequence, is_contended, watch: (!is_contended).then_some(watch) }
    }

    /// The node with this number. A list has shown whether it was the only one in the queue.
    pub(crate) fn listed(sequence: i64, before: Option<i64>, was_alone: bool) -> Self {
        Self { sequence, is_contended: !was_alone || !follows(sequence, before), watch: None }
    }

    pub(crate) const fn sequence(&self) -> i64 {
        self.sequence
    }
}

/// Whether no other node was created between the two with these numbers.
fn follows(sequence: i64, before: Option<i64>) -> bool {
    before.and_then(|before| before.checked_add(1)) == Some(sequence)
}

/// A watch on a path that exists.
pub(crate) struct PathWatch {
    event: Pin<Box<dyn Future<Output = WatchedEvent> + Send>>,
    /// Changes when the client loses the connection on which the watch was set.
    connection: StateWatcher,
    _reserved: OwnedSemaphorePermit,
}

impl PathWatch {
    /// Requests a watch. The request is sent at once, not when the future is polled. Returns the watch if the path has
    /// one child, and the id of the transaction that created the child.
    fn set<'a>(
        client: &'a Client,
        path: &str,
        reserved: OwnedSemaphorePermit,
    ) -> impl Future<Output = Option<(Self, i64)>> + use<'a> {
        let connection = client.state_watcher();
        // Not `check_and_watch_stat`, which would also leave a watch if there is no such path.
        let asked = client.get_and_watch_data(path);
        async move {
            match asked.await {
                Ok((_, path, watcher)) if path.num_children == 1 => {
                    let event = Box::pin(OneshotWatcher::changed(watcher));
                    Some((Self { event, connection, _reserved: reserved }, path.pzxid))
                }
                Ok(_) | Err(ClientError::NoNode) => None,
                Err(error) => {
                    tracing::debug!(%error, "a path is not watched, so its queue is listed");
                    None
                }
            }
        }
    }

    /// Returns the watch if nothing has happened to the path or the connection since it was set.
    fn if_valid(mut self) -> Option<Self> {
        // The library panics here if the session's runtime has ended.
        let event = AssertUnwindSafe(&mut self.event).catch_unwind().now_or_never();
        let is_valid = event.is_none() && self.connection.changed().now_or_never().is_none();
        is_valid.then_some(self)
    }
}

impl fmt::Debug for PathWatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PathWatch").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_is_a_proof_only_on_a_new_path_or_with_a_watch() {
        let after = |sequence| Some(LastNode { sequence, is_contended: false, watch: None });
        assert!(LastNode::by_number(0, None).is_some() && LastNode::by_number(1, None).is_none());
        assert!(LastNode::by_number(8, after(7)).is_none());
        // The numbers start again from zero after four billion nodes.
        assert!(LastNode::by_number(0, after(-1)).is_none());
        assert!(!follows(i64::from(i32::MIN), Some(i64::from(i32::MAX))));
    }

    #[test]
    fn the_queue_is_listed_while_other_clients_use_the_path() {
        let proof = |before, was_alone| Proof::after(Some(&LastNode::listed(8, before, was_alone)));
        assert_eq!(proof(Some(7), true), Proof::OnlyChild);
        for (before, was_alone) in [(Some(7), false), (Some(6), true), (None, true)] {
            assert_eq!(proof(before, was_alone), Proof::List, "{before:?} {was_alone}");
        }
        assert_eq!(Proof::after(None), Proof::OnlyChild);
    }

    #[test]
    fn a_path_is_returned_once_and_a_limited_number_is_remembered() {
        let paths = KnownPaths::new();
        paths.put("/a", LastNode::listed(1, None, true));
        assert_eq!(paths.take("/a").map(|last| last.sequence), Some(1));
        assert!(paths.take("/a").is_none() && paths.has_room());
        for path in 0..3 * REMEMBERED {
            paths.put(&path.to_string(), LastNode::listed(1, None, true));
            assert!(paths.known().len() <= REMEMBERED);
        }
        assert!(!paths.has_room());
    }

    #[test]
    fn held_locks_leave_half_of_the_watches_to_paths_that_are_used_again() {
        let paths = KnownPaths::new();
        let held: Vec<_> = std::iter::from_fn(|| paths.has_room().then(|| paths.reserve_watch(100))).collect();
        assert!(held.len() > 100 && held.iter().all(Option::is_some) && paths.reserve_watch(100).is_some());
    }
}
