//! Three widespread but flawed Redis locks, implemented as published, including their mistakes.
//!
//! Use them to learn, and to compare other locks with them. Each type documents what breaks it, and its source file
//! begins with the published steps. A number such as **S19** is that of a fault: in Hasp's repository,
//! `docs/faults.md` describes it, and `./x timeline S19 --strategy naive-getset` plays it. For production use
//! `lock-redis`.
//!
//! | type | acquire | release | fails when |
//! | --- | --- | --- | --- |
//! | [`SetnxExpire`] | SETNX, then EXPIRE | GET, compare, DEL | the client dies between SETNX and EXPIRE: the lock is never free again |
//! | [`GetSet`] | SETNX of an expiry time; GETSET if it has passed | GET, compare, DEL | a client's clock is fast, or a client that lost the race writes last |
//! | [`BlindDelete`] | SET NX PX | DEL | a holder releases after its lease has ended: it deletes another client's lock |
//!
//! ```no_run
//! # async fn example() -> lock_core::Result<()> {
//! use lock_core::Locks;
//! use lock_naive::BlindDelete;
//!
//! let locks = Locks::new(BlindDelete::connect("redis://127.0.0.1").await?);
//! let guard = locks.lock("orders/42")?.acquire().await?;
//! guard.release().await?;
//! # Ok(())
//! # }
//! ```
//!
//! # What they guarantee
//!
//! Each type's [`Guarantees`](lock_core::backend::Guarantees) say what it guarantees and what it does not. Tests on a
//! real server check both. All three exclude other clients by best effort only, and have no fencing token.
//!
//! Only the published algorithms are flawed. The rest of the implementation is sound: every request has a limit, an
//! error never counts as "not locked", and an undo compares the owner before it deletes.
//!
//! # What they do not
//!
//! None of them is re-entrant or fair. None finds its own grant again after a lost reply: a client that retries is
//! locked out by its own entry until that entry ends. A waiter tries again every 100 ms.

mod blind_delete;
mod connection;
mod deprecated;
mod error;
mod getset;
mod keys;
mod link;
mod options;
mod setnx_expire;
mod stamp;
#[cfg(test)]
mod tests;

pub use blind_delete::BlindDelete;
#[doc(hidden)]
pub use deprecated::*;
pub use getset::GetSet;
pub use options::NaiveOptions;
pub use setnx_expire::SetnxExpire;
