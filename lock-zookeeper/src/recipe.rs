//! The recipe "Locks" of "`ZooKeeper` Recipes and Solutions" (<https://zookeeper.apache.org/doc/current/recipes.html>):
//!
//! 1. Create an ephemeral sequential node below the lock's path. If the reply is lost, the client finds the node by the
//!    GUID in its name.
//! 2. List the children of the path, without a watch, so that a release does not wake every waiter.
//! 3. If our node has the lowest number, we hold the lock.
//! 4. Otherwise ask whether the node with the next lower number exists, and watch it.
//! 5. When that node is gone, go to step 2.
//!
//! To release the lock, delete the node. The server does so itself when the session ends. Holders that
//! release at the same moment share a transaction.
//!
//! We add two things. The holder [renews](renew), because a deadline needs a proof that the session lives. And a claim
//! is refused if the sequence numbers of its path have [run out](has_overflowed).
//!
//! Readers and permits differ in steps 3 and 4, which [`group`] describes.

mod arrivals;
mod group;
mod node_use;
mod paths;
mod queue;
mod recently_held;
mod renewal;
mod uncertain;

use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::OptionFuture;
use lock_core::backend::wait::Pace;
use lock_core::backend::{Claim, Renewal, Stop};
use lock_core::{Lease, Moment};
use zookeeper_client::{Acls, CreateMode, Error as ClientError, OneshotWatcher};

pub(crate) use self::arrivals::Arrivals;
use self::node_use::NodeUse;
pub(crate) use self::paths::CreatedPaths;
pub(crate) use self::queue::{Obstacle, Queue};
pub(crate) use self::recently_held::RecentlyHeld;
use self::renewal::Replies;
pub(crate) use self::uncertain::UncertainClaims;
use crate::error::Failure;
use crate::sessions::{Call, Session, SessionUse};
use crate::{ZooKeeperOptions, path};

/// How many times one attempt tries to create its node, creating the lock's path whenever that is missing. A new path
/// lives for at least a second, so the second try should succeed.
const PARENTS_TRIES: usize = 5;

/// A claim's entry in the queue: its node.
#[derive(Debug)]
pub(crate) struct QueueEntry {
    pub(crate) session: Arc<Session>,
    pub(crate) path: String,
    pub(crate) czxid: i64,
    pub(crate) used: NodeUse,
}

/// The position of an entry when it was checked.
#[derive(Debug)]
pub(crate) struct PositionCheck {
    /// The send time of an answered write, from which the lease counts.
    pub(crate) sent_at: Moment,
    /// None if this entry holds the lock.
    pub(crate) obstacle: Option<Obstacle>,
}

/// How a wait has ended.
pub(crate) enum WaitOutcome {
    /// The entry holds the lock. Its lease counts from the write that was sent at this moment.
    Admitted { sent_at: Moment },
    /// `Locks` has stopped the wait, and the node is deleted.
    Stopped,
}

/// What a waiter knows when it wakes.
enum Woken {
    /// The entry holds the lock. Its lease counts from the write that was sent at this moment.
    Admitted { sent_at: Moment },
    /// The waiter has to check whether it was stopped, and then its position.
    MustCheck,
}

/// The entry of one grant in a batch of renewals, and its index there.
pub(crate) struct BatchItem<'a> {
    pub(crate) index: usize,
    pub(crate) entry: &'a QueueEntry,
}

