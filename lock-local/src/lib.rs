//! Locks between the processes of one machine, without a server: [`Local`].
//!
//! ```no_run
//! # async fn example() -> lock_core::Result<()> {
//! use lock_core::Locks;
//! use lock_local::Local;
//!
//! let locks = Locks::new(Local::open_default().await?);
//! locks.lock("orders/42")?.run(async |guard| println!("token {:?}", guard.fencing_token())).await?;
//! # Ok(())
//! # }
//! ```
//!
//! # What it guarantees
//!
//! - A lock never has two holders before their deadlines, as long as no other program changes the folder.
//! - A process that is stopped or killed, at any point, blocks only the locks that it holds, and only for their ttl.
//! - Setting the date ends no lease.
//! - Fencing tokens grow with every grant.
//! - A lock that is released with a delay stays held after the end of its process, and after a reboot.
//!
//! # What it does not
//!
//! - Processes on different machines do not exclude each other. Network and FUSE file systems are refused.
//! - It works only on Linux. On other systems the crate builds, and the constructors fail.
//! - Waiters poll, and are served in no particular order. An owner cannot re-enter its lock.
//! - Every user who can write to the folder can break its locks. Deleting the folder frees all of them.
//! - A holder that is paused past its deadline can still write, as with every lease. Let the resource check the fencing
//!   token.

mod clock;
mod entry;
mod error;
mod folder;
mod local;
mod mark;
mod options;
mod protocol;
mod record;
mod state;
#[cfg_attr(not(target_os = "linux"), path = "system/unsupported.rs")]
mod system;
#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests;

pub use local::Local;
pub use options::Options;
