#![doc = include_str!("../README.md")]
//!
//! ## Where to start
//!
//! Call [`connect`], or use a [`Connector`]. This crate re-exports the common types, such as [`Locks`] and [`Error`].
//! The other types, and a map of all crates, are in [`lock_core`].

#![cfg_attr(
    not(all(
        feature = "etcd",
        feature = "local",
        feature = "postgres",
        feature = "redis",
        feature = "tls-no-provider",
        feature = "zookeeper"
    )),
    allow(dead_code, unused_mut, unused_variables, clippy::unused_async, reason = "some code serves only some stores")
)]

// The hidden modules are for `hasp`, which depends on exactly this version. They may change in any release.
#[doc(hidden)]
pub mod advice;
mod connector;
#[doc(hidden)]
pub mod duration;
#[doc(hidden)]
pub mod input;
#[doc(hidden)]
#[allow(missing_debug_implementations, reason = "its types contain passwords")]
pub mod store;

pub use connector::Connector;
#[cfg(feature = "blocking")]
pub use lock_core::blocking;
pub use lock_core::{
    self, Error, ErrorKind, Fence, FencingToken, Lazy, Lease, Lock, LockGuard, LockSetGuard, Locks, Login, LossReason,
    Options, Owner, Release, Remedy, Result, Run, Secrets, Watch,
};

/// Connects to the store that `url` names, with the default options.
///
/// # Errors
///
/// `InvalidInput` if the URL cannot be used, or needs a feature that is not enabled. `Unavailable` if the store cannot
/// be reached, and `Rejected` if it refuses the client, or is a database that needs [`migrate`]. No error contains a
/// password.
///
/// # Cancel safety
///
/// Cancel safe: a connection that has been opened is closed.
pub async fn connect(url: &str) -> Result<Locks> {
    Connector::new(url).connect().await
}

/// Creates or updates the tables of the locks, if `url` names PostgreSQL or MySQL. On other stores it only connects.
///
/// Call it when you set up a database, and after an upgrade of Hasp. **Do not call it at each start.** If the tables
/// are dropped, their holders work on until their next renewal, and new tables would grant their locks again.
///
/// # Errors
///
/// As for [`connect`]. `Rejected` also if this user may not create or change the tables.
///
/// # Cancel safety
///
/// The tables may or may not have been created.
pub async fn migrate(url: &str) -> Result<()> {
    Connector::new(url).migrate().await
}