impl QueueEntry {
    /// Step 1: creates a node. The request for step 2 is sent together with it, unless the claim shares that request
    /// with other [arrivals].
    pub(crate) async fn enter(
        options: &ZooKeeperOptions,
        created_paths: &Arc<CreatedPaths>,
        arrivals: &Arrivals,
        mut used: SessionUse,
        claim: &Claim,
    ) -> Result<(Self, PositionCheck), Failure> {
        let session = Arc::clone(used.session());
        let parent = path::of_lock(options, &claim.key);
        let stem = options.naming.stem(claim.id, claim.mode);
        let node = format!("{parent}/{stem}");
        let label = claim.label.as_deref().unwrap_or_default().as_bytes();
        let mode = CreateMode::EphemeralSequential.with_acls(Acls::new(&options.acls));
        for _ in 0..PARENTS_TRIES {
            let call = session.call().await?;
            used.note_node_requested();
            let created = call.client().create(&node, label, &mode);
            let arrival = (!claim.mode.is_exclusive()).then(|| arrivals.join(session.id(), &parent));
            let sharing = arrival.as_ref().filter(|arrival| arrival.shares_list);
            if !call.is_alone() {
                // Let other claims send their creates first. The server is much slower if writes and reads alternate.
                tokio::task::yield_now().await;
            }
            // The server handles the create first, so it answers with the new node and every node before it.
            let children = OptionFuture::from(sharing.is_none().then(|| call.client().list_children(&parent)));
            let (created, children) = call.replies(async { tokio::join!(created, children) }).await?;
            let created = call.check(created);
            if created.as_ref().is_err_and(Failure::is_answer) {
                used.note_node_absent();
            }
            let (stat, sequence) = match created {
                Err(Failure::Client(ClientError::NoNode)) => {
                    match &arrival {
                        Some(arrival) => arrival.create_path(created_paths, options, &session, &parent).await?,
                        None => created_paths.create(options, &session, &parent).boxed().await?,
                    }
                    continue;
                }
                created => created?,
            };
            session.note_write(call.sent_at);
            let path = format!("{node}{sequence}");
            let entry = Self { session: Arc::clone(&session), path, czxid: stat.czxid, used: NodeUse::new(used) };
            if stat.czxid < 0 {
                return Err(entry.leave_after(Failure::NoZxid).await);
            }
            if has_overflowed(sequence.into_i64()) {
                return Err(entry.leave_after(Failure::Overflow).await);
            }
            let queue = if let Some(arrival) = sharing {
                arrival.queue(&call, &parent, options.naming).boxed().await
            } else {
                let children = call.check(children.expect("the claim has sent its own list"));
                children.and_then(|children| Queue::new(children, options.naming)).map(Arc::new)
            };
            return entry.find_position(&call, &stem, queue).await;
        }
        Err(Failure::NoParents)
    }

    /// Step 3 for a new node.
    async fn find_position(
        mut self,
        call: &Call<'_>,
        stem: &str,
        queue: Result<Arc<Queue>, Failure>,
    ) -> Result<(Self, PositionCheck), Failure> {
        let mut queue = match queue {
            Ok(queue) => queue,
            Err(failure) => return Err(self.leave_after(failure).await),
        };
        uncertain::keep_first(&mut self, &mut queue, stem).await.map_err(Failure::uncertain)?;
        let obstacle = queue.obstacle(&self.path).map_err(Failure::uncertain)?;
        Ok((self, PositionCheck { sent_at: call.sent_at, obstacle }))
    }

    /// Repeats steps 4, 5, 2 and 3 until the entry holds the lock, or `stop` has fired.
    pub(crate) async fn wait(
        &self,
        options: &ZooKeeperOptions,
        lease: Lease,
        mut check: PositionCheck,
        stop: &Stop,
    ) -> Result<WaitOutcome, Failure> {
        while let Some(obstacle) = check.obstacle {
            stop.report_waiting();
            // Boxed, so that a writer's future stays small.
            let woken = match obstacle {
                Obstacle::Node(node) => self.watch(&node, stop).await.map(|()| Woken::MustCheck)?,
                Obstacle::OnlyWriter(writer) => self.wait_for_writer(&writer, lease, stop).boxed().await?,
                Obstacle::NoFreePermit => self.wait_for_permit(options, lease, stop).boxed().await?,
            };
            if stop.is_fired() {
                self.leave().await?;
                return Ok(WaitOutcome::Stopped);
            }
            check = match woken {
                Woken::Admitted { sent_at } => PositionCheck { sent_at, obstacle: None },
                Woken::MustCheck => self.check_position(options, lease).await?,
            };
        }
        self.used.note_wait_over();
        Ok(WaitOutcome::Admitted { sent_at: check.sent_at })
    }

