//! Distributed locks in the store that a URL names, so that a service can take its store from its configuration.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> lock_any::Result<()> {
//! let locks = lock_any::connect("memory:").await?; // or "redis://10.0.0.1?prefix=jobs:"
//! locks.lock("orders/42")?.run(async |_| println!("paid")).await?;
//! locks.shutdown().await
//! # }
//! ```
//!
//! A URL means the same locks as it does for the program `hasp`, and `hasp help run` lists its parameters. A
//! [`Connector`] adds options, secrets and a lazy start. **The locks themselves, and a map of all crates, are in
//! [`lock_core`].**
//!
//! # Features
//!
//! | feature | URLs |
//! | --- | --- |
//! | none | `memory:`, which is one table for this process |
//! | `local` | `local`, `local:FOLDER` |
//! | `redis` | `redis://HOST`, `redis+unix:///PATH`, `redis-cluster://HOST,HOST`, `redis-sentinel://HOST,HOST/MASTER`, `redlock:URL,URL,URL` |
//! | `etcd` | `etcd://HOST,HOST` |
//! | `zookeeper` | `zookeeper://HOST,HOST/CHROOT` |
//! | `postgres` | `postgres://HOST/DATABASE`, `host=HOST dbname=DATABASE` |
//! | `kubernetes` | `kubernetes:NAMESPACE`, always with ring |
//! | `tls` | `rediss://`, `etcds://`, `zookeepers://` and `?sslmode=verify-full`, with rustls and ring |
//! | `tls-no-provider` | the same without ring, for a program that has its own provider for rustls |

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
pub use lock_core::{self, Locks, Result};

/// Connects to the store that `url` names, with the default options. In PostgreSQL it creates missing tables.
///
/// # Errors
///
/// `InvalidInput` if the URL cannot be used, or needs a feature that is not enabled. `Unavailable` if the store cannot
/// be reached, and `Rejected` if it refuses the client. No error contains a password.
///
/// # Cancel safety
///
/// Cancel safe: a connection that has been opened is closed.
pub async fn connect(url: &str) -> Result<Locks> {
    Connector::new(url).connect().await
}
