//! The queue of a lock.

use lock_core::Mode;

use super::group;
use crate::error::Failure;
use crate::naming::Naming;
use crate::path;
use crate::sessions::Call;

/// The contenders for a lock in their order. The first one holds it, alone or with a [group].
#[derive(Clone, Debug)]
pub(crate) struct Queue {
    contenders: Vec<Contender>,
}

/// A node in the queue, of a holder or of a waiter.
#[derive(Clone, Debug)]
struct Contender {
    sequence: i64,
    name: String,
    mode: Mode,
}

/// What a claim waits for.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// The node at this path, and perhaps others. For a writer, it is the node just before its own.
    Node(String),
    /// The writer at this path. Without it, the reader or permit would hold the lock.
    OnlyWriter(String),
    /// Too many holds, for this permit or for one before it.
    NoFreePermit,
}

impl Queue {
    /// Reads the queue after a `sync` with the leader; none if the lock has no path.
    pub(crate) async fn read(call: &Call<'_>, path: &str, naming: Naming) -> Result<Option<Self>, Failure> {
        call.children(path).await?.map(|children| Self::new(children, naming)).transpose()
    }

    /// Sorts the children of a lock's path. A child of the other naming is a failure. A child of neither naming is not
    /// in the queue.
    pub(crate) fn new(children: Vec<String>, naming: Naming) -> Result<Self, Failure> {
        let mut contenders = Vec::with_capacity(children.len());
        for child in children {
            match naming.sequence(&child) {
                Some(sequence) => {
                    let mode = naming.mode(&child);
                    contenders.push(Contender { sequence, name: child, mode });
                }
                None if naming.other().sequence(&child).is_some() => {
                    return Err(Failure::OtherNaming { child, naming });
                }
                None => {}
            }
        }
        contenders.sort_unstable_by(|one, other| (one.sequence, &one.name).cmp(&(other.sequence, &other.name)));
        Ok(Self { contenders })
    }

    pub(crate) fn first(&self) -> Option<&str> {
        self.contenders.first().map(|contender| &*contender.name)
    }

    pub(crate) fn len(&self) -> usize {
        self.contenders.len()
    }

    /// The nodes that hold the lock. Their clients may not have noticed it yet.
    pub(crate) fn holders(&self) -> impl ExactSizeIterator<Item = &str> {
        self.contenders[..group::holders(self.modes())].iter().map(|contender| &*contender.name)
    }

    /// Whether readers or permits hold the lock.
    pub(crate) fn has_group(&self) -> bool {
        self.modes().next().is_some_and(|mode| !mode.is_exclusive())
    }

    /// Whether a new node with this mode would hold the lock at once.
    pub(crate) fn admits(&self, mode: Mode) -> bool {
        group::holders(self.modes().chain([mode])) > self.len()
    }

    /// The nodes of one claim, in their order.
    pub(crate) fn of<'a>(&'a self, stem: &'a str) -> impl Iterator<Item = &'a str> {
        self.contenders.iter().map(|contender| &*contender.name).filter(move |name| name.starts_with(stem))
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.contenders.retain(|contender| contender.name != name);
    }

    /// What the node at `path` waits for; none if it holds the lock.
    pub(crate) fn obstacle(&self, path: &str) -> Result<Option<Obstacle>, Failure> {
        let (parent, name) = path::split(path);
        let index = self.contenders.iter().position(|contender| contender.name == name).ok_or(Failure::NodeGone)?;
        let path_of = |index: usize| format!("{parent}/{}", self.contenders[index].name);
        if self.contenders[index].mode.is_exclusive() {
            return Ok(index.checked_sub(1).map(path_of).map(Obstacle::Node));
        }
        Ok(group::obstacle(&self.modes().take(index + 1).collect::<Vec<_>>(), path_of))
    }

    fn modes(&self) -> impl Iterator<Item = Mode> {
        self.contenders.iter().map(|contender| contender.mode)
    }
}
