//! Distributed locks kept in etcd: [`Etcd`].
//!
//! ```no_run
//! # async fn example() -> lock_core::Result<()> {
//! use lock_core::Locks;
//! use lock_etcd::Etcd;
//!
//! let locks = Locks::new(Etcd::connect(["http://127.0.0.1:2379"]).await?);
//! locks.lock("orders/42")?.run(async |guard| println!("token {:?}", guard.fencing_token())).await?;
//! # Ok(())
//! # }
//! ```
//!
//! # What it guarantees
//!
//! - An exclusive lock never has two holders before their deadlines, as long as a majority of the members keeps its
//!   data and nobody revokes the holder's lease or deletes its key.
//! - Waiters are served first come, first served, and a release wakes only the next waiter.
//! - It has shared locks and semaphores. Their claims wait in the same queue, so neither readers nor writers starve.
//! - The fencing token is the create revision of the holder's key, which the cluster's consensus orders.
//! - The failure of one member loses no lock.
//! - An endpoint that leads to a cluster with another id is refused.
//! - A request that is repeated after a lost reply counts once.
//! - These locks and those of Go's `concurrency.Mutex` and `etcdctl lock` exclude each other if their name is the
//!   prefix and the key. A key with `/` or `%` needs [`Names::Raw`] for that.
//!
//! # What it does not
//!
//! - A cluster that is restored from a snapshot has its old revisions and its old leases again. If it has a new id,
//!   running clients refuse it until they are created again. If it has the old id, they do not notice.
//! - The leader ends an expired lease by its own clock. This may be later than the ttl, especially after an election.
//!   It is never earlier, with one exception: before etcd 3.4.31 and 3.5.13, a leader that was stopped and replaced may
//!   revoke leases that the new leader has renewed.
//! - Without a majority, the cluster grants, renews and releases nothing.
//!
//! # Building it
//!
//! The client crate compiles etcd's protocol files. This needs `protoc` and its own `.proto` files (Debian:
//! `protobuf-compiler` and `libprotobuf-dev`).
//!
//! # Features
//!
//! `tls`: `https://` endpoints, with rustls and ring. The client trusts no certificate until its `TlsOptions` name one.
//! `TlsOptions::new().with_enabled_roots()` trusts those of the system.
//!
//! `tls-no-provider`: the same without ring, for a program that has its own provider for rustls.

#[doc(hidden)]
pub mod cli;
mod deprecated;
mod diagnosis;
mod endpoints;
mod error;
mod etcd;
mod guarantees;
mod keys;
#[cfg(feature = "lab")]
#[doc(hidden)]
pub mod lab;
mod lease;
mod leases;
mod listing;
mod options;
mod recipe;
#[cfg(test)]
mod tests;

#[doc(hidden)]
pub use deprecated::*;
pub use etcd::Etcd;
pub use options::{EtcdOptions, Names};
