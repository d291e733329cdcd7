//! A claim's entry in the queue of a lock: enters the queue, checks the position, and leaves the queue.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use lock_core::backend::Claim;
use lock_core::{Moment, Release};
use zookeeper_client::{Acls, CreateMode, Error as ClientError};

use crate::created_paths::CreatedPaths;
use crate::error::Failure;
use crate::queue::{Position, Queue};
use crate::sessions::{Call, Session, SessionUse};
use crate::sessions::{LastNode, PathWatch, Proof};
use crate::{ZooKeeperOptions, parent, path};

/// How often one attempt creates the paths above a lock. A new path lives for at least a second, so once should be
/// enough.
const PARENTS_TRIES: usize = 5;

/// A claim's entry in the queue: its node.
#[derive(Debug)]
pub(crate) struct QueueEntry {
    pub(crate) session: Arc<Session>,
    pub(crate) path: String,
    pub(crate) czxid: i64,
    /// Keeps the session alive while the node is needed.
    used: Mutex<Option<SessionUse>>,
    /// What the session notes about the path when the node is gone.
    last: Mutex<Option<LastNode>>,
}

/// The position of an entry when it was checked.
#[derive(Debug)]
pub(crate) struct PositionCheck {
    /// Just before the send of a request that the leader took part in.
    pub(crate) sent_at: Moment,
    /// The path of the node just before this one; none if this entry holds the lock.
    pub(crate) predecessor: Option<String>,
}

/// The length of the path of a claim's node, with a sequence number of ten digits.
pub(crate) fn path_length(options: &ZooKeeperOptions, claim: &Claim) -> usize {
    parent::path(options, &claim.key).len() + options.naming.stem(claim.id).len() + "/0000000000".len()
}

impl QueueEntry {
    /// Enters the queue: creates a node, and lists the queue unless something else proves that the node is the first. If
    /// an earlier, unanswered request of the same claim has created a node, that node is found by its GUID and kept, and
    /// the new one is deleted.
    pub(crate) async fn enter(
        options: &ZooKeeperOptions,
        created_paths: &Arc<CreatedPaths>,
        mut used: SessionUse,
        claim: &Claim,
    ) -> Result<(Self, PositionCheck), Failure> {
        let session = Arc::clone(used.session());
        let parent = parent::path(options, &claim.key);
        let stem = options.naming.stem(claim.id);
        let node = format!("{parent}/{stem}");
        let label = claim.label.as_deref().unwrap_or_default().as_bytes();
        let mode = CreateMode::EphemeralSequential.with_acls(Acls::new(&options.acls));
        let known = session.known_paths();
        let mut before = known.take(&parent);
        let mut proof = if before.is_some() || known.has_room() { Proof::after(before.as_ref()) } else { Proof::List };
        for _ in 0..PARENTS_TRIES {
            let call = session.call().await?;
            used.note_node(true);
            let created = call.client().create(&node, label, &mode);
            let (created, seen) = if proof == Proof::Number {
                (call.replies(created).await?, Seen::Nothing)
            } else {
                // The server handles the create first, so it answers with the new node and every node before it.
                let seen = look(&call, &parent, proof);
                call.replies(async { tokio::join!(created, seen) }).await?
            };
            let created = call.check(created);
            if created.as_ref().is_err_and(Failure::is_answer) {
                used.note_node(false);
            }
            let (stat, sequence) = match created {
                Err(Failure::Client(ClientError::NoNode)) => {
                    parent::make(options, &session, created_paths, &parent).boxed().await?;
                    // The first node on a new path has the number 0.
                    (before, proof) = (None, Proof::Number);
                    continue;
                }
                created => created?,
            };
            let path = format!("{node}{sequence}");
            let entry = Self {
                session: Arc::clone(&session),
                path,
                czxid: stat.czxid,
                used: Mutex::new(Some(used)),
                last: Mutex::default(),
            };
            if stat.czxid < 0 {
                return Err(entry.leave_after(Failure::NoZxid).await);
            }
            return entry.find_position(options, &call, &stem, sequence.into_i64(), before, seen).await;
        }
        Err(Failure::NoParents)
    }

    /// Finds the position of a new node with this sequence number. `before` is our last node on this path.
    async fn find_position(
        mut self,
        options: &ZooKeeperOptions,
        call: &Call<'_>,
        stem: &str,
        sequence: i64,
        before: Option<LastNode>,
        seen: Seen,
    ) -> Result<(Self, PositionCheck), Failure> {
        let last = before.as_ref().map(LastNode::sequence);
        let (first, children) = match seen {
            Seen::Nothing => (LastNode::by_number(sequence, before), None),
            Seen::OnlyChild(watch, czxid) if czxid == self.czxid => {
                (Some(LastNode::only_child(sequence, last, watch)), None)
            }
            Seen::OnlyChild(..) | Seen::Several => (None, None),
            Seen::Children(children) => (None, Some(children)),
        };
        if first.is_some() {
            self.last = Mutex::new(first);
            return Ok((self, PositionCheck { sent_at: call.sent_at, predecessor: None }));
        }
        let children = match children {
            Some(children) => children,
            None => call.replies(call.client().list_children(self.parent())).await.map_err(Failure::uncertain)?,
        };
        let queue = match call.check(children).and_then(|children| Queue::new(children, options.naming)) {
            Ok(queue) => queue,
            Err(failure) => return Err(self.leave_after(failure).await),
        };
        let (mut entry, queue) = self.settle(queue, stem).await.map_err(Failure::uncertain)?;
        let predecessor = entry.predecessor_in(&queue).map_err(Failure::uncertain)?;
        let was_alone = predecessor.is_none() && queue.waiters() == 0;
        entry.last = Mutex::new(Some(LastNode::listed(sequence, last, was_alone)));
        Ok((entry, PositionCheck { sent_at: call.sent_at, predecessor }))
    }

