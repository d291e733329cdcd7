//! Distributed locks kept by a majority of independent Redis nodes: [`Redlock`].
//!
//! ```no_run
//! # async fn example() -> lock_core::Result<()> {
//! use lock_core::Locks;
//! use lock_redlock::Redlock;
//!
//! let locks = Locks::new(Redlock::connect(["redis://10.0.0.1", "redis://10.0.0.2", "redis://10.0.0.3"]).await?);
//! locks.lock("orders/42")?.run(async |guard| println!("until {:?}", guard.deadline())).await?;
//! # Ok(())
//! # }
//! ```
//!
//! # What it guarantees
//!
//! The lock works while a majority of the nodes answers, and a node that does not answer delays a call for a bounded
//! time. No two clients hold a lock before their deadlines, as long as no node loses its data and no node's clock
//! jumps.
//!
//! # What it does not
//!
//! Redlock is not a consensus algorithm. A node that restarts empty within a lease, or whose clock jumps, can vote
//! twice. Two clients may then hold the lock. [`Redlock`] describes how this happens and summarizes the debate about
//! it. Where two holders would damage data, use `lock-etcd` or `lock-zookeeper`.
//!
//! # Features
//!
//! `tls`: `rediss://` URLs, with rustls and the system's certificates.
//!
//! `tls-no-provider`: the same without ring, for a program that has its own provider for rustls.

mod algorithm;
mod ask;
mod batch;
mod deprecated;
mod entry;
mod error;
mod fencing;
mod force;
mod group;
#[cfg(feature = "lab")]
#[doc(hidden)]
pub mod lab;
mod listeners;
mod merge;
mod mint;
mod node;
mod nodes;
mod options;
mod pace;
mod redlock;
mod reply;
mod restoration;
mod round;
mod scripts;
mod settings;
mod stragglers;
#[cfg(test)]
mod tests;
mod votes;
mod waiter;
mod won_round;
pub use options::RedlockOptions;
pub use redlock::Redlock;
