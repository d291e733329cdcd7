//! The queue of a lock.

use crate::error::Failure;
use crate::naming::Naming;
use crate::path;
use crate::sessions::Call;

/// The contenders for a lock in their order. The first one holds it.
#[derive(Debug)]
pub(crate) struct Queue {
    contenders: Vec<(i64, String)>,
}

impl Queue {
    /// Reads the queue through the leader; none if the lock has no path.
    pub(crate) async fn read(call: &Call<'_>, path: &str, naming: Naming) -> Result<Option<Self>, Failure> {
        call.children(path).await?.map(|children| Self::new(children, naming)).transpose()
    }

    /// Sorts the children of a lock's path. A child of the other naming is a failure. A child of neither naming is not
    /// in the queue.
    pub(crate) fn new(children: Vec<String>, naming: Naming) -> Result<Self, Failure> {
        let mut contenders = Vec::with_capacity(children.len());
        for child in children {
            match naming.sequence(&child) {
                Some(sequence) => contenders.push((sequence, child)),
                None if naming.other().sequence(&child).is_some() => {
                    return Err(Failure::OtherNaming { child, naming });
                }
                None => {}
            }
        }
        contenders.sort_unstable();
        Ok(Self { contenders })
    }

    pub(crate) fn first(&self) -> Option<&str> {
        self.contenders.first().map(|(_, name)| &**name)
    }

    pub(crate) fn waiters(&self) -> usize {
        self.contenders.len().saturating_sub(1)
    }

    /// The nodes of one claim, in their order.
    pub(crate) fn of<'a>(&'a self, stem: &'a str) -> impl Iterator<Item = &'a str> {
        self.contenders.iter().map(|(_, name)| &**name).filter(move |name| name.starts_with(stem))
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.contenders.retain(|(_, contender)| contender != name);
    }

    /// The path of the node just before the one at `path`, the only node that it needs to watch; none if it holds the
    /// lock.
    pub(crate) fn predecessor(&self, path: &str) -> Result<Option<String>, Failure> {
        let (parent, name) = path::split(path);
        let index = self.contenders.iter().position(|(_, contender)| contender == name).ok_or(Failure::NodeGone)?;
        Ok(index.checked_sub(1).map(|before| format!("{parent}/{}", self.contenders[before].1)))
    }
}
