//! Distributed locks kept in `ZooKeeper`: [`ZooKeeper`].
//!
//! ```no_run
//! # async fn example() -> lock_core::Result<()> {
//! use lock_core::Locks;
//! use lock_zookeeper::ZooKeeper;
//!
//! let locks = Locks::new(ZooKeeper::connect("zk1:2181,zk2:2181,zk3:2181").await?);
//! locks.lock("orders/42")?.run(async |guard| println!("token {:?}", guard.fencing_token())).await?;
//! # Ok(())
//! # }
//! ```
//!
//! # What it guarantees
//!
//! - A lock never has two holders before their deadlines, as long as a majority of the servers keeps its data, and no
//!   other program deletes its node or ends its session. The servers agree on every grant, and a deadline is never
//!   later than the time for which the session is proven to live.
//! - Waiters are served in the order in which they came, and a release wakes at most one writer.
//! - It has [shared locks](lock_core::Lock::shared) and [semaphores](lock_core::Locks::semaphore), with the same
//!   guarantees: no writer beside a reader, and no permit too many.
//! - Fencing tokens come from the servers' consensus (the node's czxid) and never go back.
//! - A host that leads to another ensemble than most hosts is refused.
//! - Curator or kazoo can share the same locks, as [`Naming`] describes. They must use [the lock's
//!   path](ZooKeeper#nodes), in which a `/` of the key is escaped.
//!
//! # What it does not
//!
//! - A crashed holder's lock is not free before its session has ended, however short the lease was. That takes the
//!   session's timeout and up to one tick of the servers.
//! - Without a majority of the servers, no lock is granted, and held locks are lost at their deadlines.
//! - A holder that is paused past its deadline can still write, as with every lease. Let the resource check the fencing
//!   token.
//!
//! # Leases
//!
//! A lease is at most half of the session's timeout. A renewed lease is granted at most that much and kept alive; a
//! fixed lease that asks for more is `InvalidInput`. All locks of a [`ZooKeeper`] share its session. Only a client with
//! thousands of locks or waiters needs more than one.
//!
//! # Features
//!
//! `tls`: `ZooKeeperOptions::with_tls`, with rustls and ring.
//!
//! `tls-no-provider`: the same without ring, for a program that has its own provider for rustls.

#[doc(hidden)]
pub mod cli;
mod deprecated;
mod error;
mod listing;
mod naming;
mod options;
mod path;
mod recipe;
mod servers;
mod sessions;
#[cfg(test)]
mod tests;
mod zookeeper;

#[doc(hidden)]
pub use deprecated::*;
pub use naming::Naming;
pub use options::ZooKeeperOptions;
pub use zookeeper::ZooKeeper;
