#![doc = include_str!("../README.md")]
//!
//! ## Where to start
//!
//! | item | purpose |
//! | --- | --- |
//! | [`Locks`] | the locks in one store; call [`shutdown`](Locks::shutdown) before the program ends |
//! | [`Lock`] | one lock: [`run`](Lock::run) work under it, or [`acquire`](Lock::acquire) a guard |
//! | [`LockGuard`], [`Watch`] | a held lock, and a handle that reports its loss to other tasks |
//! | [`FencingToken`], [`Fence`] | protection against the late writes of an earlier holder |
//! | [`Lease`], [`Options`] | how long a lock lives without renewal, and the other settings |
//! | [`Error`], [`ErrorKind`] | why a call failed, and how a service should react |
//! | [`Lock::shared`] | any number of readers, or one writer |
//! | [`Locks::semaphore`] | at most a given number of holders |
//! | [`Locks::all`] | several keys without a deadlock, with one guard and one timeout |
//! | [`Lock::elect`] | leader election, with retries after a loss or an outage |
//! | [`Lock::follow`] | who holds a lock, as a hint for a program that does not acquire it |
//! | [`Lock::once`] | one run of a scheduled job, although every machine starts it |
//! | [`Locks::inspect`], [`Locks::list`], [`Locks::force_release`] | what an operator needs: see locks, and end one |
//! | [`Lazy`] | a backend that connects on first use |
//! | [`backend`] | the trait and the contract for a store of your own |

mod advice;
pub mod backend;
#[cfg(feature = "blocking")]
pub mod blocking;
#[doc(hidden)]
pub mod cli;
mod clock;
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
#[doc(hidden)]
pub mod tables;
mod takeable;
#[cfg(test)]
mod tests;
#[cfg(feature = "_rustls")]
#[doc(hidden)]
pub mod tls;

pub use advice::{Advice, Remedy};
pub use clock::Moment;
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
