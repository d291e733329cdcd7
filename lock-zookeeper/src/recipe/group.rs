//! Shared locks and permits. Their nodes are in the same queue as the writers', with the mode in their names.
//!
//! A node holds the lock if all nodes before it hold the lock and [admit](Predecessors::admit) it. Nodes join only at
//! the end, and deleting a node never takes the lock from another. So a stale list never grants the lock too early. A
//! writer needs no special rule: it holds the lock when its node is the first.
//!
//! The recipe "Shared Locks" of `ZooKeeper`'s documentation has the same steps for readers, but other names, which the
//! clients of a mutex would ignore.
//!
//! Only the names show which nodes are writers. So a claim that joins a group lists the whole queue, which takes about
//! 65 bytes for each node.

use lock_core::Mode;
use lock_core::backend::Predecessors;

use super::Obstacle;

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

/// What the last of these claims waits for; none if it holds the lock. `path_of` maps an index to its node's path.
pub(super) fn obstacle(modes: &[Mode], path_of: impl Fn(usize) -> String) -> Option<Obstacle> {
    if holders(modes.iter().copied()) == modes.len() {
        return None;
    }
    // The nearest writer, because the claim cannot hold the lock while that node exists.
    let Some(writer) = modes.iter().rposition(|mode| mode.is_exclusive()) else { return Some(Obstacle::NoFreePermit) };
    let others = modes[..writer].iter().chain(&modes[writer + 1..]).copied();
    let is_only_obstacle = holders(others) == modes.len() - 1;
    Some(if is_only_obstacle { Obstacle::OnlyWriter(path_of(writer)) } else { Obstacle::Node(path_of(writer)) })
}
