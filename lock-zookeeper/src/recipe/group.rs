//! Shared locks and permits. Their nodes stand in the queue of the mutex, with the mode in their names.
//!
//! The lock is held by the longest front of the queue in which the nodes before each node [admit](Predecessors::admit)
//! it. Nodes only join at the end, and a deletion takes no other node out of that front. So an old list never grants
//! too early, and a writer needs no rule of its own: it holds the lock when its node is the first.
//!
//! The recipe "Shared Locks" of `ZooKeeper`'s documentation has the same steps for readers, but other names, which the
//! clients of a mutex would ignore.
//!
//! Only the names show which nodes are writers. So a claim that joins a group lists the whole queue, which takes about
//! 65 bytes for each node.

use futures_util::future::OptionFuture;
use lock_core::backend::wait::Pace;
use lock_core::backend::{Predecessors, Stop};
use lock_core::{Lease, Mode, Moment};
use zookeeper_client::Error as ClientError;

use super::{Obstacle, Queue, QueueEntry, changed};
use crate::ZooKeeperOptions;
use crate::error::Failure;

/// How many claims at the front of a queue with these modes hold the lock.
pub(super) fn holders(modes: impl Iterator<Item = Mode>) -> usize {
    let mut before = Predecessors::default();
    let is_admitted = |mode: &Mode| {
        let is_admitted = before.admit(*mode);
        before = before.with(*mode);
        is_admitted
    };
    modes.take_while(is_admitted).count()
}

/// What the last of these claims waits for; none if it holds the lock. `path_of` returns the node with an index.
pub(super) fn obstacle(modes: &[Mode], path_of: impl Fn(usize) -> String) -> Option<Obstacle> {
    if holders(modes.iter().copied()) == modes.len() {
        return None;
    }
    // The nearest writer, because the claim cannot hold the lock while that node exists.
    let Some(writer) = modes.iter().rposition(|mode| mode.is_exclusive()) else { return Some(Obstacle::NoRoom) };
    let others = modes[..writer].iter().chain(&modes[writer + 1..]).copied();
    let is_all = holders(others) == modes.len() - 1;
    Some(if is_all { Obstacle::OnlyWriter(path_of(writer)) } else { Obstacle::Node(path_of(writer)) })
}

impl QueueEntry {
    /// Waits for a writer that is the only obstacle. Then two small reads replace the list, which would cost the
    /// server a thousand lists of a thousand names for a thousand readers.
    ///
    /// Returns the moment from which the lease counts; none if the caller has to check `stop` and the position.
    pub(super) async fn wait_for_writer(
        &self,
        writer: &str,
        lease: Lease,
        stop: &Stop,
    ) -> Result<Option<Moment>, Failure> {
        self.watch(writer, stop).await?;
        if stop.is_fired() {
            return Ok(None);
        }
        let call = self.session.call().await?;
        let recent = self.recent_write(lease, &call);
        let confirmed = OptionFuture::from(recent.is_none().then(|| call.confirm()));
        // Our own node last: the writer's may have been deleted after ours.
        let (writer, own) = (call.client().check_stat(writer), call.client().check_stat(&self.path));
        let (confirmed, writer, own) = call.replies(async { tokio::join!(confirmed, writer, own) }).await?;
        confirmed.map(|confirmed| call.check(confirmed)).transpose()?;
        let writer = call.check(writer)?;
        call.check(own)?.filter(|own| own.czxid == self.czxid).ok_or(Failure::NodeGone)?;
        Ok(writer.is_none().then(|| recent.unwrap_or(call.sent_at)))
    }

    /// Waits until enough holds have ended. They end in any order, so this watches the whole queue. The list that sets
    /// the watch also decides, so no deletion falls between the two.
    ///
    /// Returns the moment from which the lease counts; none if the caller has to check `stop` and the position.
    pub(super) async fn wait_for_room(
        &self,
        options: &ZooKeeperOptions,
        lease: Lease,
        stop: &Stop,
    ) -> Result<Option<Moment>, Failure> {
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
                return Ok(recent);
            }
            tokio::select! {
                biased;
                () = stop.fired() => return Ok(None),
                () = changed(watcher) => {}
                // In case the library has failed to set the watch again after a reconnect.
                () = pace.sleep(self.session.signal(), None) => {}
            }
        }
    }
}