    /// If the claim has several nodes, keeps the first one of this session and deletes the others.
    async fn settle(mut self, mut queue: Queue, stem: &str) -> Result<(Self, Queue), Failure> {
        let parent = self.parent().to_owned();
        let mine: Vec<_> = queue.of(stem).map(ToOwned::to_owned).collect();
        let mut kept = None;
        for name in mine {
            let path = format!("{parent}/{name}");
            let of_this_session = if path == self.path {
                Some(self.czxid)
            } else {
                let call = self.session.call().await?;
                let stat = call.reply(call.client().check_stat(&path)).await?;
                stat.filter(|stat| stat.ephemeral_owner == self.session.id()).map(|stat| stat.czxid)
            };
            match of_this_session {
                Some(czxid) if kept.is_none() => kept = Some((path, czxid)),
                _ => {
                    delete(&self.session, &path).await?;
                    queue.remove(&name);
                }
            }
        }
        let (path, czxid) = kept.ok_or(Failure::NodeGone)?;
        (self.path, self.czxid) = (path, czxid);
        Ok((self, queue))
    }

    pub(crate) fn predecessor_in(&self, queue: &Queue) -> Result<Option<String>, Failure> {
        match queue.position(path::name(&self.path)) {
            Position::First => Ok(None),
            Position::Behind(name) => Ok(Some(format!("{}/{name}", self.parent()))),
            Position::Gone => Err(Failure::NodeGone),
        }
    }

    /// Notes that the server has confirmed that the node is gone.
    pub(crate) fn note_deleted(&self) {
        if let Some(used) = &mut *self.used() {
            used.note_node(false);
        }
        let last = self.last.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(last) = last {
            self.session.known_paths().put(self.parent(), last);
        }
    }

    /// Ends this entry's use of the session, because the holder has stopped or has lost the lock.
    pub(crate) fn stop_using_session(&self) {
        let used = self.used().take();
        drop(used);
    }

    /// The path of the lock.
    pub(crate) fn parent(&self) -> &str {
        self.path.rsplit_once('/').map_or("", |(parent, _)| parent)
    }

    pub(crate) fn used(&self) -> MutexGuard<'_, Option<SessionUse>> {
        self.used.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Leaves the queue.
    pub(crate) async fn leave(&self) -> Result<(), Failure> {
        delete(&self.session, &self.path).await?;
        self.note_deleted();
        Ok(())
    }

    /// Leaves the queue after a failure. Returns the failure, marked as uncertain if the node may still exist.
    pub(crate) async fn leave_after(&self, failure: Failure) -> Failure {
        if !failure.is_answer() {
            return failure.uncertain();
        }
        match self.leave().await {
            Ok(()) => failure,
            Err(error) => {
                tracing::debug!(?error, "a node could not be deleted; its claim will be abandoned");
                failure.uncertain()
            }
        }
    }
}

/// What was read together with the create of a node.
enum Seen {
    Nothing,
    /// The path had one child, which this transaction has created.
    OnlyChild(PathWatch, i64),
    /// The path had several children, or could not be read.
    Several,
    Children(Result<Vec<String>, ClientError>),
}

/// Reads the state of a lock's path, and watches it; or lists its children if that is the proof, or if the session has
/// too many watches. The request is sent when this function is called.
///
/// The future is in a box, because an acquisition that needs only a create would carry the space for it.
fn look<'a>(call: &'a Call<'_>, parent: &'a str, proof: Proof) -> BoxFuture<'a, Seen> {
    let session = call.session();
    let reserve = || session.known_paths().reserve_watch(session.size_of(parent));
    match (proof == Proof::OnlyChild).then(reserve).flatten() {
        Some(reserved) => PathWatch::set(call.client(), parent, reserved)
            .map(|set| set.map_or(Seen::Several, |(watch, czxid)| Seen::OnlyChild(watch, czxid)))
            .boxed(),
        None => call.client().list_children(parent).map(Seen::Children).boxed(),
    }
}

/// Deletes a node. Returns whether it existed.
pub(crate) async fn delete(session: &Session, path: &str) -> Result<bool, Failure> {
    let call = session.call().await?;
    match call.reply(call.client().delete(path, None)).await {
        Ok(()) => Ok(true),
        Err(Failure::Client(ClientError::NoNode)) => Ok(false),
        Err(failure) => Err(failure),
    }
}

/// Converts the result of deleting a lock's node. If the session ends during the request, it is unknown whether a node
/// of another session was deleted.
pub(crate) fn released(deleted: Result<bool, Failure>) -> Result<Release, Failure> {
    match deleted {
        Ok(true) => Ok(Release::Released),
        Ok(false) => Ok(Release::NotHeld),
        Err(failure) if failure.is_expiry() => Err(failure.uncertain()),
        Err(failure) => Err(failure),
    }
}
