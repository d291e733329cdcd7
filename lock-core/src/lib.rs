//! Distributed locks: the types that a service uses, whichever store keeps the locks.
//!
//! ```
//! use std::time::Duration;
//!
//! use lock_core::Locks;
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> lock_core::Result<()> {
//! let locks = Locks::new(lock_memory::Memory::new());
//!
//! // One request at a time for each order. The work is cancelled if the lock is lost.
//! locks.lock("orders/42")?.run_within(Duration::from_secs(2), async |_| println!("paid")).await?;
//!
//! // At the end of the program.
//! locks.shutdown().await?;
//! # Ok(())
//! # }
//! ```
//!
//! The locks need a tokio runtime with timers and I/O, such as that of `#[tokio::main]`.
//!
//! # Start here
//!
//! | | |
//! | --- | --- |
//! | [`Locks`] | the locks in one store; call [`shutdown`](Locks::shutdown) before the program ends |
//! | [`Lock`] | one lock: [`run`](Lock::run), [`run_within`](Lock::run_within), [`try_run`](Lock::try_run), or [`acquire`](Lock::acquire) for a guard |
//! | [`LockGuard`] | proof that you hold the lock: [`spawn_blocking`](LockGuard::spawn_blocking), [`check`](LockGuard::check), [`fencing_token`](LockGuard::fencing_token), [`release`](LockGuard::release) |
//! | [`Watch`] | reports the loss of a lock to other tasks |
//! | [`Lease`], [`Options`] | how long a lock lives without renewal, and the other settings |
//! | [`Error`] | why a call failed; [`ErrorKind`] describes how a service should react to each kind |
//!
//! # More than one lock, or one holder
//!
//! | | |
//! | --- | --- |
//! | [`Lock::shared`] | any number of readers, or one writer |
//! | [`Locks::semaphore`] | at most a given number of holders |
//! | [`Locks::all`] | several keys without a deadlock, with one guard and one limit |
//! | [`Lock::elect`] | a leader that stands again after a loss or an outage |
//! | [`Lock::follow`] | who holds a lock, as a hint for a program that is no candidate |
//! | [`Lock::once`] | one run of a scheduled job, although every machine starts it |
//! | `lock_core::blocking` | locks for programs without async; needs the feature `blocking` |
//!
//! # Choose a store
//!
//! | crate | keeps locks in | use it when |
//! | --- | --- | --- |
//! | `lock-memory` | this process | all holders live in one process; tests |
//! | `lock-local` | a folder | all holders live on one Linux machine |
//! | `lock-redis` | one Redis, a Sentinel group or a cluster | several processes: the usual choice |
//! | `lock-postgres` | a table in PostgreSQL | the data that the lock protects is in PostgreSQL, too |
//! | `lock-redlock` | a majority of independent Redis servers | the locks must survive the loss of one Redis server |
//! | `lock-etcd`, `lock-zookeeper` | a consensus store | the locks must survive the failure of any server |
//! | `lock-kubernetes` | the Leases of Kubernetes | a program in a cluster needs a leader, and has no other store |
//!
//! Only the constructor names the store: `Locks::new(Token::connect(url).await?)`. It fails if the store cannot be
//! reached. If a program must start even then, use [`Lazy`], which connects on first use.
//!
//! Four more crates belong to the family:
//!
//! - `lock-any` chooses the store by a URL, such as one from your configuration.
//! - `lock-cli` is the program `hasp`, which runs a command under a lock.
//! - `lock-testkit` starts private servers for tests, and injects faults.
//! - `lock-naive` has the locks that many articles show, and explains why they fail.
//!
//! # What a lock guarantees
//!
//! A [`LockGuard`] knows its [deadline](LockGuard::deadline): the instant until which its holder may act. Its
//! [clock](Moment) also counts the time while the machine is suspended. The deadline counts from just *before* the
//! request is sent, not from the reply, so a slow network can only shorten it. [`LockGuard::lost`] resolves at the
//! deadline even if the network hangs.
//!
//! # What a lock does not guarantee
//!
//! No lock can stop a paused process: a holder that is paused between its check and its write may write after its
//! deadline. If such a write would do damage, send the [`FencingToken`] with each write and let the resource reject old
//! tokens ([`Fence`] shows how). Each backend's [guarantees](backend::Guarantees) state what its *store* can lose.
//!
//! # Write a backend
//!
//! The [`backend`] module contains the trait, its types and their contract.

mod advice;
pub mod backend;
#[cfg(feature = "blocking")]
pub mod blocking;
#[doc(hidden)]
pub mod cli;
mod clock;
mod deprecated;
mod driver;
mod error;
mod fence;
mod flag;
mod follower;
mod guard;
mod key;
mod lazy;
mod lease;
mod lock;
mod locks;
mod loss;
mod mode;
mod options;
mod owner;
mod process;
mod release;
mod runtime_thread;
mod secrets;
mod takeable;
#[cfg(test)]
mod tests;
#[cfg(feature = "_rustls")]
#[doc(hidden)]
pub mod tls;

pub use advice::{Advice, Remedy};
pub use clock::Moment;
#[doc(hidden)]
pub use deprecated::*;
pub use error::{Effect, Error, ErrorKind, Result};
pub use fence::{Fence, FencingToken};
pub use follower::{Follower, Sighting};
pub use guard::{LockGuard, Watch};
pub use key::LockKey;
pub use lazy::Lazy;
pub use lease::Lease;
pub use lock::{Lock, LockSet, LockSetGuard, Once, Run};
pub use locks::Locks;
pub use loss::LossReason;
pub use mode::Mode;
pub use options::Options;
pub use owner::Owner;
pub use release::Release;
pub use secrets::{Login, Secrets};