    /// Steps 4 and 5: waits until the node has changed or is gone, the session has ended, or `stop` has fired.
    async fn watch(&self, predecessor: &str, stop: &Stop) -> Result<(), Failure> {
        let (found, watcher) = {
            let call = self.session.call().await?;
            call.reply(call.client().check_and_watch_stat(predecessor)).await?
        };
        if found.is_none() {
            return Ok(());
        }
        let mut changed = pin!(changed(watcher));
        let mut pace = Pace::new();
        loop {
            tokio::select! {
                biased;
                () = stop.fired() => return Ok(()),
                () = &mut changed => return Ok(()),
                () = pace.sleep(self.session.signal(), None) => {}
            }
            // The library sets its watches again after a reconnect. Poll the node in case that has failed.
            let call = self.session.call().await?;
            if call.reply(call.client().check_stat(predecessor)).await?.is_none() {
                return Ok(());
            }
        }
    }

    /// Steps 4 and 5 of a reader or permit: waits for a writer that is the only obstacle. Then checks only the writer's
    /// node and ours. Otherwise a thousand readers would each list a queue of a thousand names.
    async fn wait_for_writer(&self, writer: &str, lease: Lease, stop: &Stop) -> Result<Woken, Failure> {
        self.watch(writer, stop).await?;
        if stop.is_fired() {
            return Ok(Woken::MustCheck);
        }
        let call = self.session.call().await?;
        let recent = self.recent_write(lease, &call);
        let confirmed = OptionFuture::from(recent.is_none().then(|| call.confirm()));
        // Read our node last. In the other order, both nodes could be deleted between the reads, and we would take the
        // lock without a node.
        let writer = call.client().check_stat(writer);
        let own = call.client().check_stat(&self.path);
        let (confirmed, writer, own) = call.replies(async { tokio::join!(confirmed, writer, own) }).await?;
        confirmed.map(|confirmed| call.check(confirmed)).transpose()?;
        let writer = call.check(writer)?;
        call.check(own)?.filter(|own| own.czxid == self.czxid).ok_or(Failure::NodeGone)?;
        Ok(if writer.is_none() {
            Woken::Admitted { sent_at: recent.unwrap_or(call.sent_at) }
        } else {
            Woken::MustCheck
        })
    }

    /// Steps 4 and 5 at a full semaphore: waits until enough holds have ended. They end in any order, so this watches
    /// the whole queue. One request both lists the queue and sets the watch, so no deletion is missed.
    async fn wait_for_permit(&self, options: &ZooKeeperOptions, lease: Lease, stop: &Stop) -> Result<Woken, Failure> {
        let mut pace = Pace::new();
        loop {
            let (children, watcher, recent) = {
                let call = self.session.call().await?;
                let recent = self.recent_write(lease, &call);
                match call.reply(call.client().list_and_watch_children(self.parent())).await {
                    Ok((children, watcher)) => (children, watcher, recent),
                    Err(Failure::Client(ClientError::NoNode)) => return Err(Failure::NodeGone),
                    Err(failure) => return Err(failure),
                }
            };
            if Queue::new(children, options.naming)?.obstacle(&self.path)?.is_none() {
                // Without a recent write, the check of the position sends one.
                return Ok(recent.map_or(Woken::MustCheck, |sent_at| Woken::Admitted { sent_at }));
            }
            tokio::select! {
                biased;
                () = stop.fired() => return Ok(Woken::MustCheck),
                () = changed(watcher) => {}
                // In case the library has failed to set the watch again after a reconnect.
                () = pace.sleep(self.session.signal(), None) => {}
            }
        }
    }

