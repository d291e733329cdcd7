//! In-process locks: the default backend of Hasp for tests, examples and programs that run as a single process.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> lock_core::Result<()> {
//! use lock_core::Locks;
//! use lock_memory::Memory;
//!
//! let locks = Locks::new(Memory::new());
//! let guard = locks.lock("orders/42")?.acquire().await?;
//! assert!(guard.is_held());
//! guard.release().await?;
//! # Ok(())
//! # }
//! ```
//!
//! # What it guarantees
//!
//! The whole contract of `lock-core`: leases expire, waiters get the lock in the order in which they arrived, an owner
//! can acquire its lock again, and the fencing token grows with every grant. Code that you test with this backend meets
//! the same rules on a real store. The time comes from [`lock_core::Moment`], so tokio's paused time works.
//!
//! # What it does not
//!
//! The locks exist only in their process. Two processes do not exclude each other, and neither do two tables that
//! [`Memory::new`] has created.

mod hold;
mod memory;
mod queue;
mod table;
#[cfg(test)]
mod tests;

pub use memory::Memory;
