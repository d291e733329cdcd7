//! Distributed locks kept in PostgreSQL: [`Lease`], and [`Advisory`] for comparison.
//!
//! ```no_run
//! # async fn example(pool: sqlx::PgPool) -> Result<(), Box<dyn std::error::Error>> {
//! use lock_core::Locks;
//! use lock_postgres::{FenceTransaction, Lease, LeaseOptions};
//!
//! let lease = Lease::from_pool(&pool, LeaseOptions::new()).await?;
//! lease.migrate().await?; // creates the tables, if they are missing
//! let locks = Locks::new(lease);
//!
//! let guard = locks.lock("orders/42")?.acquire().await?;
//! let mut connection = pool.acquire().await?;
//! let mut transaction = guard.begin_fenced(&mut connection).await?; // fails if the lock is lost
//! sqlx::query("UPDATE orders SET state = 'paid' WHERE id = 42").execute(&mut *transaction).await?;
//! transaction.commit().await?;
//! guard.release().await?;
//! # Ok(())
//! # }
//! ```
//!
//! # What [`Lease`] guarantees
//!
//! - A lock never has two holders before their deadlines, as long as there is one primary, which keeps its data and
//!   whose clock does not step forward.
//! - A [fenced transaction](FenceTransaction) can only be committed while no other client has the lock in the same
//!   table, however long its client was paused.
//! - The fencing token is the server's time in microseconds, or the last token plus one if that is greater.
//! - A restart or a crash of the server loses no lock.
//! - A request that is repeated after a lost reply counts once, and one that arrives late shortens no lease.
//! - The locks have their own connections, so a program that uses up its pool can still renew and release them.
//!
//! # What it does not
//!
//! - A failover to an asynchronous replica may lose the last grants, and another client gets these locks. Use
//!   `synchronous_standby_names` if this must not happen.
//! - Waiters are not served in order: a release wakes the first waiter, but another client may be faster.
//! - Without a fenced transaction or a check of the fencing token, a holder that was paused may write too late.
//!
//! # The client library
//!
//! Pools, connections and transactions are those of `sqlx` 0.8, which this crate re-exports. A program with another
//! client or version gives [`Lease::connect`] a URL, and fences its transactions with [`FenceStatement`]. With a
//! URL, the locks connect as `psql` does, over `tokio-postgres`. The source of an error is a `sqlx::Error` either way.
//!
//! # Features
//!
//! `tls`: TLS connections, with rustls, ring and the system's certificates. To insist on it, add `?sslmode=verify-full`
//! to the URL.
//!
//! `tls-no-provider`: the same without ring, for a program that has its own provider for rustls.

mod address;
mod advisory;
#[doc(hidden)]
pub mod cli;
mod error;
mod fence;
#[cfg(feature = "lab")]
#[doc(hidden)]
pub mod lab;
mod lease;
mod options;
#[cfg(test)]
mod tests;
mod wire;

pub use advisory::Advisory;
pub use fence::{FenceStatement, FenceTransaction, was_idle_too_long};
pub use lease::Lease;
pub use options::LeaseOptions;
/// The client library, in the version whose pools and transactions this crate takes.
pub use sqlx;