    /// Steps 2 and 3 after a wait. A follower that lags does no harm: its list may still have deleted nodes, but never
    /// lacks a node before ours.
    async fn check_position(&self, options: &ZooKeeperOptions, lease: Lease) -> Result<PositionCheck, Failure> {
        let call = self.session.call().await?;
        let (sent_at, children) = match self.recent_write(lease, &call) {
            Some(written_at) => (written_at, call.known_children(self.parent()).await?),
            None => (call.sent_at, call.confirmed_children(self.parent()).await?),
        };
        let queue = Queue::new(children.ok_or(Failure::NodeGone)?, options.naming)?;
        Ok(PositionCheck { sent_at, obstacle: queue.obstacle(&self.path)? })
    }

    /// The send time of the session's last write, if it is recent enough for a renewed lease to count from it.
    /// Otherwise, and for a fixed lease, the caller must send a new write before it reads its position. Only a write
    /// proves that the session is alive.
    fn recent_write(&self, lease: Lease, call: &Call<'_>) -> Option<Moment> {
        let is_fresh = |written_at: &Moment| written_at.saturating_add(lease.ttl() / 4) > call.sent_at;
        self.session.recent_write().filter(|written_at| lease.is_renewed() && is_fresh(written_at))
    }

    pub(crate) async fn leave(&self) -> Result<(), Failure> {
        delete(&self.session, &self.path).await?;
        self.note_deleted();
        Ok(())
    }

    /// Deletes the node after a failure. Returns the failure, marked as uncertain if the node may still exist.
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

    /// Notes that the server has confirmed that the node is gone.
    pub(crate) fn note_deleted(&self) {
        self.used.note_deleted();
    }

    /// The path of the lock.
    fn parent(&self) -> &str {
        path::parent(&self.path)
    }
}

/// Whether the sequence number has overflowed, and so gives no order. The server's counter has 32 bits and stops at its
/// greatest value (`DataTree.createNode`). From then on a node gets that number, or a negative one if another create is
/// in progress.
fn has_overflowed(sequence: i64) -> bool {
    sequence < 0 || sequence == i64::from(i32::MAX)
}

/// Waits for any event of a watch, or for the end of its session.
fn changed(watcher: OneshotWatcher) -> impl Future<Output = ()> {
    // The library panics here if the session's runtime has ended.
    AssertUnwindSafe(watcher.changed()).catch_unwind().map(drop)
}

/// Renews the grants of one session. All their leases count from one write that changes nothing, because neither a read
/// nor a `sync` proves that the session lives. The reads after it check that their nodes still exist. The answers are
/// in the order of the batch.
pub(crate) async fn renew(
    session: &Session,
    batch: &[BatchItem<'_>],
) -> Result<Vec<Result<Renewal, Failure>>, Failure> {
    let call = session.long_call().await?;
    let Replies { confirmed, found } = renewal::confirm_and_find(&call, batch).await?;
    call.check(confirmed)?;
    let ttl = session.ttl(call.sent_at);
    let answers = batch.iter().zip(found).map(|(BatchItem { entry, .. }, exists)| match call.check(exists) {
        Ok(true) => Ok(Renewal::new(call.sent_at, ttl)),
        Ok(false) => {
            entry.note_deleted();
            entry.used.end();
            Err(Failure::NodeGone)
        }
        Err(failure) => Err(failure),
    });
    Ok(answers.collect())
}

/// Deletes a node, which releases its lock. Returns whether it existed.
pub(crate) async fn delete(session: &Session, path: &str) -> Result<bool, Failure> {
    let call = session.call().await?;
    match call.reply(call.client().delete(path, None)).await {
        Ok(()) => Ok(true),
        Err(Failure::Client(ClientError::NoNode)) => Ok(false),
        Err(failure) => Err(failure),
    }
}
